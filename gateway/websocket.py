"""`GET /connect`: WebSocket connections of clients and workers, each with many concurrent calls.

A call runs the handler of the HTTP route with the same name. Replies are sent in batches. A peer
that breaks the protocol or does not read its replies is disconnected.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Mapping
from typing import Any

from aiohttp import WSCloseCode, WSMsgType, web

from quorate.cluster.state_machine.tasks.outcomes import BATCHES_FROM
from quorate.gateway.access.callers import current_caller
from quorate.gateway.access.roles import Role
from quorate.gateway.api.routes import ROUTES
from quorate.gateway.api.workers import complete_batch
from quorate.gateway.schema import bulk, problems, requests
from quorate.gateway.schema.problems import Problem
from quorate.gateway.server import streams
from quorate.gateway.server.bodies import Arriving
from quorate.gateway.server.calls import (
    CONTENT_BYTES_MAX,
    Call,
    FrameCall,
    Operation,
    Reply,
    answer,
)
from quorate.gateway.server.listener import EDGE, arriving, can_upgrade, receive
from quorate.gateway.server.measurements import OTHER
from quorate.gateway.server.service import Service
from quorate.gateway.tracing.active import attached
from quorate.gateway.wire import frames
from quorate.gateway.wire.encoding import Format, written
from quorate.gateway.wire.frames import (
    FRAME_BYTES_MAX,
    MESSAGE_BYTES_MAX,
    PROTOCOL,
    PROTOCOLS,
    Called,
    Cancelled,
    Misframed,
    Told,
)
from quorate.gateway.wire.offload import INLINE_BYTES_MAX, aside
from quorate.gateway.wire.send_buffer import Outbox

_WORKERS = (Role.WORK,)
OPERATIONS: Mapping[str, Operation] = {
    route.name: Operation.of(route.method, route.path, route.handler, route.roles)
    for route in ROUTES
} | {"complete_batch": Operation(complete_batch, (), has_body=True, roles=_WORKERS)}

CALLS_MAX = 1_000  # Maximum number of unanswered calls on one connection.
ALIVE_SECONDS = 20.0  # Time between two pings; a peer must answer within half of that time.
STALL_SECONDS = 30.0  # A peer that reads nothing for this long is disconnected.
BUFFERED_BYTES_MIN = 16 << 10  # Every transport buffers this much before a sender has to wait.
SPLIT_BYTES_MAX = 256 << 10  # Longer messages are split into their frames on a thread.
LEAVE_SECONDS = 8.0  # How long calls in flight may still take when the node stops.
LINGER_SECONDS = 0.5  # After that, how long the peer has to close. New calls are refused.
CLOSE_SECONDS = 2.0  # How long the peer may take for the closing handshake.
REVOKED = "the token was revoked or changed: connect again"
STOPPING = "the node is stopping: use another node"

_INDEX = "Quorate-Applied-Index"
_MSGPACK = Format.MSGPACK
_PEERS_DOING = (ConnectionError, TimeoutError)  # The peer disconnected or did not read.

_TOO_MANY = Problem(
    "overloaded", f"this connection has {CALLS_MAX:,} calls in flight, which is the limit"
)
_TOO_MANY_PACKED = frames.packed(_TOO_MANY.body())  # Packed once, because it is sent often.

_log = logging.getLogger(__name__)


async def connect(request: web.Request, service: Service) -> web.WebSocketResponse:
    """Serve one connection until it ends."""
    socket = web.WebSocketResponse(
        protocols=PROTOCOLS,
        heartbeat=ALIVE_SECONDS,
        max_msg_size=MESSAGE_BYTES_MAX,
        timeout=CLOSE_SECONDS,
        compress=False,  # A small message could decompress to any size.
        autoping=False,
    )
    offered = request.headers.get("Sec-WebSocket-Protocol", "").split(",")
    if not any(protocol.strip() in PROTOCOLS for protocol in offered) or not (
        can_upgrade(request, socket)
    ):
        raise Problem(
            "upgrade_required",
            f"/connect accepts only WebSocket connections with the subprotocol {PROTOCOL}",
        )
    await socket.prepare(request)
    connection = ServedConnection(service, request, socket)
    service.peers.add(connection)
    try:
        await connection.serve()
    finally:
        service.peers.discard(connection)
    return socket


class ServedConnection:
    """The connection of one peer: its calls in flight, and the frames to send to it."""

    def __init__(
        self, service: Service, request: web.Request, socket: web.WebSocketResponse
    ) -> None:
        self._service = service
        self._request = request
        self._socket = socket
        self._caller = current_caller()
        self._outbox = Outbox()
        self._loop = asyncio.get_running_loop()
        self._in_flight: dict[int, asyncio.Task[None]] = {}
        self._cancelled: set[asyncio.Task[None]] = set()  # Cancelled, but not ended yet.
        self._is_leaving = False
        self._ended = asyncio.Event()
        offer = Operation(self._take_offer, ("id",), has_body=True, roles=_WORKERS)
        self._operations = {**OPERATIONS, "offer": offer}

    async def serve(self) -> None:
        """Read messages and answer their calls until either side closes."""
        with arriving(self._request) as counted:
            await self._serve(counted)

    async def _serve(self, counted: Arriving) -> None:
        reading = asyncio.create_task(self._read(counted))
        writing = asyncio.create_task(self._outbox.run(self._send))
        refused = counted.refused
        revoked = self._until_revoked()
        ends: tuple[asyncio.Future[Any], ...] = (reading, writing, refused, *revoked)
        try:
            await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)
            if refused.done():
                await self._refuse(refused.result())
            elif any(ending.done() for ending in revoked):
                code = WSCloseCode.POLICY_VIOLATION
                await self._socket.close(code=code, message=REVOKED.encode(), drain=False)
        finally:
            self._ended.set()
            self._service.sessions.end(self._outbox)
            tasks = (reading, writing, *revoked, *self._in_flight.values(), *self._cancelled)
            for task in tasks:
                task.cancel()
            for ended in await asyncio.gather(*tasks, return_exceptions=True):
                if isinstance(ended, Exception) and not isinstance(ended, _PEERS_DOING):
                    _log.error("a connection failed", exc_info=ended)

    def _until_revoked(self) -> tuple[asyncio.Task[None], ...]:
        """A task that ends when the peer's token is no longer valid; none if no token is needed."""
        if self._caller is None:
            return ()
        changed = self._service.gate.until_changed(self._request, self._caller)
        return (asyncio.create_task(changed),)

    async def leave(self) -> None:
        """Tell the peer that the node is stopping, answer the calls in flight, then close."""
        self._is_leaving = True
        self._outbox.put(frames.packed_push("leaving"))
        answering = asyncio.create_task(self._answer_all())
        ended = asyncio.create_task(self._ended.wait())  # The peer may close first.
        try:
            await asyncio.wait(
                (answering, ended), timeout=LEAVE_SECONDS, return_when=asyncio.FIRST_COMPLETED
            )
            await asyncio.wait((ended,), timeout=LINGER_SECONDS)
        finally:
            answering.cancel()
            ended.cancel()
            await asyncio.gather(answering, ended, return_exceptions=True)
        try:
            async with asyncio.timeout(CLOSE_SECONDS):
                await self._socket.close(
                    code=WSCloseCode.GOING_AWAY, message=b"the node is stopping", drain=False
                )
        except TimeoutError:
            self._abort()

    async def _answer_all(self) -> None:
        """Wait until every call in flight is answered and the transport has the replies."""
        await asyncio.gather(*self._in_flight.values(), return_exceptions=True)
        await self._outbox.flushed()

    async def _refuse(self, problem: Problem) -> None:
        """Close the connection with *problem*, the reason why no more data is accepted."""
        self._service.measures.problem(problem.code)
        code = WSCloseCode.TRY_AGAIN_LATER
        await self._socket.close(code=code, message=problem.detail.encode(), drain=False)

    async def _read(self, counted: Arriving) -> None:
        turns = self._request.app[EDGE].turns
        try:
            while (message := await receive(self._socket, counted)).type is WSMsgType.BINARY:
                size = counted.size
                await turns.wait()
                await self._take(message.data)
                counted.taken(size)
                await self._outbox.wait_writable()
                await asyncio.sleep(0)  # Let other connections run between two messages.
            if message.type is WSMsgType.TEXT:
                raise frames.not_binary()
        except Misframed as error:
            await self._socket.close(code=error.close_code, message=error.reason)

    async def _take(self, message: bytes) -> None:
        """Start the calls in a message. If the message is small, all its calls start at once."""
        if len(message) <= INLINE_BYTES_MAX:
            for called in frames.read_calls(message):
                self._begin(called)
            return
        is_short = len(message) <= SPLIT_BYTES_MAX
        for frame in frames.split(message) if is_short else await aside(frames.split, message):
            await self._take_frame(frame)

    async def _take_frame(self, frame: bytes) -> None:
        if len(frame) <= INLINE_BYTES_MAX:
            self._begin(frames.read_call(frame))
            return
        number = frames.call_number(frame)
        try:
            if len(frame) > CONTENT_BYTES_MAX:  # A large frame may have too many values.
                await aside(bulk.refuse_too_many_packed, frame)
        except Problem as problem:
            self._reply_problem(number, problem)
        else:
            self._begin(await aside(frames.read_call, frame), is_large=True)

    def _begin(self, called: Told, *, is_large: bool = False) -> None:
        number = called.number
        if not isinstance(called, Called):
            if isinstance(called, Cancelled):
                self._cancel(number)
            else:
                self._reply_problem(number, Problem("undecodable", called.reason))
        elif number in self._in_flight:
            raise frames.number_in_use(number)
        elif self._is_leaving:
            self._reply_problem(number, Problem("stopping", STOPPING))
        elif len(self._in_flight) >= CALLS_MAX:
            self._service.measures.problem(_TOO_MANY.code)
            self._outbox.put(frames.packed_reply(number, _TOO_MANY.status, _TOO_MANY_PACKED, 0))
        else:
            answering = self._answer(called, is_large=is_large)
            self._in_flight[number] = asyncio.Task(answering, loop=self._loop, name="call")

    def _cancel(self, number: int) -> None:
        """Cancel a call, unless it has been answered already."""
        task = self._in_flight.pop(number, None)
        if task is not None:
            task.cancel()
            self._cancelled.add(task)
            task.add_done_callback(self._cancelled.discard)

    async def _answer(self, called: Called, *, is_large: bool) -> None:
        """Run a call's handler, and send its reply or problem."""
        service, outbox, number = self._service, self._outbox, called.number
        task = self._in_flight[number]
        started = service.now()
        operation = self._operations.get(called.name)
        try:
            if operation is None:
                self._reply_problem(number, _unknown(called.name))
                return
            call = FrameCall(service, operation, called, is_large)
            if self._caller is not None:
                self._caller.check_roles(operation.roles)
            # This task has inherited the caller from the request that opened the connection.
            reply = await answer(operation.handler, call)
            if not outbox.is_writable:
                await outbox.wait_writable()
            value = await written(reply.value, _MSGPACK)
            if len(value) > FRAME_BYTES_MAX:
                self._reply_problem(number, _too_large(value))
                return
            index = int(reply.headers.get(_INDEX, 0))
            outbox.put(frames.packed_reply(number, reply.status, value, index))
        except Exception as error:  # noqa: BLE001 - The caller needs a reply to every call.
            with attached(called.extras):  # Adds the trace ids to the log line.
                problem = problems.of_failure(error, f"call {called.name[:64]!r}", _log)
            self._reply_problem(number, problem)
        finally:
            # If this call was cancelled, a new call may already use its number.
            if self._in_flight.get(number) is task:
                del self._in_flight[number]
            del task  # Avoid a reference cycle between a cancelled task and its traceback.
            name = OTHER if operation is None else called.name
            service.measures.calls[name].add(service.now() - started)

    async def _take_offer(self, call: Call) -> Reply:
        """Push tasks to a worker over this connection from now on. HTTP has no such route."""
        worker_id = call.path_id("worker_unknown")
        offering = await call.parse(lambda body: requests.offering(body.value))
        await self._service.check_worker(worker_id)
        index = await self._service.sessions.offer(worker_id, offering, self._outbox)
        offered = {"success": True, "complete_batch": self._service.rules >= BATCHES_FROM}
        return Reply(offered, headers={_INDEX: str(index)})

    def _reply_problem(self, number: int, problem: Problem) -> None:
        self._service.measures.problem(problem.code)
        value = frames.packed(problem.body())
        self._outbox.put(
            frames.packed_reply(number, problem.status, value, int(problem.headers.get(_INDEX, 0)))
        )

    async def _send(self, message: bytes) -> None:
        transport = self._request.transport
        unsent = len(message) + (0 if transport is None else transport.get_write_buffer_size())
        if unsent < BUFFERED_BYTES_MIN and not self._request.protocol.writing_paused:
            # The buffer has room, so sending cannot block and needs no timeout.
            await self._socket.send_bytes(message)
            return
        async with streams.unless_stalled(self._request, STALL_SECONDS):
            await self._socket.send_bytes(message)

    def _abort(self) -> None:
        if self._request.transport is not None:
            self._request.transport.abort()


def _unknown(name: str) -> Problem:
    return Problem("not_found", f"unknown call {name[:64]!r}")


def _too_large(value: bytes) -> Problem:
    detail = f"the reply has {len(value):,} bytes, the limit is {FRAME_BYTES_MAX:,}"
    return Problem("too_large", detail)
