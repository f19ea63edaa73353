"""A worker that speaks the protocol of `/connect` directly."""

from __future__ import annotations

import asyncio
from typing import Any

from quorate.client.connection import Connection
from quorate.protocol.wire.frames import PushFrame

WAIT_SECONDS = 10.0


class Peer:
    """Makes calls, and keeps what the node sends."""

    def __init__(self, url: str) -> None:
        self.url = url
        self.told: asyncio.Queue[PushFrame] = asyncio.Queue()
        self.connection: Connection
        self.worker_id = ""

    async def connect(self) -> None:
        """Open a new connection, and drop what the node sends on the old one."""
        self.told = asyncio.Queue()
        self.connection = await Connection.open(self.url, on_pushed=self.told.put_nowait)

    async def call(self, name: str, **members: object) -> Any:
        """Make a call that must succeed, and return its value."""
        answer = await self.connection.call(name, members, timeout_seconds=WAIT_SECONDS)
        assert answer.status < 300, answer
        return answer.value

    async def problem(self, name: str, **members: object) -> str:
        """Make a call that must fail, and return the error's code."""
        answer = await self.connection.call(name, members, timeout_seconds=WAIT_SECONDS)
        return str(answer.value["code"])

    async def register(self, queue: str, *, slots: int) -> None:
        """Register as a worker."""
        session = await self.call("register", queues=[queue], slots=slots)
        self.worker_id = session["worker_id"]

    async def offer(self, epoch: int, slots: int, **members: object) -> None:
        """Tell the node to keep *slots* slots of this worker filled with tasks."""
        await self.call("offer", id=self.worker_id, epoch=epoch, slots=slots, **members)

    async def hear(self, kind: str) -> Any:
        """Wait for the node's next message, which must be of this kind; return its content."""
        async with asyncio.timeout(WAIT_SECONDS):
            pushed = await self.told.get()
        assert pushed.kind == kind, pushed
        return pushed.content

    async def leased(self, count: int) -> list[Any]:
        """Wait for this many leases, in any number of messages."""
        leases: list[Any] = []
        while len(leases) < count:
            leases += await self.hear("leased")
        return leases
