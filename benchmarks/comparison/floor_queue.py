"""The least that Python needs for the hops and syncs of one replicated write.

As in Quorate, a leader takes a task over aiohttp's WebSocket, sends it to one follower, and answers
when both have synced it on a thread. The other follower gets many tasks at a time. There are no
elections, no checks and no state machine, and only one caller.

As a program, this file is a node. Its arguments are its port and, for the leader, the followers'.
"""

from __future__ import annotations

import asyncio
import os
import sys
import threading
import uuid
import zlib
from collections import deque
from collections.abc import Callable
from queue import SimpleQueue
from typing import Any

import aiohttp
import msgpack
import uvloop
from aiohttp import web
from comparison.processes import HOST
from comparison.queues import AsyncQueue

LAG = 32  # The second follower gets this many tasks at a time.


class Queue(AsyncQueue):
    def connect(self) -> str:
        async def connect() -> None:
            self._session = aiohttp.ClientSession()
            self._socket = await self._session.ws_connect(f"http://{HOST}:{self.ports[0]}")

        self.run(connect())
        return "the floor"

    def close(self) -> None:
        self.run(self._socket.close())
        self.run(self._session.close())

    async def submit(self, number: int) -> None:
        task = {"id": str(uuid.uuid4()), "type": "note", "data": [number, self.data]}
        await self._socket.send_bytes(msgpack.packb(task))
        await self._socket.receive_bytes()

    def purge(self) -> None:
        pass

    def worker_command(self, _number: int, _workload: str) -> list[object]:
        raise NotImplementedError("the floor runs no tasks")


class Log:
    """Appends and syncs on a thread, which wakes the event loop through a pipe."""

    def __init__(self, name: str) -> None:
        self._file = os.open(name, os.O_CREAT | os.O_WRONLY | os.O_APPEND, 0o600)
        self._entries: SimpleQueue[bytes] = SimpleQueue()
        self._callbacks: deque[Callable[[], None]] = deque()
        self._readable, self._writable = os.pipe()
        asyncio.get_running_loop().add_reader(self._readable, self._call_back)
        threading.Thread(target=self._write, daemon=True).start()

    def append(self, entry: bytes, on_synced: Callable[[], None]) -> None:
        self._callbacks.append(on_synced)
        self._entries.put(entry)

    def _write(self) -> None:
        while entry := self._entries.get():
            os.write(self._file, len(entry).to_bytes(4) + zlib.crc32(entry).to_bytes(4) + entry)
            os.fdatasync(self._file)
            os.write(self._writable, b"!")

    def _call_back(self) -> None:
        for _ in os.read(self._readable, 100):
            self._callbacks.popleft()()


class Follower(asyncio.Protocol):
    def __init__(self, log: Log) -> None:
        self._log = log
        self._entries = msgpack.Unpacker()
        self._tasks: dict[str, Any] = {}

    def connection_made(self, transport: Any) -> None:
        self._transport = transport

    def data_received(self, data: bytes) -> None:
        def acknowledge() -> None:
            self._transport.write(b"!")
            self._entries.feed(data)
            self._tasks.update((task["id"], task) for entry in self._entries for task in entry)

        self._log.append(data, acknowledge)


class Leader(asyncio.Protocol):
    """Serves the caller, and is the protocol of the connection to the first follower."""

    def __init__(self, log: Log, lagging: asyncio.Transport) -> None:
        self._log = log
        self._lagging = lagging
        self._unsent: list[Any] = []
        self._tasks: dict[str, Any] = {}

    def connection_made(self, transport: Any) -> None:
        self._follower = transport

    def data_received(self, _data: bytes) -> None:
        self._count_copy()

    async def serve(self, request: web.BaseRequest) -> web.WebSocketResponse:
        socket = web.WebSocketResponse(compress=False)
        await socket.prepare(request)
        async for message in socket:
            task = msgpack.unpackb(message.data)
            await self._replicate(task)
            self._tasks[task["id"]] = task
            await socket.send_bytes(msgpack.packb({"task_id": task["id"]}))
        return socket

    def _replicate(self, task: Any) -> asyncio.Future[None]:
        self._copies, self._committed = 0, asyncio.get_running_loop().create_future()
        entry = msgpack.packb([task])
        self._follower.write(entry)
        self._unsent.append(task)
        if len(self._unsent) == LAG:
            self._lagging.write(msgpack.packb(self._unsent))
            self._unsent.clear()
        self._log.append(entry, self._count_copy)
        return self._committed

    def _count_copy(self) -> None:
        self._copies += 1
        if self._copies == 2:
            self._committed.set_result(None)


async def run_node(port: int, *followers: int) -> None:
    loop, log = asyncio.get_running_loop(), Log(f"{port}.entries")
    if followers:
        lagging, _ = await loop.create_connection(asyncio.Protocol, HOST, followers[1])
        leader = Leader(log, lagging)
        await loop.create_connection(lambda: leader, HOST, followers[0])
        server = await loop.create_server(web.Server(leader.serve), HOST, port)
    else:
        server = await loop.create_server(lambda: Follower(log), HOST, port)
    await server.serve_forever()


if __name__ == "__main__":
    uvloop.run(run_node(*map(int, sys.argv[1:])))
