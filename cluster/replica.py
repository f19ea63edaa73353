"""The replica: the interface of the cluster for the layers above it.

It creates the components of one node, connects them to the Raft driver, and delegates each call to
them. It knows nothing of HTTP.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractContextManager, asynccontextmanager
from dataclasses import replace
from typing import Any, Self, TypeVar

from quorate.cluster.agreement.watchdog import Watchdog
from quorate.cluster.clock import MajorityClock
from quorate.cluster.components import open_backlog, open_driver, open_sequencer, open_upgrade
from quorate.cluster.crash_points import reach
from quorate.cluster.entries import apply_entry
from quorate.cluster.errors import ChangeRefused, NotCaughtUp, UnsupportedVersion, WireError
from quorate.cluster.host import Host, RealHost
from quorate.cluster.replication.archive_lookups import ArchiveLookups
from quorate.cluster.replication.body_reads import BodyReads
from quorate.cluster.replication.disk_quotas import DiskQuotas
from quorate.cluster.replication.event_stream import From, Subscriber, Watch, Watches
from quorate.cluster.replication.idle_heartbeats import IdleHeartbeats
from quorate.cluster.replication.log_reader import ENTRIES_MAX, RawPage, cut_out
from quorate.cluster.replication.membership_changes import MembershipChanges
from quorate.cluster.replication.priorities import Priorities
from quorate.cluster.replication.proposals import Proposal, Proposals
from quorate.cluster.replication.read_index import AppliedWaiters, ReadIndex
from quorate.cluster.replication.reading_planner import ReadingPlanner
from quorate.cluster.replication.schedule_planner import SchedulePlanner
from quorate.cluster.replication.sequencer import NOBODY, Planner
from quorate.cluster.replication.status import ClusterStatus, Usage, View, usage
from quorate.cluster.replication.upkeep import Upkeep
from quorate.cluster.results import (
    OUT_OF_SERVICE,
    PROPOSE_TIMEOUT_SECONDS,
    Answered,
    Committed,
    Consistency,
)
from quorate.cluster.settings import ReplicaSettings
from quorate.cluster.snapshots.compaction import Snapshots
from quorate.cluster.snapshots.copies import SnapshotCopy
from quorate.cluster.snapshots.file import SnapshotPoint
from quorate.cluster.snapshots.recovery import Recovered, recover
from quorate.cluster.state_machine.commands import Command
from quorate.cluster.state_machine.events import Position
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.registry import Traffic
from quorate.cluster.topics.relay import Topics
from quorate.cluster.transport.connection import PeerConnection
from quorate.cluster.transport.wire import Channel

R = TypeVar("R")
A = TypeVar("A")

CHANGE_TIMEOUT_SECONDS = 90.0  # Includes waiting until a new member has caught up.
_CHECK_SECONDS = 0.03  # The minimum interval between checks that need not run on every tick.


class Replica:
    """One node's replica of the state machine. Call it only on the event loop that started it.

    - Writes: `Proposals` sends a command to the leader, where `Sequencer` timestamps it and appends
      it to the log. `Driver` stores the log and replicates it.
    - Committed entries: every node applies them to its state machine. Then `Watches` publishes the
      events, and `Proposals` returns the replies to the callers.
    - Reads: `ReadIndex` finds the log index that a read must see, and `AppliedWaiters` waits until
      this node has applied it.
    - Members: `MembershipChanges` adds and removes members. `Snapshots` sends a snapshot to a
      member that is too far behind.
    - Bugs: `Watchdog` takes this node out of service if an entry raises or its state diverges.
    """

    def __init__(self, settings: ReplicaSettings, *, host: Host, recovered: Recovered) -> None:
        self.node_id = settings.node_id
        self.settings = settings
        self.machine = machine = recovered.machine
        self._loop = asyncio.get_running_loop()
        self._failed: asyncio.Future[BaseException] = self._loop.create_future()
        self.sync_seconds = host.sync_seconds
        self._storage = recovered.storage
        self._log_thread = host.open_log_thread()
        self._driver = driver = open_driver(settings, host, recovered, self, self._log_thread)
        self._engine = driver.engine
        self._clock = MajorityClock(driver, machine, wall_ms=host.wall_ms, uptime_ms=host.uptime_ms)
        self._snapshots = self._open_snapshots(host, recovered)
        self._watchdog = Watchdog(settings, driver, machine, self._snapshots, self._went_out)
        self._priorities = Priorities(driver, self._clock, settings.leader_priority)
        self._view = View(settings, driver, machine, self._clock, self._watchdog, self._priorities)
        self._upgrade = open_upgrade(settings, driver, machine)
        self._membership_changes = MembershipChanges(driver, machine=machine, upgrade=self._upgrade)
        self.joining = self._membership_changes.newcomer.progress
        self._read_index = ReadIndex(driver)
        self._applied_waiters = AppliedWaiters(
            lambda: self._engine.applied_index, driver.after_tick
        )
        self._watches = Watches(machine, events_max=settings.kept_events)
        self.topics = Topics(driver)
        self.idle_heartbeats = IdleHeartbeats(machine, self._view)
        self._backlog = open_backlog(settings)
        self.refuse_submissions = self._backlog.refuse_submissions
        self._sequencer = open_sequencer(
            settings,
            driver=driver,
            machine=machine,
            clock=self._clock,
            dispatch=self._dispatch_soon,
        )
        self.upkeep_failures = self._sequencer.failures
        self._upkeep = self._open_upkeep()
        self.bodies = self._snapshots.bodies
        self.reads = BodyReads(machine, self.bodies.load, lambda: self.bodies.lost, self._check_in)
        self._planners = self._open_planners()
        self.slow_write_listeners: dict[Callable[[], None], None] = {}  # See `Proposals`.
        self._proposals = self._open_proposals(host)
        self._disk_quotas = DiskQuotas(driver, machine, self._proposals, settings)
        self._leadership: tuple[int, str | None, PeerConnection | None] = (-1, None, None)
        self.leader_listeners: list[Callable[[], None]] = []  # They must not raise.
        self.on_out: Callable[[], None] = lambda: None  # Called when `is_out` becomes true.
        self._was_serving = False
        self._applied_term = 0
        self._next_checks_at = 0.0

    @classmethod
    async def start(cls, settings: ReplicaSettings, host: Host | None = None) -> Self:
        """Recover from the data directory, bind the Raft address, and connect to the members.

        Raises:
            StorageError: the data directory is damaged, is not writable, or belongs to another
                node.
            ConfigurationError: the settings contradict each other.
            OSError: the Raft address cannot be bound.
        """
        host = host or RealHost()
        recovered = await recover(settings, host)
        try:
            replica = cls(settings, host=host, recovered=recovered)
            replica._watchdog.start()
            await replica._driver.start()
        except BaseException:
            recovered.storage.close()
            raise
        return replica

    async def stop(self) -> None:
        """Transfer leadership if this node leads, stop its background work and close its files.

        Pending proposals fail with `OutcomeUnknown`.
        """
        if self._engine.is_serving and not self._failed.done():
            # If the transfer fails, the other members hold an election.
            with contextlib.suppress(ChangeRefused):
                await self._membership_changes.hand_over(None)
        await self._membership_changes.stop()
        self._proposals.stop()
        self._sequencer.stop()
        for planner in self._planners:
            planner.stop()
        # Stop the driver first, because a message could start another snapshot transfer.
        await self._driver.stop()
        await self._snapshots.stop()
        self._watches.close()
        self._log_thread.shutdown()
        self._storage.close()

    async def wait_failed(self) -> BaseException:
        """Wait for an error that must stop the process, such as a failed fsync, and return it."""
        return await asyncio.shield(self._failed)

    # The driver calls these methods (`DriverHooks`).

    def apply(self, index: int, term: int, command: bytes | None) -> None:
        if term > self._applied_term:
            self._applied_term = term
            self._proposals.term_applied(term)
        if command is None:
            return
        self._sequencer.committed(index)
        reach("replica.before_entry")
        newest = self.settings.newest_version
        try:
            entry, applied = apply_entry(self.machine, command, index, term, newest)
        except UnsupportedVersion:
            raise
        except Exception as error:  # noqa: BLE001 - After a restart, the entry would raise again.
            self._watchdog.halt(index, command, error)
            return
        self._view.entry_applied()
        self._watchdog.marks.entry_applied()
        reach("replica.before_answers")
        # Events go first, so that a worker gets its task before the client gets its reply.
        self._watches.push(applied.events)
        start = 0
        for group in entry.groups:
            stop = start + len(group.commands)
            if group.origin.startswith(self._proposals.origin):
                self._proposals.committed(group.request, applied.replies[start:stop], index, term)
            elif group.origin == NOBODY:
                self._sequencer.own_applied(group.request)
            start = stop

    def engine_moved(self) -> None:
        engine = self._engine
        leadership = (engine.term, engine.leader, self._driver.leader_connection)
        if leadership != self._leadership:
            # The last ping of a leader that is gone may be newer than the last regular check.
            self._clock.follow_leader(self._leadership[2])
            self._leadership = leadership
            self._leader_changed()
        if engine.is_serving != self._was_serving:
            self._was_serving = engine.is_serving
            for planner in self._planners:
                planner.stop()
            if self._was_serving:
                self._sequencer.begin()
                for planner in self._planners:
                    planner.begin()
                self._upkeep.begin()
                self._next_checks_at = 0.0
        if self._loop.time() >= self._next_checks_at:
            self._check_regularly()
        if self._was_serving:
            self._sequencer.plan_tick()
            for planner in self._planners:
                planner.look()

    async def propose(
        self, command: Command[R], *, timeout_seconds: float = PROPOSE_TIMEOUT_SECONDS
    ) -> Committed[R]:
        """Commit *command* through the leader, and return the state machine's reply.

        This works on any node.

        Raises:
            NotCommitted: the command was not and will not be applied; safe to repeat.
            OutcomeUnknown: the command may have been applied. A retry must use the same ids.
        """
        return await self._proposals.add(command, timeout_seconds)

    def propose_nowait(
        self, command: Command[R], *, timeout_seconds: float = PROPOSE_TIMEOUT_SECONDS
    ) -> asyncio.Future[Committed[R]]:
        """Like `propose`, but return a future, so that the caller needs no asyncio task.

        Raises:
            NotCommitted: this node is overloaded or stopping. The future reports all other errors.
        """
        return self._proposals.add(command, timeout_seconds)

    def free_state(self) -> None:
        """Free the memory of all tasks. Call it after `stop` if the process keeps running.

        The garbage collector cannot do this, because it does not see compiled tasks.
        """
        for _ in self.machine.become(StateMachine()):
            pass

    async def read(
        self,
        query: Query[A],
        *,
        consistency: Consistency = Consistency.LINEARIZABLE,
        min_index: int = 0,
        timeout_seconds: float = PROPOSE_TIMEOUT_SECONDS,
    ) -> Answered[A]:
        """Answer *query* from a state that is new enough for *consistency* and *min_index*.

        Raises:
            QuorateError: as `wait_readable` and `read_now`.
        """
        await self.wait_readable(consistency, min_index, timeout_seconds)
        return await self.read_now(query, timeout_seconds)

    async def wait_readable(
        self, consistency: Consistency, min_index: int, timeout_seconds: float
    ) -> None:
        """Wait until this node's state is new enough for *consistency* and *min_index*.

        Raises:
            NoQuorum: no leader confirmed the read in time.
            NotCaughtUp: this node did not apply *min_index* in time.
            Overloaded: the read would have to wait, and too many requests are waiting.
        """
        self._check_in()
        if min_index:
            self._engine.want_entries()
        is_linearizable = consistency is Consistency.LINEARIZABLE
        if not is_linearizable and min_index <= self._engine.applied_index:
            return
        self._proposals.check_backlog(Traffic.READ)
        with self._backlog.one_more():
            deadline = self._loop.time() + timeout_seconds
            index = min_index
            if is_linearizable:
                index = max(index, await self._read_index.index(deadline))
            await self._applied_waiters.wait(index, deadline)

    async def read_now(
        self, query: Query[A], timeout_seconds: float = PROPOSE_TIMEOUT_SECONDS
    ) -> Answered[A]:
        """Answer *query* from this node's state as it is. Raises as `BodyReads.answer`."""
        return Answered(
            await self.reads.answer(query, timeout_seconds),
            self._engine.applied_index,
            self._engine.term,
            self._view.staleness_seconds(),
        )

    async def committed_index(self, *, timeout_seconds: float) -> int:
        """Ask the leader for its commit index. This adds no entry to the log.

        Raises:
            NoQuorum: no leader answered in time.
        """
        return await self._read_index.index(self._loop.time() + timeout_seconds)

    async def wait_applied(self, index: int, *, timeout_seconds: float) -> None:
        """Wait until this node has applied the log up to *index*.

        Raises:
            NotCaughtUp: this node did not reach *index* in time.
            Overloaded: too many callers are waiting already.
        """
        await self._applied_waiters.wait(index, self._loop.time() + timeout_seconds)

    @asynccontextmanager
    async def copy(
        self, *, timeout_seconds: float = PROPOSE_TIMEOUT_SECONDS
    ) -> AsyncIterator[SnapshotCopy]:
        """Make a consistent copy of the state, including every write acknowledged so far.

        The time limit does not include writing the copy, which may take a minute.

        Raises:
            NoQuorum: no leader answered in time.
            NotCaughtUp: this node did not apply the newest entries in time.
            StorageError: the copy could not be written.
        """
        self._check_in()
        index = await self.committed_index(timeout_seconds=timeout_seconds)
        await self.wait_applied(index, timeout_seconds=timeout_seconds)
        self._check_in()
        async with self._snapshots.kept(index) as copy:
            yield copy

    async def add_member(
        self, node_id: str, raft: str, *, timeout_seconds: float = CHANGE_TIMEOUT_SECONDS
    ) -> None:
        """Add the node *node_id* at the Raft address *raft*. It votes once it has caught up.

        If it is a member already, this does nothing.

        Raises:
            ChangeRefused: another member has this id or address, the node did not catch up, or
                another change is in progress.
            NoQuorum: no leader could be reached.
            OutcomeUnknown: the node may have become a member.
        """
        await self._membership_changes.ask("add", node_id, raft, timeout_seconds=timeout_seconds)

    async def remove_member(
        self, node_id: str, *, timeout_seconds: float = CHANGE_TIMEOUT_SECONDS
    ) -> None:
        """Remove *node_id* from the members.

        Raises:
            MemberUnknown: no member has this id.
            ChangeRefused, NoQuorum, OutcomeUnknown: see `add_member`.
        """
        await self._membership_changes.ask("remove", node_id, timeout_seconds=timeout_seconds)

    async def change_leader(
        self, to: str | None = None, *, timeout_seconds: float = PROPOSE_TIMEOUT_SECONDS
    ) -> None:
        """Transfer leadership to *to*, or to the member with the most complete log.

        Raises the same errors as `remove_member`.
        """
        await self._membership_changes.ask("lead", to, timeout_seconds=timeout_seconds)

    async def upgrade(self, *, timeout_seconds: float = PROPOSE_TIMEOUT_SECONDS) -> None:
        """Irreversibly switch to the newest state machine version that this program supports.

        Raises:
            ChangeRefused: a member runs an older version or cannot be reached.
            NoQuorum: no leader could be reached.
            OutcomeUnknown: the upgrade may have happened.
        """
        await self._membership_changes.ask("upgrade", timeout_seconds=timeout_seconds)

    def continue_without(self, node_id: str) -> None:
        """Let nodes whose disks are older copies vote although *node_id* has not reported.

        Tasks that only *node_id* has are lost. This needs no leader, and reaches only the nodes
        that are connected now. If none of them waits for *node_id*, it does nothing.

        Raises:
            MemberUnknown: no member has this id.
            ChangeRefused: the member is running.
        """
        self._membership_changes.continue_without(node_id)

    def watch(self, after: Position | From = From.NOW) -> Watch:
        """Return a stream of all events after the given position, in order. Close it after use.

        Events that this node applied before the call come from the event history in the state. A
        position that was read on another node may be ahead of this node. The stream then waits
        until this node has caught up.

        Raises:
            EventsLost: events after this position are no longer kept.
        """
        self._check_in()
        return self._watches.open(after)

    def subscribed(self, subscriber: Subscriber) -> AbstractContextManager[None]:
        """Call *subscriber* with the events of each applied entry, until the context ends."""
        return self._watches.subscribed(subscriber)

    def entries(
        self,
        from_index: int | None = None,
        *,
        before_index: int | None = None,
        limit: int = ENTRIES_MAX,
        has_events: bool = False,
    ) -> RawPage:
        """Return a page of the applied entries of this node's log.

        Without *from_index*, these are the newest entries. With *before_index*, only entries before
        this index are returned. With *has_events*, the page also has the events of its entries, if
        those events are still stored.

        Raises:
            EntriesGone: the log no longer has these entries. The error gives the index of the
                oldest entry that the log still has.
        """
        page = cut_out(
            self._engine.log,
            from_index=from_index,
            before_index=before_index,
            limit=limit,
            applied_index=self._engine.applied_index,
            calendar_offset_ms=self.machine.calendar_offset_ms,
        )
        if not has_events or not page.entries:
            return page
        first, last = page.entries[0][1], page.entries[-1][1]
        return replace(page, happened=self._watches.of_entries(first, last))

    def commit_seconds(self, index: int) -> float | None:
        """Return how long it took from appending an entry until a majority had it on disk.

        Only the leader that appended the entry knows this, and only for its newest entries. In all
        other cases, return None.
        """
        return self._sequencer.commit_seconds(index)

    def status(self) -> ClusterStatus:
        """Return this node's current view of the cluster."""
        return self._view.now()

    @property
    def is_out(self) -> bool:
        """Whether this node has halted or diverged. Its `machine` must then not be read."""
        return self._engine.is_out

    @property
    def cluster_id(self) -> str:
        """The id of the cluster; empty until all members have connected to each other."""
        return self._engine.configuration.cluster_id

    @property
    def term_and_leader(self) -> tuple[int, str | None]:
        """This part of `status` is quick to get. `leader_listeners` are called when it changes."""
        return self._engine.term, self._engine.leader

    @property
    def erased_before(self) -> int:
        """This node's files have nothing of the tenants that were erased before this entry."""
        return self._snapshots.eraser.erased_before

    def usage(self) -> Usage:
        """Return how much memory and disk space this node uses."""
        return usage(
            self.machine,
            self._engine.log,
            self.bodies.packs,
            damaged_files=self._snapshots.scrubber.damage_found,
            missing_bodies=len(self._snapshots.collector.missing),
        )

    def cluster_now_ms(self) -> int:
        """This node's estimate of the current cluster time, used to compute how old a task is."""
        return self._view.cluster_now_ms()

    def skip_wall_time(self, duration_ms: int) -> None:
        """In a test's cluster of one node, follow the host's clock that was just moved forward.

        The leader would also notice that by itself, but only later, and not to the millisecond.
        """
        self._sequencer.skip(duration_ms)

    def _check_regularly(self) -> None:
        self._next_checks_at = self._loop.time() + _CHECK_SECONDS
        self._watchdog.look()
        self._snapshots.consider()
        self._view.look()
        self._priorities.look(may_transfer=self._membership_changes.newcomer.id is None)
        self.upkeep_failures.attempt("comparing the members' versions", self._upgrade.look)
        self.upkeep_failures.attempt("setting disk quotas", self._disk_quotas.look)
        if self._was_serving:
            self._upkeep.look()
        else:
            self._clock.follow_leader(self._driver.leader_connection)
            if self._watches.are_awaited:
                self._engine.want_entries()

    def peer_message(self, peer: str, channel: Channel, content: Any) -> None:
        if channel is Channel.SNAPSHOT:
            self._snapshots.message(peer, content)
            return
        if channel is Channel.TOPICS:
            self.topics.message(peer, content)
            return
        if channel is Channel.HASHES:
            self._watchdog.message(peer, content)
            return
        self._engine.note_clients(peer)
        match content:
            case ["propose" | "refuse", *_]:
                self._proposals.message(peer, content)
            case ["read" | "read_at", *_]:
                self._read_index.message(peer, content)
            case ["steer" | "steered", *_]:
                self._membership_changes.message(peer, content)
            case ["priority", *_]:
                self._priorities.message(peer, content)
            case _:
                raise WireError(f"unknown message from a replica: {content!r:.80}")

    def needs_snapshot(self, peer: str) -> None:
        # A copy of a doubtful state would count as a second opinion.
        if not self.is_out and not self._watchdog.is_disputed:
            self._snapshots.send(peer)

    def log_damaged(self) -> None:
        self._snapshots.scrubber.hurry()

    def entries_contradicted(self, first_index: int) -> None:
        self._snapshots.save_lost_entries(first_index)

    def peer_disconnected(self, peer: str) -> None:
        self._snapshots.peer_disconnected(peer)
        self._read_index.peer_disconnected(peer)
        self._sequencer.peer_disconnected(peer)
        self._membership_changes.peer_disconnected(peer)
        self._priorities.peer_disconnected(peer)
        self.topics.peer_disconnected(peer)
        self._watchdog.peer_disconnected(peer)

    def _open_snapshots(self, host: Host, recovered: Recovered) -> Snapshots:
        return Snapshots(
            settings=self.settings,
            host=host,
            recovered=recovered,
            driver=self._driver,
            log_thread=self._log_thread,
            on_installed=self._snapshot_installed,
        )

    def _open_upkeep(self) -> Upkeep:
        return Upkeep(
            self._driver,
            self.machine,
            sequencer=self._sequencer,
            clock=self._clock,
            membership_changes=self._membership_changes,
            upgrade=self._upgrade,
            key_retention_ms=round(self.settings.idempotency_seconds * 1000),
            archive=self.settings.archive,
        )

    def _open_proposals(self, host: Host) -> Proposals:
        def propose(proposal: Proposal) -> None:
            self._proposals.enqueue(proposal)

        return Proposals(
            self._driver,
            backlog=self._backlog,
            sequencer=self._sequencer,
            origin=f"{self.node_id}/{host.token()}",  # Different after each start.
            look_up=ArchiveLookups(self.reads, propose, self._snapshots.run).start,
            on_slow=self.slow_write_listeners,
        )

    def _open_planners(self) -> tuple[Planner, ...]:
        machine, sequencer = self.machine, self._sequencer
        return (
            SchedulePlanner(machine, sequencer=sequencer, clock=self._clock),
            ReadingPlanner(machine, sequencer=sequencer, reads=self.reads),
        )

    def _snapshot_installed(self, place: SnapshotPoint) -> None:
        """Fail sent proposals, whose outcome is now unknown, and let event readers catch up."""
        self._applied_term = max(self._applied_term, place.term)
        self._proposals.skipped()
        if self._watchdog.installed():
            self._watches.restart()
        elif not self.is_out:
            self._watches.jumped()

    def _went_out(self) -> None:
        self._proposals.expire(math.inf)
        self._applied_waiters.fail_all(OUT_OF_SERVICE)
        self._watches.close()
        self.on_out()

    def _check_in(self) -> None:
        if self._engine.is_out:
            raise NotCaughtUp(OUT_OF_SERVICE)

    def failed(self, error: BaseException) -> None:
        if not self._failed.done():
            self._failed.set_result(error)
        self._proposals.stop()

    def _dispatch_soon(self) -> None:
        self._proposals.dispatch_soon()

    def _leader_changed(self) -> None:
        self._sequencer.leader_changed()
        self._read_index.leader_changed()
        self._proposals.leader_changed()
        self._snapshots.leader_changed()
        self._priorities.leader_changed()
        for listener in self.leader_listeners:
            listener()
