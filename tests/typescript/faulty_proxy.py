"""A proxy before a real node, which gives an error once, over HTTP and over the WebSocket.

It names requests as docs/reference/connect.md does, so that a test need not know how they travel.
"""

import asyncio
import json
import re
import threading
import time
from contextlib import contextmanager, suppress
from io import BytesIO
from typing import NamedTuple

import aiohttp
import msgpack
from aiohttp import web

from tests.waiting import wait_until


class Fault(NamedTuple):
    status: int  # With 0, the connection is closed without an answer.
    code: str = ""  # Only a node's errors have one.
    is_executed: bool = False
    retry_after: str = ""

    @property
    def problem(self):
        return {"status": self.status, "code": self.code, "detail": "an injected fault"}


class Seen(NamedTuple):
    name: str
    parameters: dict
    is_http: bool
    at: float


PASSING = {
    "lost-request": Fault(0),
    "lost-response": Fault(0, is_executed=True),
    "node-429": Fault(429, "overloaded"),
    "node-503": Fault(503, "no_quorum"),
    "node-504": Fault(504, "outcome_unknown", is_executed=True),
    "proxy-404": Fault(404),
    "proxy-500": Fault(500),
    "proxy-502": Fault(502, is_executed=True),
    "proxy-503": Fault(503, is_executed=True),
    "proxy-520": Fault(520),
}
INTERNAL = Fault(500, "internal")
NAMES = {
    "POST /tasks": "submit",
    "POST /tasks/batch": "submit_batch",
    "GET /tasks/": "task",
    "DELETE /tasks/": "cancel",
    "POST /tasks//output": "emit",
    "GET /tasks//output": "task_output",
    "POST /tasks//signals/answer": "signal",
    "POST /workers": "register",
    "DELETE /workers/": "leave",
    "offer": "lease",
    "complete_batch": "complete",
}
HEADERS = ("accept", "authorization", "content-type", "prefer", "quorate-cluster-id")


def with_each_fault():
    """Pairs of a language and a key of `PASSING`.

    Node.js 20 uses HTTP, and the other runtimes a WebSocket. Bun and Deno differ from Node.js only
    in what they do with a broken connection.
    """
    pairs = [(language, kind) for language in ("python", "node") for kind in PASSING]
    pairs += [("node24", kind) for kind in PASSING if PASSING[kind].code or kind == "proxy-502"]
    return pairs + [(name, "lost-response") for name in ("node24", "bun", "deno")]


class FaultyProxy:
    url: str

    def __init__(self, target):
        self.target = target
        self.faults = {}  # By the name of the next request that gets it.
        self.outage = None  # The fault of all other requests. Nothing is pushed meanwhile.
        self.seen = []
        self.passes_websockets = True
        self.lease_delay_heartbeats = 0  # How many overtake the next response with a lease.

    def requests(self, name):
        return [each for each in self.seen if each.name == name]

    def switch_to(self, target):
        """Act as if another node had taken the address."""

        async def switch():
            self.target = target
            for each in self._runner.server.connections:
                each.force_close()

        asyncio.run_coroutine_threadsafe(switch(), self._loop).result()

    async def _start(self):
        self._loop = asyncio.get_running_loop()
        self._session = aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0))
        server = web.Server(self._handle, handler_cancellation=True, access_log=None)
        self._runner = web.ServerRunner(server, shutdown_timeout=0.1)
        await self._runner.setup()
        await web.TCPSite(self._runner, "127.0.0.1", 0).start()
        self.url = f"http://127.0.0.1:{self._runner.addresses[0][1]}"

    async def _stop(self):
        await self._runner.cleanup()
        await self._session.close()

    def _fault_for(self, name, parameters, *, is_http):
        name = NAMES.get(name, name.rpartition("/")[2])
        self.seen.append(Seen(name, parameters, is_http, time.monotonic()))
        # A node without a quorum is still alive.
        return self.faults.pop(name, None if name == "livez" else self.outage)

    async def _handle(self, request):
        body = await request.content.read() if request.body_exists else b""
        read = msgpack.unpackb if "msgpack" in request.content_type else json.loads
        parameters = read(body) if body else {}
        route = re.sub("[0-9a-f-]{36}", "", f"{request.method} {request.path}")
        fault = self._fault_for(route, parameters, is_http=True)
        if request.path == "/connect":
            if fault is None and self.passes_websockets:
                return await self._tunnel(request)
            return _error(request, fault or Fault(400))
        if fault and not fault.is_executed:
            return _error(request, fault)
        url, headers = self.target + request.path_qs, _passed(request.headers)
        data = BytesIO(body) if body else None
        async with self._session.request(request.method, url, headers=headers, data=data) as got:
            answer = {"status": got.status, "headers": _passed(got.headers)}
            response = web.Response(**answer, body=await got.read())
        await self._delay_lease(response.body)
        return _error(request, fault) if fault else response

    async def _delay_lease(self, content):
        if self.lease_delay_heartbeats and b"lease_token" in content:
            wanted = len(self.requests("heartbeat")) + self.lease_delay_heartbeats
            self.lease_delay_heartbeats = 0
            await wait_until(lambda: len(self.requests("heartbeat")) >= wanted)

    async def _tunnel(self, request):
        protocols = request.headers["Sec-WebSocket-Protocol"].replace(" ", "").split(",")
        async with self._session.ws_connect(
            f"{self.target}/connect", protocols=protocols, headers=_passed(request.headers)
        ) as node:
            peer, due = web.WebSocketResponse(protocols=[node.protocol], compress=False), {}
            peer.headers.update(_passed(node._response.headers))
            await peer.prepare(request)
            replies = asyncio.create_task(self._pass_replies(request, node, peer, due))
            try:
                with suppress(ConnectionError):
                    await self._pass_calls(request, node, peer, due)
            finally:
                replies.cancel()
                await asyncio.gather(replies, return_exceptions=True)
        return peer

    async def _pass_calls(self, request, node, peer, due):
        async for frame in _frames(peer):
            fault = frame[0] == "call" and self._fault_for(*frame[2:4], is_http=False)
            if fault and not fault.is_executed:
                await self._fail_call(request, peer, frame[1], fault)
                continue
            due[frame[1]] = fault
            await node.send_bytes(msgpack.packb([frame]))

    async def _pass_replies(self, request, node, peer, due):
        async for frame in _frames(node):
            await self._delay_lease(msgpack.packb(frame))
            if fault := frame[0] == "reply" and due.pop(frame[1], None):
                await self._fail_call(request, peer, frame[1], fault)
            elif frame[0] == "reply" or not self.outage:
                await peer.send_bytes(msgpack.packb([frame]))
        await peer.close()

    async def _fail_call(self, request, peer, number, fault):
        """A proxy cannot answer a call: it drops the connection, and refuses the next one."""
        if fault.code:
            reply = ["reply", number, fault.status, fault.problem, 0]
            return await peer.send_bytes(msgpack.packb([reply]))
        if fault.status:
            self.faults["connect"] = fault
        request.transport.abort()
        raise ConnectionResetError


@contextmanager
def faulty_proxy(target):
    proxy, loop = FaultyProxy(target), asyncio.new_event_loop()
    loop.run_until_complete(proxy._start())
    thread = threading.Thread(target=loop.run_forever)
    thread.start()
    try:
        yield proxy
    finally:
        asyncio.run_coroutine_threadsafe(proxy._stop(), loop).result()
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()


async def _frames(socket):
    async for message in socket:
        if message.type is aiohttp.WSMsgType.BINARY:
            for frame in msgpack.unpackb(message.data):
                yield frame


def _passed(headers):
    return {name: value for name, value in headers.items() if name.lower() in HEADERS}


def _error(request, fault):
    if not fault.status:
        request.transport.abort()
        return web.Response()
    answer = {"status": fault.status}
    if fault.retry_after:
        answer["headers"] = {"Retry-After": fault.retry_after}
    if fault.code:
        return web.json_response(fault.problem, content_type="application/problem+json", **answer)
    return web.Response(text="<h1>Error</h1>", content_type="text/html", **answer)
