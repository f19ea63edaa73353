"""Measure how long the hardest requests within the limits hold a node's event loop.

    python benchmarks/hard_requests.py
    python benchmarks/hard_requests.py refused_bodies searches

Each group of requests gets a new node. For each request, the program prints the most processor time
between two turns of the node's event loop: of the loop's thread, and of all threads together,
because another thread holds up the loop while it has the GIL. The exit status is 1 if the first
figure exceeds 50 ms.
"""

from __future__ import annotations

import asyncio
import json
import multiprocessing
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import asynccontextmanager, suppress
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any

import aiohttp
import msgpack

from benchmarks.host import free_ports
from quorate import Client
from quorate.cluster.replica import Replica
from quorate.cluster.settings import ReplicaSettings
from quorate.gateway.app import create_app, open_app
from quorate.gateway.server.listener import serve
from quorate.gateway.server.submit_defaults import SubmitDefaults
from quorate.protocol.wire.frames import PROTOCOLS
from quorate.runtime.event_loop import run, tidied

BAR_MS = 50
TURN_SECONDS = 0.001
AFTER_SECONDS = 0.3  # Work that a request leaves behind, such as planning, counts too.
JSON, MSGPACK = "application/json", "application/msgpack"
MIB = 1 << 20


async def serve_and_watch(pipe: Connection, data: str) -> None:
    """Run a node. Answer each message on *pipe* with the longest steps since the last one."""
    members = {"node1": f"127.0.0.1:{free_ports(1)[0]}"}
    settings = ReplicaSettings(
        node_id="node1", members=members, data=Path(data), http="127.0.0.1:1"
    )
    replica, app = await Replica.start(settings), create_app(defaults=SubmitDefaults())
    runner = await serve(app, "127.0.0.1", 0)
    open_app(app, replica)
    pipe.send(f"http://127.0.0.1:{runner.addresses[0][1]}")
    with tidied():
        Watch(pipe).look()
        await asyncio.Event().wait()


class Watch:
    """Measures the processor time between its calls, which come with each turn of a busy loop."""

    def __init__(self, pipe: Connection) -> None:
        self._pipe = pipe
        self._before = self._longest = (0.0, 0.0)
        asyncio.get_running_loop().add_reader(pipe.fileno(), self._answer)

    def look(self) -> None:
        """Note the time since the last call."""
        now = time.thread_time(), time.process_time()
        own, together = (max(self._longest[n], now[n] - self._before[n]) for n in (0, 1))
        self._before, self._longest = now, (own, together)
        asyncio.get_running_loop().call_later(TURN_SECONDS, self.look)

    def _answer(self) -> None:
        self._pipe.recv()
        self._pipe.send(tuple(round(each * 1000) for each in self._longest))
        self._longest = (0.0, 0.0)


def run_node(pipe: Connection, data: str) -> None:
    """The program of the node's process."""
    run(serve_and_watch(pipe, data))


class Node:
    """Sends requests to one node, and prints what they cost."""

    def __init__(self, pipe: Connection, http: aiohttp.ClientSession, client: Client) -> None:
        self.pipe, self.http, self.client = pipe, http, client
        self.longest_ms = 0

    async def measure(self, name: str, request: Awaitable[object]) -> None:
        """Print the longest steps of the node during *request*."""
        await self._steps()
        status = await request
        await asyncio.sleep(AFTER_SECONDS)
        own, together = await self._steps()
        self.longest_ms = max(self.longest_ms, own)
        print(json.dumps({"request": name, "status": status, "loop_ms": own, "all_ms": together}))

    async def _steps(self) -> tuple[int, int]:
        self.pipe.send(None)
        return await asyncio.to_thread(self.pipe.recv)

    async def send(
        self, line: str, body: object = None, media: str = JSON, headers: Any = ()
    ) -> int:
        """Send a request such as `GET /tasks`, and return the status."""
        if body is not None and not isinstance(body, bytes):
            body = msgpack.packb(body) if media == MSGPACK else json.dumps(body).encode()
        method, path = line.split(" ", 1)
        headers = [("Content-Type", media), *headers]
        async with self.http.request(method, path, data=body, headers=headers) as answer:
            await answer.read()
            return answer.status

    async def delete(self, filters: dict[str, str]) -> str:
        """Delete the tasks that match, and wait until that is done."""
        operation_id = (await self.client.call("delete_tasks", filters))["operation"]
        while not (await self.client.operation(operation_id))["finished"]:  # noqa: ASYNC110
            await asyncio.sleep(AFTER_SECONDS)
        return "finished"

    async def follow(self, query: str) -> int:
        """Read the stored events for a second."""
        async with self.http.get(f"/events?from=start&{query}") as answer:
            with suppress(TimeoutError):
                await asyncio.wait_for(answer.read(), 1)
            return answer.status

    async def ask(self, *lines: str) -> None:
        """Measure requests without a body."""
        for line in lines:
            await self.measure(line[:60], self.send(line))

    async def calls(self, *calls: tuple[str, object]) -> int:
        """Send calls in one WebSocket message, and return the status of the first reply."""
        frames = [["call", number, *call] for number, call in enumerate(calls, start=1)]
        async with self.http.ws_connect("/connect", protocols=PROTOCOLS, max_msg_size=0) as socket:
            await socket.send_bytes(msgpack.packb(frames))
            replies: list[Any] = []
            while len(replies) < len(frames):
                replies += msgpack.unpackb(await socket.receive_bytes())
            return int(replies[0][2])

    async def fill(self, name: str, bodies: Iterable[dict[str, Any]]) -> None:
        """Make calls that are not measured."""
        await asyncio.gather(*(self.client.call(name, body) for body in bodies))

    async def fail_all(self, queue: str, error: Callable[[int], str]) -> None:
        """Make dead letters of the waiting tasks of *queue*."""
        worker = await self.client.call("register", {"queues": [queue], "slots": 1000})
        asked = {"id": worker["worker_id"], "max": 100}
        while tasks := (await self.client.call("lease", asked))["tasks"]:
            leases = [(task["id"], task["lease_token"]) for task in tasks]
            await self.fill(
                "fail",
                ({"id": i, "lease_token": n, "error": error(n), "retry": False} for i, n in leases),
            )


@asynccontextmanager
async def new_node() -> AsyncIterator[Node]:
    """Start a node in a process of its own."""
    ours, theirs = multiprocessing.Pipe()
    with tempfile.TemporaryDirectory() as data:
        process = multiprocessing.get_context("spawn").Process(target=run_node, args=(theirs, data))
        process.start()
        try:
            url = await asyncio.to_thread(ours.recv)
            async with aiohttp.ClientSession(url) as http, Client(url) as client:
                await client.set_limit("ready", concurrency=1)
                yield Node(ours, http, client)
        finally:
            process.kill()
            process.join()


async def refused_bodies(node: Node) -> None:
    """Bodies with many small values, up to the size at which they are refused unread."""
    for media, count in ((JSON, 500_000), (MSGPACK, 2_000_000)):
        for kind, value in (("lists", []), ("maps", {}), ("numbers", 1)):
            for field in ("data", "queue"):
                body = {"type": "t", "data": 0, field: [value] * count}
                await node.measure(
                    f"{field} of {kind}, {media}", node.send("POST /tasks", body, media)
                )
        for kind, value in (("lists", []), ("floats", 0.1234567), ("texts", "\u00e9")):
            body = {"tasks": [{"type": "t", "data": [value] * 490_000}]}
            await node.measure(
                f"batch of {kind}, {media}", node.send("POST /tasks/batch", body, media)
            )
        body = {"tasks": [], "more": {str(n): 0 for n in range(490_000)}}
        await node.measure(f"batch of names, {media}", node.send("POST /tasks/batch", body, media))
    for name, content in (("blanks", b" "), ("commas", b'",",'), ("escapes", b"\\\\")):
        for path in ("/tasks", "/tasks/batch"):
            body = b'["' + content * (15 * MIB // len(content))
            await node.measure(f"15 MiB of {name} to {path}", node.send(f"POST {path}", body))
    names = {str(n): 0 for n in range(490_000)}
    await node.measure("call with unknown query", node.calls(("tasks", names)))
    await node.measure("call with unknown fields", node.calls(("submit", names)))
    await node.measure("call with lists", node.calls(("submit", {"data": [[]] * 2_000_000})))
    await node.measure("call with long name", node.calls(("queue", {"name": "\0" * 15 * MIB})))


async def headers(node: Node) -> None:
    """Long queries and headers."""
    await node.ask("GET /tasks?" + "a&" * 4_000, "GET /tasks?" + "&".join(map(str, range(1_800))))
    for name in ("Accept", "Prefer", "tracestate", "Cookie", "Sec-WebSocket-Protocol"):
        many = [(name, "a;," * 2_700)] * 100
        await node.measure(name, node.send("POST /tasks", {"type": "t", "data": 0}, headers=many))
    media = JSON + ";a=b" * 2_000
    await node.measure("Content-Type", node.send("POST /tasks", b"{}", media))
    await node.ask("GET /openapi.json", "GET /docs", "GET /")


async def schedules(node: Node) -> None:
    """Schedules that are hard to plan, and many of them."""

    def skipped(number: int) -> dict[str, Any]:
        cron = [f"*,{number % 60},{number // 60},{n} 2 * 3 0L" for n in range(16)]
        return {"cron": cron, "timezone": "Europe/Berlin", "task": {"type": "t", "data": 0}}

    await node.measure("always skipped", node.send("PUT /schedules/a", skipped(0)))
    never = skipped(0) | {"cron": "* * */20 * 1L"}
    await node.measure("no date", node.send("PUT /schedules/a", never))
    calls = [("put_schedule", {"name": f"s{n}", **skipped(n)}) for n in range(1, 100)]
    await node.measure("99 in one message", node.calls(*calls))
    await node.ask("GET /schedules")
    await node.fill("put_schedule", ({**skipped(0), "name": f"t{n}"} for n in range(1_000)))
    await node.ask("GET /schedules", "GET /metrics")


async def searches(node: Node) -> None:
    """Searches and bulk actions among tasks that are hard to examine."""
    await node.fill("submit", ({"type": "t", "data": n, "queue": "e"} for n in range(1_200)))
    await node.fail_all("e", lambda n: f"{n} " + "1 '' " * 410)
    await node.ask(
        "GET /tasks/errors", "GET /tasks?error_group=x", "GET /dlq/failed-tasks?limit=1000"
    )
    await node.measure("delete by error", node.delete({"error_group": "x"}))
    await node.fill("submit", ({"type": "t", "data": n, "queue": "b"} for n in range(60)))
    await node.fail_all("b", lambda _: " " * (MIB - 100))
    await node.ask("GET /tasks/errors?queue=b", "GET /tasks?error_group=x&queue=b")
    meta = {f"{n:02}": "v" for n in range(64)}
    await node.fill("submit", ({"type": "t", "data": 0, "meta": meta} for _ in range(6_000)))
    pairs = "&".join(f"meta.{n}=v" for n in range(48, 63))
    await node.ask(f"GET /tasks?{pairs}&meta.x=v", "GET /tasks?limit=1000")
    for name, data in (("small", [0] * 1_000_000), ("floats", [1 / 3] * 110_000)):
        await node.fill("submit", [{"type": "t", "data": data, "queue": name}] * 3)
        await node.ask(f"GET /tasks?text=7&queue={name}", f"GET /tasks?queue={name}")
    await node.fill("submit", [{"type": "t", "data": [1 / 3] * 7_000, "queue": "some"}] * 100)
    await node.ask("GET /tasks?text=7&queue=some", "GET /tasks?queue=some&limit=1")
    many = [("tasks", {"text": "3", "queue": "some", "limit": 1})] * 20
    await node.measure("20 searches in one message", node.calls(*many))
    await node.measure("delete by text", node.delete({"text": "77", "queue": "some"}))
    await node.ask("GET /cluster/log?limit=1000&events=true", "GET /cluster/backup")
    for query in ("kind=failed", "queue=none", "queue=default"):
        await node.measure(f"events, {query}", node.follow(query))
    (task,) = (await node.client.tasks_page(queue="b", limit=1))["tasks"]
    await node.ask(*(f"GET /tasks/{task['id']}{part}" for part in ("", "/events", "/path")))


async def wide_records(node: Node) -> None:
    """Requests with as many names as they may have, and lists of what they made."""
    types, queues = [f"t{n}" for n in range(1_000)], [f"q{n}" for n in range(64)]
    worker = {"types": types, "queues": queues, "slots": 1_000}
    options = {name: {"priority": 1, "meta": {"a": "b"}} for name in types}
    await node.measure("register", node.send("POST /workers", worker | {"options": options}))
    batch = [{"type": f"t{n}", "queue": f"q{n % 64}", "data": 0, "unique": 9} for n in range(1_000)]
    await node.measure("batch of 1,000 types", node.send("POST /tasks/batch", {"tasks": batch}))
    batch = [{"type": "t", "queue": f"r{n}", "data": 0, "tenant": "t"} for n in range(1_000)]
    await node.measure("batch of 1,000 queues", node.send("POST /tasks/batch", {"tasks": batch}))
    await node.measure("register again", node.send("POST /workers", worker))
    path = f"/workers/{(await node.client.call('register', worker))['worker_id']}"
    await node.measure("lease", node.send(f"POST {path}/lease", {"max": 1_000}))
    tokens = {"lease_tokens": list(range(1, 10_001))}
    await node.measure("heartbeat", node.send(f"POST {path}/heartbeat", tokens))
    await node.ask(f"DELETE {path}", "GET /queues", "GET /metrics", "GET /health")
    weights = {"tenant_weights": dict.fromkeys(types, 2)}
    await node.fill("set_queue", ({"name": f"a{n}", **weights} for n in range(400)))
    await node.fill("set_limit", ({"name": f"l{n}", "concurrency": 1} for n in range(1_000)))
    await node.fill("register", [{"types": types, "queues": ["idle"]}] * 1_000)
    await node.ask("GET /queues", "GET /limits", "GET /workers", "GET /metrics")
    await node.ask("GET /cluster/history", "GET /cluster/log?limit=1000&events=true")
    for name in ("tasks", "queues", "limits", "workers", "health", "cluster_log"):
        await node.measure(f"50 times {name} in one message", node.calls(*[(name, {})] * 50))


GROUPS = {
    group.__name__: group for group in (refused_bodies, headers, schedules, searches, wide_records)
}


async def main(names: Iterable[str]) -> int:
    """Measure these groups, and return the exit status."""
    longest_ms = 0
    for name in names:
        async with new_node() as node:
            await GROUPS[name](node)
            longest_ms = max(longest_ms, node.longest_ms)
    return int(longest_ms > BAR_MS)


if __name__ == "__main__":
    sys.exit(asyncio.run(main(sys.argv[1:] or GROUPS)))
