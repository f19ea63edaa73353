"""Takes snapshots, and deletes the log entries and older snapshots that they replace.

A child process writes each snapshot from a copy of the memory, so that the event loop never waits.
`turns.py` decides which node writes next.
`sender.py` and `receiver.py` transfer snapshots between nodes, and `scrubber.py` repairs files.
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator
from concurrent.futures import Executor
from contextlib import asynccontextmanager, contextmanager, suppress
from operator import sub
from typing import Any

from quorate.base.crash_points import reach
from quorate.base.errors import StorageDamaged, StorageError, WireError
from quorate.cluster import codec
from quorate.cluster.bodies.collector import Collector
from quorate.cluster.bodies.live_list import LiveList
from quorate.cluster.bodies.store import BodyStore
from quorate.cluster.host import Host
from quorate.cluster.raft.driver import Driver
from quorate.cluster.replication.upgrade import check_version
from quorate.cluster.settings import ReplicaSettings
from quorate.cluster.snapshots import file
from quorate.cluster.snapshots.copies import SnapshotCopy
from quorate.cluster.snapshots.eraser import Eraser
from quorate.cluster.snapshots.file import SnapshotPoint
from quorate.cluster.snapshots.fork import Pace
from quorate.cluster.snapshots.lost_entries import LostEntries
from quorate.cluster.snapshots.receiver import SnapshotReceiver
from quorate.cluster.snapshots.recovery import Recovered
from quorate.cluster.snapshots.scrubber import Scrubber
from quorate.cluster.snapshots.sender import SnapshotSender
from quorate.cluster.snapshots.turns import IDLE, WAITING, WRITING, SnapshotTurns
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.memory.disk_quota import stored_bytes
from quorate.cluster.state_machine.operations.records import Operations

logger = logging.getLogger(__name__)

# Large snapshots are taken less often. Before the next snapshot, the log must grow by at least this
# fraction of the last snapshot's size.
LOG_GROWTH = 0.5
# The number of entries between two snapshots also scales with the snapshot size. The log must grow
# by at least one entry for this many bytes of the last snapshot.
BYTES_PER_ENTRY = 1_000
# Batches of submissions or outcomes make few entries, which take long to replay. So once the last
# snapshot is old enough, each new task or lease counts as `ENTRIES_PER_TASK` entries. That age is a
# second for each `BYTES_A_SECOND` of the snapshot, so that it costs a few percent of a core.
BATCHES_SECONDS_MIN, BATCHES_SECONDS_MAX = 10.0, 60.0
BYTES_A_SECOND = 1_000_000
ENTRIES_PER_TASK = 2
DELETED_PACKS = 8  # A snapshot is also due once it would free this many packs.
# Nodes normally take snapshots one at a time. A node stops waiting for the other nodes once its log
# has grown by this multiple of the snapshot threshold.
OVERDUE_GROWTH = 2
# For a follower that catches up from a snapshot, the leader keeps this many times the size of the
# snapshot or of the snapshot threshold, whichever is larger. That is enough if the link is faster
# than the log grows; on a slower link, no amount would be.
CATCH_UP_GROWTH = 4


class Snapshots:
    """Manages this node's snapshots: takes, sends, receives and deletes them."""

    # Set by the watchdog. It raises `StorageError` if the state from a peer must not be installed.
    await_confirmation: Callable[[str, StateMachine], Awaitable[None]]

    def __init__(
        self,
        *,
        settings: ReplicaSettings,
        host: Host,
        recovered: Recovered,
        driver: Driver,
        log_thread: Executor,
        on_installed: Callable[[SnapshotPoint], None],
    ) -> None:
        self._settings = settings
        self._host = host
        self._storage = recovered.storage
        self._driver = driver
        self._engine = driver.engine
        self._log = driver.engine.log
        self._machine = machine = recovered.machine
        self._log_thread = log_thread
        # Snapshots get their own I/O thread, so that they never block the log's thread.
        self._thread = host.open_log_thread()
        self._on_installed = on_installed
        self._loop = asyncio.get_running_loop()
        # Where the log, the tasks, the leases and the clock stood when the last snapshot began.
        self._taken_at_bytes = 0
        self._taken_at_index = machine.applied_index
        self._taken_at_numbers = self._numbers()
        self._taken_at = self._loop.time()
        self._last_size = 0
        self._taking: asyncio.Task[None] | None = None
        self._is_stopped = False
        self._has_checked_bodies = False  # Whether body files were checked since the node started.
        self._pace = Pace()
        self._turns = SnapshotTurns(driver)
        self._tasks: dict[asyncio.Task[None], None] = {}
        self._users: Counter[str] = Counter()  # The number of writers and readers of each file.
        self._error: StorageError | None = None  # Why the last snapshot could not be taken.
        self._damaged: str | None = None  # The name of a snapshot that could not be read.
        self._has_leftovers = False  # Whether a snapshot was kept for a reader that has finished.
        self.bodies = BodyStore(
            recovered.bodies,
            recovered.packs,
            pack_bytes=settings.pack_bytes,
            host=host,
            driver=driver,
            machine=machine,
            log_thread=log_thread,
            run=self.run,
        )
        self._taken_at_deleted = self._deleted_bytes()  # When the last snapshot began.
        self._open_components()

    def _open_components(self) -> None:
        settings, storage, driver = self._settings, self._storage, self._driver
        self._lost = LostEntries(
            host=self._host, bodies=self.bodies, engine=self._engine, machine=self._machine
        )
        self.scrubber = Scrubber(self, driver, storage, self._thread, settings.scrub_seconds)
        self.collector = Collector(
            self.bodies,
            read_lists=self._live_lists,
            take_snapshot=lambda: self._snapshot_covering(self._engine.applied_index),
            on_damage=self.scrubber.found,
            run=self.run,
        )
        self.eraser = Eraser(
            self._engine,
            seconds=settings.erase_seconds,
            new_segment=self.scrubber.new_segment,
            erase_bodies=self.collector.erase,
            run=self.run,
        )
        self._sender = SnapshotSender(driver=driver, kept=self.kept, run=self.run)
        self._receiver = SnapshotReceiver(
            driver=driver,
            storage=storage,
            bodies=self.bodies,
            thread=self._thread,
            prepare=self._prepare,
            install=self._install,
            run=self.run,
        )

    async def stop(self) -> None:
        """Cancel all transfers and a snapshot in progress."""
        self._is_stopped = True
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        self._thread.shutdown()
        self.bodies.close()

    # Taking snapshots.

    def consider(self) -> None:
        """Poll the transfers, the scrubber and the eraser, and start a snapshot if one is due."""
        self._sender.poll()
        self._receiver.poll()
        if self._engine.is_out:
            self._turns.report(IDLE)
            return
        self.scrubber.poll()
        self.eraser.poll(self._machine.state.of(Operations).erase_before)
        if not self._has_checked_bodies and self._engine.leader is not None:
            self._has_checked_bodies = True  # The node can now fetch missing bodies from its peers.
            self.collect()
        if self._has_leftovers:
            self._has_leftovers = False
            self.run(self._drop_older())
        self._consider_taking()

    def _consider_taking(self) -> None:
        """Start a snapshot if the log has grown enough and no other node is writing one."""
        growth = self._growth()
        if self._is_taking():
            self._turns.report(WRITING)
            # Finish at full speed if the log grows quickly. Otherwise the other members could not
            # all write their snapshots before this node's next one is due.
            if growth * len(self._engine.configuration.members) > 1:
                self._pace.hurry()
        elif growth > OVERDUE_GROWTH:
            self.take()
        elif growth > 1 or self.eraser.wants_snapshot:
            self._turns.report(WAITING)
            if self._turns.has_turn:
                self._start()
        elif self._turns.reported != IDLE:
            self._turns.report(IDLE)

    def take(self) -> asyncio.Task[None]:
        """Start a snapshot unless one is in progress, and let it run without CPU throttling."""
        if not self._is_taking():
            self._start()
        assert self._taking is not None
        self._pace.hurry()
        return self._taking

    def _deleted_bytes(self) -> int:
        """A running total of the sizes of deleted bodies, even those in no entry or snapshot."""
        return self.bodies.memory.added_bytes - stored_bytes(self._machine.state)

    def take_if_idle(self) -> asyncio.Task[None] | None:
        """Start a snapshot out of turn, unless one is in progress."""
        if self._is_taking():
            return None
        self._start()
        return self._taking

    async def save_as(self, name: str) -> None:
        """Write the state to a file that is not used as a snapshot. It lacks the bodies in packs.

        Raises:
            StorageError: the file cannot be written.
        """
        if self._is_taking():
            await asyncio.shield(self.take())
        point = self._current_point()
        await self._host.save(self._storage, name, lambda: self._frames(point))

    @property
    def is_log_long(self) -> bool:
        """Whether a snapshot would be due if this node had applied all its entries."""
        settings = self._settings
        grown = self._log.bytes_appended - self._taken_at_bytes
        entries = self._log.last_index - self._taken_at_index
        is_large = grown > max(settings.snapshot_bytes, self._last_size * LOG_GROWTH)
        return is_large or entries > settings.snapshot_entries

    def _growth(self) -> float:
        """Log growth since the last snapshot began, as a fraction of the snapshot threshold.

        Above 1, the next snapshot is due. The byte threshold limits disk use, and the entry
        threshold limits restart time. Deleted bodies count too, because only a snapshot frees them.
        """
        settings, size = self._settings, self._last_size
        grown = self._log.bytes_appended - self._taken_at_bytes
        entries = self._engine.applied_index - self._taken_at_index
        entries_max = max(settings.snapshot_entries, size // BYTES_PER_ENTRY, 1)
        age = self._loop.time() - self._taken_at
        if age > BATCHES_SECONDS_MIN and (age > BATCHES_SECONDS_MAX or age > size / BYTES_A_SECOND):
            tasks = max(map(sub, self._numbers(), self._taken_at_numbers))
            entries = max(entries, min(ENTRIES_PER_TASK * tasks, entries_max + 1))  # Never overdue.
        deleted = self._deleted_bytes() - self._taken_at_deleted
        return max(
            deleted / max(settings.snapshot_bytes, size, DELETED_PACKS * settings.pack_bytes),
            grown / max(settings.snapshot_bytes, size * LOG_GROWTH, 1),
            entries / entries_max,
        )

    def _numbers(self) -> tuple[int, int]:
        """The number of the newest task, and of the newest lease."""
        return self._machine.state.newest_number, self._machine.state.newest_token

    def _is_taking(self) -> bool:
        return self._taking is not None and not self._taking.done()

    def _start(self) -> None:
        self._taken_at_numbers = self._numbers()
        self._taken_at = self._loop.time()
        self._taken_at_deleted = self._deleted_bytes()
        self._taken_at_bytes = self._log.bytes_appended
        self._taken_at_index = self._engine.applied_index
        self._pace = Pace()
        self._taking = self.run(self._take())
        self._turns.report(WRITING)

    async def _take(self) -> None:
        if self._engine.is_out:
            self._error = StorageError("this node is out of service")
            return
        point = self._current_point()
        index = point.log_index
        erases, self.eraser.wants_snapshot = self.eraser.wants_snapshot, False
        keep_from = self.eraser.keep_from
        # An unwatched follower may lack entries that this snapshot is about to replace.
        self._engine.replicate_soon()
        self._driver.wake()
        name = file.name_of(index, point.term)
        if name not in file.names(self._storage) or name == self._damaged:
            started = self._loop.time()
            try:
                with self._in_use(name):  # A newer snapshot may arrive from the leader meanwhile.
                    await self._host.save(self._storage, name, lambda: self._frames(point))
            except StorageError as error:
                # Nothing is lost: log entries are deleted only after a snapshot has succeeded.
                logger.warning("cannot take a snapshot: %s", error)
                self._error = error
                return
            self._last_size = self._storage.size(name)
            self._damaged = None
            logger.info("snapshot at %d took %.2f s", index, self._loop.time() - started)
        reach("snapshot.taken")
        await self._cut(self._first_to_keep(index))
        if erases:
            self.eraser.snapshot_taken(keep_from)
            self.collect(erases=True)

    def _current_point(self) -> SnapshotPoint:
        index = self._engine.applied_index
        term = self._log.term_at(index)
        assert term is not None, "the last applied entry must be in the log"
        return SnapshotPoint(index, term, self._engine.configuration_at(index))

    def collect(self, *, erases: bool = False) -> None:
        """Begin to delete dead bodies and to fetch missing ones, if the state ever had any."""
        if self._machine.newest_body:
            self.collector.start(erases=erases)

    async def _live_lists(self) -> list[LiveList]:
        def read() -> list[LiveList]:
            names = file.names(self._storage)
            return [LiveList.of(file.read_contents(self._storage, name)) for name in names]

        try:
            # Snapshots are deleted on this thread too, so none disappears while it is read.
            return await self._loop.run_in_executor(self._thread, read)
        except StorageDamaged:
            raise StorageDamaged("a snapshot is damaged") from None

    @asynccontextmanager
    async def kept(self, index: int) -> AsyncIterator[SnapshotCopy]:
        """Provide a snapshot that contains the entry *index*, and keep the file while it is in use.

        If the reader finds that the snapshot is damaged, a new snapshot replaces it.

        Raises:
            StorageError: no snapshot could be taken.
        """
        name = await self._snapshot_covering(index)
        try:
            with self._in_use(name):
                yield SnapshotCopy(self.bodies, name, self._thread)
        except StorageDamaged as error:
            if name != self._damaged and name in file.names(self._storage)[-1:]:
                self._damaged = name
                self.scrubber.found(error)
                self.scrubber.hurry()
            raise
        finally:
            self._has_leftovers |= name not in self._users

    @contextmanager
    def _in_use(self, name: str) -> Iterator[None]:
        """Keep the snapshot *name* from being deleted."""
        self._users[name] += 1
        try:
            yield
        finally:
            self._users[name] -= 1
            if not self._users[name]:
                del self._users[name]

    async def _snapshot_covering(self, index: int) -> str:
        """Return the newest snapshot's name, first taking one if none covers entry *index*."""
        if self.newest_index() < index and self._is_taking():
            # Finish the snapshot in progress, which may have started before entry *index*.
            await asyncio.shield(self.take())
        if self.newest_index() < index:
            self._error = None
            await asyncio.shield(self.take())
        if self.newest_index() < index:
            raise self._error or StorageError("no snapshot could be taken")
        return file.names(self._storage)[-1]

    def newest_index(self) -> int:
        """The last entry in the newest intact snapshot; -1 if there is none."""
        names = file.names(self._storage)
        return file.index_of(names[-1]) if names and names[-1] != self._damaged else -1

    def _frames(self, point: SnapshotPoint) -> Iterator[bytes]:
        for frame in file.frames(file.contents(point, codec.dump_state_machine(self._machine))):
            reach("snapshot.before_frame")
            yield frame
            self._pace.pause()

    async def cut_before(self, index: int) -> None:
        """Delete the log before the applied entry *index*, even if followers still need it.

        Raises:
            StorageError: no snapshot could be taken.
        """
        await self._snapshot_covering(index)
        await self._cut(index)

    def _first_to_keep(self, index: int) -> int:
        """Where the log must start once the snapshot at *index* is durable."""
        settings, size = self._settings, self._last_size
        tail = self._log.tail_of(
            index, bytes_max=settings.tail_bytes, entries_max=settings.tail_entries
        )
        tail = max(tail, min(index, self.eraser.keep_from))
        # Keep more for followers that catch up from a snapshot, but only up to `CATCH_UP_GROWTH`.
        needed = self._engine.start_for_followers(tail, oldest=self._log.first_index)
        if needed == tail:
            return tail
        oldest = self._log.tail_of(
            tail,
            bytes_max=CATCH_UP_GROWTH * max(settings.snapshot_bytes, size),
            entries_max=CATCH_UP_GROWTH * max(settings.snapshot_entries, size // BYTES_PER_ENTRY),
        )
        return self._engine.start_for_followers(tail, oldest=oldest)

    async def _cut(self, keep: int) -> None:
        """Delete the log before the entry *keep*, and older snapshots."""
        segments = self._engine.compact(keep)
        reach("snapshot.log_cut")
        await self._loop.run_in_executor(self._log_thread, self._log.drop, segments)
        await self._drop_older()

    async def _drop_older(self) -> None:
        """Delete all snapshots except the newest and those that are in use, then bodies."""
        for name in file.names(self._storage)[:-1]:
            if name not in self._users:
                reach("snapshot.before_older_removed")
                await self._loop.run_in_executor(self._thread, self._storage.remove, name)
        self.collect()

    # Other nodes.

    def send(self, peer: str, index: int = 0) -> None:
        """Start sending *peer* a snapshot with the entry *index*, unless one is being sent."""
        self._sender.send(peer, index)

    @property
    def received_bytes(self) -> int | None:
        """See `SnapshotReceiver`."""
        return self._receiver.received_bytes

    def save_lost_entries(self, first_index: int) -> None:
        """Start saving the entries that the leader lacks, unless that is in progress."""
        if not self._lost.is_saving:
            self.run(self._lost.save(first_index=first_index))

    def peer_disconnected(self, peer: str) -> None:
        """Pause transfers to and from *peer*, and stop waiting for it to write a snapshot."""
        self._turns.peer_disconnected(peer)
        self._sender.peer_disconnected(peer)
        self.bodies.peers.peer_disconnected(peer)
        self._receiver.peer_disconnected(peer)

    def leader_changed(self) -> None:
        """Cancel a transfer from the former leader, and reset the order of taking snapshots."""
        self._turns.leader_changed()
        self._receiver.poll()

    def message(self, peer: str, content: Any) -> None:
        """Route a message on the snapshot channel. Raises `WireError` if it is invalid."""
        match content:
            case ["begin" | "resume" | "frame" | "end", *_]:
                self._receiver.message(peer, content)
            case ["got" | "have" | "stop", *_]:
                self._sender.message(peer, content)
            case ["fetch" | "fetched", *_]:
                self.bodies.peers.message(peer, content)
            case ["stage" | "turn", *_]:
                self._turns.message(peer, content)
            case _:
                raise WireError(f"invalid message about a snapshot: {content!r:.80}")

    async def _prepare(self, sender: str, machine: StateMachine) -> None:
        await self.await_confirmation(sender, machine)
        await self._lost.before_installing(machine)

    async def _install(self, machine: StateMachine, point: SnapshotPoint) -> None:
        """Install a received snapshot, unless this node has meanwhile applied all its entries."""
        was_out = self._engine.is_out
        if point.log_index <= self._engine.applied_index:
            self._engine.confirm_snapshot(self._engine.applied_index)
        else:
            check_version(machine, newest=self._settings.newest_version)
            reach("snapshot.before_install")
            remains = self._machine.become(machine)
            reach("snapshot.machine_replaced")
            self._engine.installed(*point)
            self._taken_at_index = point.log_index
            self._taken_at_bytes = self._log.bytes_appended
            self._taken_at_numbers = self._numbers()
            self._taken_at_deleted = self._deleted_bytes()
            reach("snapshot.installed")
            self._on_installed(point)
            logger.info("installed a snapshot at %d", point.log_index)
            self.run(_free_gradually(remains))
        self._driver.wake()
        if was_out:  # Such a node takes no snapshots itself, so nothing else would cut its log.
            await self._cut(self._first_to_keep(point.log_index))
        else:
            await self._drop_older()

    # Background tasks.

    def run(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run *work* until it ends or the node stops. If it fails, the node fails."""
        task = self._loop.create_task(work)
        self._tasks[task] = None
        task.add_done_callback(self._ended)
        if self._is_stopped:
            task.cancel()
        return task

    def _ended(self, task: asyncio.Task[None]) -> None:
        del self._tasks[task]
        error = None if task.cancelled() else task.exception()
        if error is not None:
            self._driver.fail(error)


async def _free_gradually(remains: Iterator[None]) -> None:
    """Free the replaced state gradually, a little in each event-loop iteration."""
    with suppress(Exception):  # A half-applied state may be in any shape.
        for _ in remains:
            await asyncio.sleep(0)
