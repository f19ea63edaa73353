"""Sends snapshots to followers that need entries which the log no longer has.

Each follower gets its own transfer. Only a few frames may be unacknowledged at a time, to keep the
load on the leader low. A file must not be deleted while it is sent.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from concurrent.futures import Executor
from typing import Any

from quorate.cluster.crash_points import reach
from quorate.cluster.errors import WireError
from quorate.cluster.raft.driver import Driver
from quorate.cluster.raft.storage import Storage
from quorate.cluster.snapshots import file
from quorate.cluster.transport.wire import Channel

FLIGHT_FRAMES = 4  # How many frames may be unacknowledged at a time.


class SnapshotSender:
    """This node's snapshot transfers to other nodes."""

    def __init__(
        self,
        *,
        driver: Driver,
        storage: Storage,
        thread: Executor,
        take: Callable[[], Awaitable[None]],
        run: Callable[[Coroutine[Any, Any, None]], object],
    ) -> None:
        self._driver = driver
        self._engine = driver.engine
        self._storage = storage
        self._thread = thread
        self._take = take  # Takes a new snapshot.
        self._run = run  # Starts a background task.
        self._loop = asyncio.get_running_loop()
        self._transfers: dict[str, _Transfer] = {}  # The transfer to each peer.
        self._count = 0

    def send(self, peer: str) -> None:
        """Start sending the newest snapshot to *peer*, unless a transfer is in progress."""
        if peer not in self._transfers:
            self._count += 1
            self._transfers[peer] = transfer = _Transfer(peer, self._count)
            self._run(self._send(transfer))

    def names(self) -> set[str]:
        """The names of the files that are being sent."""
        return {transfer.name for transfer in self._transfers.values()}

    def peer_disconnected(self, peer: str) -> None:
        """Stop a transfer to *peer*."""
        if peer in self._transfers:
            self._transfers[peer].stop()

    def message(self, peer: str, content: list[Any]) -> None:
        """Process an answer from the receiver.

        Raises:
            WireError: it is invalid.
        """
        match content:
            case ["got", int(number), int(count)]:
                transfer = self._transfers.get(peer)
                if transfer is not None and transfer.number == number:
                    transfer.answered(count)
            case ["stop", int(number)]:
                transfer = self._transfers.get(peer)
                if transfer is not None and transfer.number == number:
                    transfer.stop()
            case _:
                raise WireError(f"invalid answer to a snapshot transfer: {content!r:.80}")

    async def _send(self, transfer: _Transfer) -> None:
        try:
            names = file.names(self._storage)
            if not names or file.index_of(names[-1]) < self._engine.log.first_index:
                await self._take()
                names = file.names(self._storage)
            if names:
                await self._send_file(transfer, names[-1])
        finally:
            del self._transfers[transfer.peer]

    async def _send_file(self, transfer: _Transfer, name: str) -> None:
        transfer.name = name
        contents = file.read_contents(self._storage, name)
        term = self._engine.term
        if not self._tell(transfer, "begin", term, file.index_of(name)):
            return
        while self._engine.is_leader and self._engine.term == term:
            content = await self._loop.run_in_executor(self._thread, next, contents, None)
            if content is None:
                # Wait until the follower has stored everything, which may take long on a slow disk.
                # Otherwise the next heartbeat would start a second transfer and cancel this one.
                if self._tell(transfer, "end", transfer.sent):
                    await transfer.wait_until_over()
                return
            if not await transfer.wait_for_credit() or not self._tell(
                transfer, "frame", transfer.sent, content
            ):
                return
            reach("snapshot.frame_sent")
            transfer.sent += 1

    def _tell(self, transfer: _Transfer, kind: str, *content: Any) -> bool:
        return self._driver.tell(
            transfer.peer, [kind, transfer.number, *content], channel=Channel.SNAPSHOT
        )


class _Transfer:
    """A transfer to a follower."""

    def __init__(self, peer: str, number: int) -> None:
        self.peer = peer
        self.number = number
        self.name = ""  # The name of the file.
        self.sent = 0
        self._answered = 0
        self._is_stopped = False
        self._moved = asyncio.Event()

    def answered(self, count: int) -> None:
        """Record how many frames the follower has written."""
        self._answered = max(self._answered, count)
        self._moved.set()

    def stop(self) -> None:
        """Stop sending: the follower has the whole snapshot or does not need it."""
        self._is_stopped = True
        self._moved.set()

    async def wait_until_over(self) -> None:
        """Wait until the transfer is stopped."""
        while not self._is_stopped:
            self._moved.clear()
            await self._moved.wait()

    async def wait_for_credit(self) -> bool:
        """Wait until one more frame may be sent; False if the transfer was stopped."""
        while not self._is_stopped and self.sent - self._answered >= FLIGHT_FRAMES:
            self._moved.clear()
            await self._moved.wait()
        return not self._is_stopped
