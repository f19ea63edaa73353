"""The replica: the interface of the cluster for the layers above it.

It delegates each call to one of its `Components`, and knows nothing of HTTP.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from typing import Self, TypeVar

from quorate.base.errors import ChangeRefused, ConfigurationError
from quorate.base.timeouts import PROPOSE_TIMEOUT_SECONDS
from quorate.base.values.events import Position
from quorate.cluster.hooks import Hooks
from quorate.cluster.host import Host, RealHost
from quorate.cluster.raft.membership import Configuration
from quorate.cluster.replication.event_stream import From, Watch
from quorate.cluster.replication.idle_heartbeats import IdleHeartbeats
from quorate.cluster.replication.log_reader import ENTRIES_MAX, RawPage, raw_page
from quorate.cluster.replication.status import Usage, usage
from quorate.cluster.results import Committed, Consistency, QueryResult
from quorate.cluster.settings import ReplicaSettings
from quorate.cluster.snapshots.copies import SnapshotCopy
from quorate.cluster.snapshots.recovery import Recovered, recover
from quorate.cluster.state_machine.commands import Command
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.registry import Traffic

R = TypeVar("R")
A = TypeVar("A")

CHANGE_TIMEOUT_SECONDS = 90.0  # Includes waiting until a new member has caught up.


class Replica:
    """One node's replica of the state machine. Call it only on the event loop that started it."""

    _hooks_type = Hooks  # The simulation extends them.

    def __init__(self, settings: ReplicaSettings, *, host: Host, recovered: Recovered) -> None:
        self._hooks = hooks = self._hooks_type(settings, host, recovered)
        self._parts = parts = hooks.parts
        self._engine = parts.engine
        self._snapshots = parts.snapshots
        self._loop = asyncio.get_running_loop()
        self.node_id = settings.node_id
        self.settings = settings
        self.machine = parts.machine
        self.sync_seconds = host.sync_seconds
        self.status = parts.view.now
        self.cluster_now_ms = parts.view.cluster_now_ms
        self.commit_seconds = parts.sequencer.commit_seconds
        self.subscribed = parts.watches.subscribed
        self.joining = parts.membership_changes.newcomer.progress
        self.topics = parts.topics
        self.idle_heartbeats = IdleHeartbeats(parts.machine, parts.view)
        self.refuse_submissions = parts.backlog.refuse_submissions
        self.upkeep_failures = parts.sequencer.failures
        self.bodies = parts.snapshots.bodies
        self.reads = parts.reads
        self.slow_write_listeners = parts.slow_write_listeners
        self.leader_listeners = hooks.leader_listeners
        self.out_listeners = hooks.out_listeners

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
            _refuse_single(settings, replica._engine.configuration)
            replica._parts.watchdog.start()
            await replica._parts.driver.start()
        except BaseException:
            recovered.storage.close()
            raise
        return replica

    async def stop(self) -> None:
        """Transfer leadership if this node leads, stop its background work and close its files.

        Pending proposals fail with `OutcomeUnknown`.
        """
        if self._engine.is_serving and not self._hooks.failure.done():
            # If the transfer fails, the other members hold an election.
            with contextlib.suppress(ChangeRefused):
                await self._parts.membership_changes.hand_over(None)
        await self._parts.stop()

    async def wait_failed(self) -> BaseException:
        """Wait for an error that must stop the process, such as a failed fsync, and return it."""
        return await asyncio.shield(self._hooks.failure)

    async def propose(
        self, command: Command[R], *, timeout_seconds: float = PROPOSE_TIMEOUT_SECONDS
    ) -> Committed[R]:
        """Commit *command* through the leader, and return the state machine's reply.

        This works on any node.

        Raises:
            NotCommitted: the command was not and will not be applied; safe to repeat.
            OutcomeUnknown: the command may have been applied. A retry must use the same ids.
        """
        return await self._parts.proposals.add(command, timeout_seconds)

    def propose_nowait(
        self,
        command: Command[R],
        *,
        timeout_seconds: float = PROPOSE_TIMEOUT_SECONDS,
        may_linger: bool = False,
    ) -> asyncio.Future[Committed[R]]:
        """Like `propose`, but return a future, so that the caller needs no asyncio task.

        If it *may_linger*, a busy node holds the command until its next one, or until `hurry`.

        Raises:
            NotCommitted: this node is overloaded or stopping. The future reports all other errors.
        """
        return self._parts.proposals.add(command, timeout_seconds, may_linger=may_linger)

    def hurry(self) -> None:
        """Send delayed commands and fetch new entries at once, because a client awaits a task."""
        self._parts.proposals.lingering.hurry()
        self._engine.want_entries()

    @property
    def may_be_watched_elsewhere(self) -> bool:
        """Whether a client may wait for events on another node. Always true on a follower."""
        return not self._engine.is_leader or self._engine.has_watched_followers()

    def free_state(self) -> None:
        """Free the memory of all tasks. Call it after `stop` if the process keeps running.

        The garbage collector cannot do this, because it does not see compiled tasks.
        """
        for _ in self.machine.become(StateMachine()):  # A generator that frees in steps.
            pass

    async def read(
        self,
        query: Query[A],
        *,
        consistency: Consistency = Consistency.LINEARIZABLE,
        min_index: int = 0,
        timeout_seconds: float = PROPOSE_TIMEOUT_SECONDS,
    ) -> QueryResult[A]:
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
            NotCaughtUp: this node did not apply *min_index*, or leave old rules, in time.
            Overloaded: the read would have to wait, and too many requests are waiting.
        """
        self._parts.check_in_service()
        if min_index:
            self._engine.want_entries()
        is_linearizable = consistency is Consistency.LINEARIZABLE
        is_applied = not is_linearizable and min_index <= self._engine.applied_index
        # An empty state gives the same answers under all rules.
        if is_applied and not (self.machine.has_old_rules and self.machine.applied_index):
            return
        self._parts.proposals.check_backlog(Traffic.READ)
        with self._parts.backlog.one_more():
            deadline = self._loop.time() + timeout_seconds
            index = min_index
            if is_linearizable:
                index = max(index, await self._parts.read_index.index(deadline))
            await self._parts.applied_waiters.wait(index, deadline)
            if self.machine.has_old_rules:
                await self._parts.old_rules.wait_until_raised(deadline)

    async def read_now(
        self, query: Query[A], timeout_seconds: float = PROPOSE_TIMEOUT_SECONDS
    ) -> QueryResult[A]:
        """Answer *query* from this node's state as it is. Raises as `BodyReads.answer`."""
        return QueryResult(
            await self.reads.answer(query, timeout_seconds),
            self._engine.applied_index,
            self._engine.term,
            self._parts.view.staleness_seconds(),
        )

    async def committed_index(self, *, timeout_seconds: float) -> int:
        """Ask the leader for its commit index. This adds no entry to the log.

        Raises:
            NoQuorum: no leader answered in time.
        """
        return await self._parts.read_index.index(self._loop.time() + timeout_seconds)

    async def wait_applied(self, index: int, *, timeout_seconds: float) -> None:
        """Wait until this node has applied the log up to *index*.

        Raises:
            NotCaughtUp: this node did not reach *index* in time.
            Overloaded: too many callers are waiting already.
        """
        await self._parts.applied_waiters.wait(index, self._loop.time() + timeout_seconds)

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
        self._parts.check_in_service()
        index = await self.committed_index(timeout_seconds=timeout_seconds)
        await self.wait_applied(index, timeout_seconds=timeout_seconds)
        self._parts.check_in_service()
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
        await self._parts.membership_changes.ask(
            "add", node_id, raft, timeout_seconds=timeout_seconds
        )

    async def remove_member(
        self, node_id: str, *, timeout_seconds: float = CHANGE_TIMEOUT_SECONDS
    ) -> None:
        """Remove *node_id* from the members.

        Raises:
            MemberUnknown: no member has this id.
            ChangeRefused, NoQuorum, OutcomeUnknown: see `add_member`.
        """
        await self._parts.membership_changes.ask("remove", node_id, timeout_seconds=timeout_seconds)

    async def change_leader(
        self, to: str | None = None, *, timeout_seconds: float = PROPOSE_TIMEOUT_SECONDS
    ) -> None:
        """Transfer leadership to *to*, or to the member with the most complete log.

        Raises the same errors as `remove_member`.
        """
        await self._parts.membership_changes.ask("lead", to, timeout_seconds=timeout_seconds)

    async def upgrade(self, *, timeout_seconds: float = PROPOSE_TIMEOUT_SECONDS) -> None:
        """Irreversibly switch to the newest state machine version that this program supports.

        Raises:
            ChangeRefused: a member runs an older version or cannot be reached.
            NoQuorum: no leader could be reached.
            OutcomeUnknown: the upgrade may have happened.
        """
        await self._parts.membership_changes.ask("upgrade", timeout_seconds=timeout_seconds)

    def continue_without(self, node_id: str) -> None:
        """Let nodes whose disks are older copies vote although *node_id* has not reported.

        Tasks that only *node_id* has are lost. This needs no leader, and reaches only the nodes
        that are connected now. If none of them waits for *node_id*, it does nothing.

        Raises:
            MemberUnknown: no member has this id.
            ChangeRefused: the member is running.
        """
        self._parts.membership_changes.continue_without(node_id)

    def watch(self, after: Position | From = From.NOW) -> Watch:
        """Return a stream of all events after the given position, in order. Close it after use.

        Events that this node applied before the call come from the event history in the state. A
        position that was read on another node may be ahead of this node. The stream then waits
        until this node has caught up.

        Raises:
            EventsLost: events after this position are no longer kept.
        """
        self._parts.check_in_service()
        return self._parts.watches.open(after)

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
        page = raw_page(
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
        return replace(page, event_range=self._parts.watches.of_entries(first, last))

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
        """The term and the leader, faster than `status`. A change calls `leader_listeners`."""
        return self._engine.term, self._engine.leader

    @property
    def erased_before(self) -> int:
        """A log index. This node's files hold no data of tenants that were erased before it."""
        return self._snapshots.eraser.erased_before

    @property
    def received_bytes(self) -> int | None:
        """How much of the leader's snapshot has arrived; None if this node is receiving none."""
        return self._snapshots.received_bytes

    def usage(self) -> Usage:
        """Return how much memory and disk space this node uses."""
        return usage(
            self.machine,
            self._engine.log,
            self.bodies.packs,
            damaged_files=self._snapshots.scrubber.damage_found,
            missing_bodies=len(self._snapshots.collector.missing),
        )

    def date_us(self) -> int:
        """The calendar time on any node. It is never before that of the last applied entry."""
        machine, stopwatch = self.machine, self._parts.clock.stopwatch
        wall_us = machine.wall_time_ms * 1_000
        if stopwatch.is_complete:
            loop_us = round(asyncio.get_running_loop().time() * 1e6)
            wall_us = max(wall_us, stopwatch.wall_us_at(loop_us))
        else:
            wall_us += (self.cluster_now_ms() - machine.cluster_time_ms) * 1_000
        return wall_us + machine.calendar_offset_ms * 1_000

    def skip_wall_time(self, duration_ms: int) -> None:
        """For tests with one node: advance wall time after the host's clock was moved forward.

        The leader would also notice the jump by itself, but later, and not to the millisecond.
        """
        self._parts.sequencer.skip(duration_ms)
        self._parts.driver.guarded(self._hooks.plan)


def _refuse_single(settings: ReplicaSettings, configuration: Configuration) -> None:
    others = [member.id for member in configuration.members if member.id != settings.node_id]
    if settings.is_single and others:
        raise ConfigurationError(
            f"{settings.data} belongs to a cluster with {', '.join(others)}, so it is no single"
            " node: give it --id and --cluster"
        )
