"""Sends snapshots to followers that need entries which the log no longer has.

Each follower gets its own transfer, of which only a limited number of bytes may be unacknowledged
at a time. A file must not be deleted while it is sent.

A transfer outlasts a broken connection. On the next one, the sender says "resume", the receiver
says how many frames it has, and the sender repeats the others.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Coroutine
from contextlib import AbstractAsyncContextManager
from typing import Any

from quorate.base.crash_points import reach
from quorate.base.errors import StorageError, WireError
from quorate.cluster.raft.driver import Driver
from quorate.cluster.snapshots.copies import SnapshotCopy
from quorate.cluster.transport.remains import RESUME_SECONDS
from quorate.cluster.transport.wire import Channel

logger = logging.getLogger(__name__)

# A frame is sent if fewer bytes than this are unacknowledged. This allows 10 MB/s even if a round
# trip takes 0.8 s.
FLIGHT_BYTES = 8 * 1024 * 1024
FLIGHT_FRAMES = 4  # A frame is also sent if fewer frames than this are unacknowledged.


class SnapshotSender:
    """This node's snapshot transfers to other nodes."""

    def __init__(
        self,
        *,
        driver: Driver,
        kept: Callable[[int], AbstractAsyncContextManager[SnapshotCopy]],
        run: Callable[[Coroutine[Any, Any, None]], object],
    ) -> None:
        self._driver = driver
        self._engine = driver.engine
        self._kept = kept  # Provides a snapshot that contains the given entry.
        self._run = run  # Starts a background task.
        self._transfers: dict[str, _Transfer] = {}  # The transfer to each peer.
        self._count = 0  # The number of the newest transfer. Every message carries such a number.

    def send(self, peer: str, index: int) -> None:
        """Start sending *peer* a snapshot with the entry *index*, unless one is being sent."""
        if peer in self._transfers or peer not in self._driver.mesh.connections:
            return
        self._count += 1
        transfer = _Transfer(peer, self._count)
        self._transfers[peer] = transfer
        self._run(self._send(transfer, index))

    def peer_disconnected(self, peer: str) -> None:
        """Pause a transfer to *peer*, if it has begun."""
        transfer = self._transfers.get(peer)
        if transfer is not None and transfer.term is not None:
            transfer.paused_at = self._engine.clock()
            transfer.is_resuming = False

    def poll(self) -> None:
        """Resume or stop the transfers whose connections have broken. Called often."""
        for transfer in self._transfers.values():
            if transfer.paused_at is None or transfer.is_resuming:
                continue
            is_current = self._engine.is_leader and self._engine.term == transfer.term
            if not is_current or self._engine.clock() > transfer.paused_at + RESUME_SECONDS:
                transfer.stop()
            else:  # Without a connection, this sends nothing.
                transfer.is_resuming = self._tell(transfer, "resume", transfer.term)

    def message(self, peer: str, content: list[Any]) -> None:
        """Process a reply from the receiver. Raises `WireError` if the reply is invalid."""
        transfer = self._transfers.get(peer)
        match content:
            case ["got", int(number), int(count)]:
                if transfer is not None and transfer.number == number:
                    transfer.acknowledge(count)
            case ["have", int(number), int(count)]:
                if transfer is not None and transfer.number == number:
                    self._resume(transfer, count)
            case ["stop", int(number)]:
                if transfer is not None and transfer.number == number:
                    transfer.stop()
            case _:
                raise WireError(f"invalid answer to a snapshot transfer: {content!r:.80}")

    def _resume(self, transfer: _Transfer, count: int) -> None:
        """Send again what follows the *count* frames that the receiver has."""
        transfer.paused_at = None
        for number, content in enumerate(transfer.in_flight, transfer.acknowledged):
            if number >= count:
                self._tell(transfer, "frame", number, content)
        if transfer.is_whole and transfer.sent >= count:
            self._tell(transfer, "end", transfer.sent)

    async def _send(self, transfer: _Transfer, index: int) -> None:
        try:
            async with self._kept(max(index, self._engine.log.sendable_after)) as copy:
                await self._send_file(transfer, copy)
        except StorageError as error:
            # The next heartbeat starts another transfer, of a new snapshot if this one is damaged.
            logger.warning("cannot send a snapshot to %s: %s", transfer.peer, error)
            await asyncio.sleep(self._engine.timing.election_max)
        finally:
            del self._transfers[transfer.peer]

    async def _send_file(self, transfer: _Transfer, copy: SnapshotCopy) -> None:
        engine, term = self._engine, self._engine.term
        if not self._tell(transfer, "begin", term, copy.log_index):
            return
        transfer.term = term
        engine.snapshot_begun(transfer.peer, copy.log_index)
        async for content in copy.contents():
            may_send = await transfer.wait_for_credit() and engine.is_leader
            if not may_send or engine.term != term:
                return
            if transfer.paused_at is None:  # Otherwise `_resume` sends it from `in_flight`.
                self._tell(transfer, "frame", transfer.sent, content)
            reach("snapshot.frame_sent")
            transfer.note_sent(content)
        # Wait until the follower has stored everything, which may take long on a slow disk.
        # Otherwise the next heartbeat would start a second transfer and cancel this one.
        transfer.is_whole = True
        self._tell(transfer, "end", transfer.sent)
        await transfer.wait_until_over()
        if engine.term == term and transfer.paused_at is None:
            engine.snapshot_sent(transfer.peer, copy.log_index)

    def _tell(self, transfer: _Transfer, kind: str, *content: Any) -> bool:
        return self._driver.tell(
            transfer.peer, [kind, transfer.number, *content], channel=Channel.SNAPSHOT
        )


class _Transfer:
    """A transfer to a follower."""

    def __init__(self, peer: str, number: int) -> None:
        self.peer = peer
        self.number = number
        self.sent = 0
        self._credit_bytes = FLIGHT_BYTES
        self.in_flight: deque[bytes] = deque()  # The unacknowledged frames.
        self.term: int | None = None  # The leader's term; None until the transfer has begun.
        self.is_whole = False  # Whether there are no further frames.
        self.paused_at: float | None = None  # When the connection broke; None unless paused.
        self.is_resuming = False  # Whether "resume" was sent on the present connection.
        self._is_stopped = False
        self._changed = asyncio.Event()

    @property
    def acknowledged(self) -> int:
        """How many frames the follower has written."""
        return self.sent - len(self.in_flight)

    def note_sent(self, content: bytes) -> None:
        """Record that the next frame was sent."""
        self.sent += 1
        self.in_flight.append(content)
        self._credit_bytes -= len(content)

    def acknowledge(self, count: int) -> None:
        """Record how many frames the follower has written."""
        while self.in_flight and self.acknowledged < count:
            self._credit_bytes += len(self.in_flight.popleft())
        self._changed.set()

    def stop(self) -> None:
        """Stop sending: the follower has the whole snapshot or does not need it."""
        self._is_stopped = True
        self._changed.set()

    async def wait_until_over(self) -> None:
        """Wait until the transfer is stopped."""
        while not self._is_stopped:
            self._changed.clear()
            await self._changed.wait()

    async def wait_for_credit(self) -> bool:
        """Wait until one more frame may be sent; False if the transfer was stopped."""
        while not (
            self._is_stopped or self._credit_bytes > 0 or len(self.in_flight) < FLIGHT_FRAMES
        ):
            self._changed.clear()
            await self._changed.wait()
        return not self._is_stopped
