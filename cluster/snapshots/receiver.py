"""Receives a snapshot: writes it to disk and loads it into a second state machine.

The receiver then fetches the bodies (large values in separate files) that this node lacks. When all
are durable, the node switches to the new state in one step. `sender.py` is the other side.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import logging
from collections.abc import Awaitable, Callable, Coroutine
from concurrent.futures import Executor
from typing import Any

from quorate.base.backups import snapshot_frames
from quorate.base.crash_points import reach
from quorate.base.drafts import Draft
from quorate.base.errors import QuorateError, StorageError, WireError
from quorate.base.values.payloads import Stored
from quorate.cluster import codec
from quorate.cluster.bodies.live_list import LiveList
from quorate.cluster.bodies.store import BodyStore
from quorate.cluster.raft.driver import Driver
from quorate.cluster.raft.storage import RESERVE_FILE, Storage
from quorate.cluster.snapshots import file
from quorate.cluster.snapshots.file import SnapshotPoint
from quorate.cluster.snapshots.sender import FLIGHT_BYTES, FLIGHT_FRAMES
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.transport.remains import RESUME_SECONDS
from quorate.cluster.transport.wire import Channel

logger = logging.getLogger(__name__)

PAUSE_SECONDS = 5.0  # How long to wait after a transfer failed, for example because of a full disk.


class SnapshotReceiver:
    """Receives snapshots from the leader, one at a time."""

    def __init__(
        self,
        *,
        driver: Driver,
        storage: Storage,
        bodies: BodyStore,
        thread: Executor,
        prepare: Callable[[str, StateMachine], Awaitable[None]],
        install: Callable[[StateMachine, SnapshotPoint], Awaitable[None]],
        run: Callable[[Coroutine[Any, Any, None]], asyncio.Task[None]],
    ) -> None:
        self._driver = driver
        self._engine = driver.engine
        self._storage = storage
        self._bodies = bodies
        self._missed: set[Stored] = set()  # The bodies that the last transfer could not fetch.
        self._thread = thread
        self._prepare = prepare  # Called when the snapshot is complete, before it is stored.
        self._install = install  # Called when the snapshot is complete and durable.
        self._run = run  # Starts a background task.
        self._loop = asyncio.get_running_loop()
        self._transfer: _Transfer | None = None
        self._paused_until = float("-inf")  # When the pause after a failed transfer ends.

    @property
    def received_bytes(self) -> int | None:
        """How much of a snapshot and its bodies has arrived; None if there is no transfer."""
        transfer = self._transfer
        if transfer is None:
            return None
        return transfer.frame_bytes + self._bodies.peers.fetched_bytes - transfer.fetched_before

    def peer_disconnected(self, peer: str) -> None:
        """Pause a transfer from *peer*, until *peer* resumes it or begins another."""
        transfer = self._transfer
        if transfer is not None and transfer.peer == peer:
            transfer.broken_at = self._loop.time()
            transfer.connected.clear()
            logger.warning(
                "the connection to %s broke after %d bytes of a snapshot", peer, self.received_bytes
            )

    def poll(self) -> None:
        """Cancel a transfer that its sender will not finish. Called often."""
        transfer = self._transfer
        if transfer is None:
            return
        is_outdated = transfer.term < self._engine.term
        if transfer.connected.is_set():
            if is_outdated and not transfer.is_whole:
                self._abandon()
        elif is_outdated or self._loop.time() > transfer.broken_at + RESUME_SECONDS:
            logger.warning("giving up the snapshot, because %s has not resumed it", transfer.peer)
            self._abandon()

    def message(self, peer: str, content: list[Any]) -> None:
        """Process a message from the sender. Raises `WireError` if the message is invalid."""
        match content:
            case ["begin", int(number), int(term), int(log_index)]:
                self._begin(peer, number, term, log_index)
            case ["resume", int(number), int(term)]:
                self._resume(peer, number, term)
            case ["frame", int(number), int(count), bytes(frame)]:
                self._queue(peer, number, count, frame)
            case ["end", int(number), int(count)]:
                self._queue(peer, number, count, None)
            case _:
                raise WireError(f"invalid part of a snapshot transfer: {content!r:.80}")

    def _begin(self, peer: str, number: int, term: int, log_index: int) -> None:
        if term != self._engine.term or peer != self._engine.leader:
            # Reject the transfer explicitly, or the sender would wait and never start a new one.
            self._stop(peer, number)
            return
        if log_index <= self._engine.applied_index:
            self._stop(peer, number)
            self._engine.confirm_snapshot(self._engine.applied_index)
            self._driver.wake()
            return
        if self._loop.time() < self._paused_until:
            self._stop_later(peer, number)
            return
        self._abandon()
        reach("snapshot.transfer_begins")
        self._transfer = _Transfer(peer, number, term, self._bodies.peers.fetched_bytes)
        self._transfer.task = self._run(self._receive(self._transfer))

    def _resume(self, peer: str, number: int, term: int) -> None:
        paused = self._transfer
        if paused is None or (paused.peer, paused.number, paused.term) != (peer, number, term):
            self._stop(peer, number)
            return
        paused.connected.set()
        # "got" acknowledges the written frames, and "have" says from which frame to repeat.
        for reply in (["got", number, paused.written], ["have", number, paused.queued]):
            self._driver.tell(peer, reply, channel=Channel.SNAPSHOT)

    def _queue(self, peer: str, number: int, count: int, frame: bytes | None) -> None:
        """Queue *frame* if the current transfer expects it next. None marks the end."""
        transfer = self._transfer
        if transfer is not None and transfer.expects(peer, number, count, is_end=frame is None):
            transfer.queued += 1
            transfer.waiting_bytes += len(frame or b"")
            transfer.is_whole = frame is None
            transfer.frames.put_nowait(frame)

    async def _receive(self, transfer: _Transfer) -> None:
        try:
            machine, point = await self._load(transfer)
        except (QuorateError, OSError) as error:
            logger.warning("cannot receive the snapshot from %s: %s", transfer.peer, error)
            self._paused_until = self._loop.time() + PAUSE_SECONDS
            self._stop_later(transfer.peer, transfer.number)
            if getattr(error, "errno", None) == errno.ENOSPC:
                with contextlib.suppress(OSError):  # The next transfer may use the reserve.
                    await self._write(self._storage.remove, RESERVE_FILE)
            return
        finally:
            # Discard the file on the storage thread, after the current write. If the file were
            # closed during a write, its descriptor could be reused, and the write could go to
            # another file.
            self._loop.run_in_executor(self._thread, transfer.discard)
            if self._transfer is transfer:
                self._transfer = None
        await self._install(machine, point)
        self._stop(transfer.peer, transfer.number)

    async def _load(self, transfer: _Transfer) -> tuple[StateMachine, SnapshotPoint]:
        """Write and load frames until the snapshot is complete."""
        loader = codec.StateMachineLoader(self._bodies.memory)
        live = LiveList()
        point: SnapshotPoint | None = None
        await self._loop.run_in_executor(self._thread, transfer.open_draft, self._storage)
        draft = transfer.draft
        assert draft is not None, "open_draft() was called"
        await self._write(draft.add, snapshot_frames.MAGIC)
        while (content := await transfer.frames.get()) is not None:
            if point is None:
                point = file.parse_place(content, source=f"from {transfer.peer}")
            else:
                loader.feed(content)
            live.feed(content)
            await self._write(draft.add, snapshot_frames.frame(content))
            reach("snapshot.frame_received")
            transfer.written += 1
            transfer.frame_bytes += len(content)
            transfer.waiting_bytes -= len(content)
            reply = ["got", transfer.number, transfer.written]
            self._driver.tell(transfer.peer, reply, channel=Channel.SNAPSHOT)
        if point is None:
            raise WireError("the snapshot transfer ended before its first frame")
        machine = loader.finish()
        await self._prepare(transfer.peer, machine)
        async with self._bodies.keeping_packs():
            await self._fetch_bodies(live, transfer)
            reach("snapshot.before_received_committed")
            await self._write(draft.add, snapshot_frames.END)
            await self._write(draft.commit, file.name_of(point.log_index, point.term))
        return machine, point

    async def _fetch_bodies(self, live: LiveList, transfer: _Transfer) -> None:
        """Store the snapshot's bodies. What was fetched stays, even if the transfer fails.

        A sender that lacks a body repairs its packs, and takes a new snapshot. If it lacks the
        same body again, this node goes on without it, so that one task cannot block the cluster.
        """
        if not live.references:
            return
        while True:  # Try again if the sender was silent only because the connection broke.
            await transfer.connected.wait()
            broken_at = transfer.broken_at
            shortfall = await self._bodies.receive(live, transfer.peer)
            if transfer.peer not in shortfall.silent:
                break
            if transfer.broken_at == broken_at:
                raise StorageError("it does not answer requests for bodies")
        missed_before, self._missed = self._missed, shortfall.bodies
        if not shortfall.bodies <= missed_before:
            raise StorageError(f"it lacks {len(shortfall.bodies)} bodies")

    async def _write(self, write: Callable[[Any], None], content: bytes | str) -> None:
        await self._loop.run_in_executor(self._thread, write, content)

    def _abandon(self) -> None:
        if self._transfer is not None and self._transfer.task is not None:
            self._transfer.task.cancel()
            self._stop(self._transfer.peer, self._transfer.number)
        self._transfer = None

    def _stop_later(self, peer: str, number: int) -> None:
        """Delay the "stop" message until `_paused_until`, so that *peer* does not retry earlier."""
        self._loop.call_at(self._paused_until, self._stop, peer, number)

    def _stop(self, peer: str, number: int) -> None:
        """Tell *peer* that its transfer is over, so that it can start another one."""
        self._driver.tell(peer, ["stop", number], channel=Channel.SNAPSHOT)


class _Transfer:
    """A transfer from the leader."""

    def __init__(self, peer: str, number: int, term: int, fetched_before: int) -> None:
        self.peer = peer
        self.number = number
        self.term = term  # The leader's term.
        self.is_whole = False  # Whether all frames have arrived and are queued.
        self.draft: Draft | None = None
        self.queued = 0  # How many frames have arrived.
        self.written = 0  # How many of these frames are in the draft.
        self.frame_bytes = 0  # The size of the written frames.
        self.fetched_before = fetched_before  # `Peers.fetched_bytes` when the transfer began.
        self.broken_at = float("-inf")  # When the connection to the sender last broke.
        self.connected = asyncio.Event()  # Cleared from a break until the sender resumes.
        self.connected.set()
        self.waiting_bytes = 0  # The size of the frames that are queued but not written.
        self.frames: asyncio.Queue[bytes | None] = asyncio.Queue()
        self.task: asyncio.Task[None] | None = None

    # These two methods run on the storage thread, in order, even after the transfer was cancelled.

    def open_draft(self, storage: Storage) -> None:
        self.draft = storage.open_draft()

    def discard(self) -> None:
        if self.draft is not None:
            self.draft.discard()

    def expects(self, peer: str, number: int, count: int, *, is_end: bool) -> bool:
        """Whether this frame is next in sequence and within the flow-control window."""
        is_next = (self.peer, self.number, self.queued) == (peer, number, count)
        has_space = self.waiting_bytes < FLIGHT_BYTES or self.queued - self.written < FLIGHT_FRAMES
        return is_next and (is_end or has_space)
