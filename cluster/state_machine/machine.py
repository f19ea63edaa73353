"""The replicated state machine: the same log gives the same state on every node, byte for byte.

It reads no clock and does no I/O. Its caller does the following for every log entry, in order:

    entry = codec.unpack_entry(raw)
    commands = [command for group in entry.groups for command in group.commands]
    applied = machine.apply_entry(
        commands,
        index=index,
        term=term,
        cluster_time_ms=entry.cluster_time_ms,
        wall_time_ms=entry.wall_time_ms,
    )
    machine.seal(raw, codec.pack_outcome(machine, applied))

The caller also proposes a `Tick` when `next_deadline` is reached. A command is validated before it
changes the state. An invalid command gets a `Refused` reply. If a command raises an exception, that
is a bug.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from hashlib import blake2b
from types import MappingProxyType
from typing import Any, NamedTuple, TypeVar

from quorate.base.values.events import Event
from quorate.base.values.payloads import Stored
from quorate.base.values.rule_versions import (
    ERASING_FROM,
    OLDEST_SERVED_VERSION,
    ONE_ORDER_FROM,
    TERMS_FROM,
)
from quorate.cluster.state_machine import calendar, event_dates, timers
from quorate.cluster.state_machine.all_parts import PARTS
from quorate.cluster.state_machine.bodies import Bodies
from quorate.cluster.state_machine.commands import Command, NotLookedUp, RaiseVersion, innermost
from quorate.cluster.state_machine.flow_control import usage
from quorate.cluster.state_machine.handlers import COMMANDS, QUERIES
from quorate.cluster.state_machine.maintenance.mode import EndMaintenance
from quorate.cluster.state_machine.maintenance.records import Maintenance
from quorate.cluster.state_machine.memory.freeing import free_gradually
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.records.sizes import UNBOUNDED_BYTES
from quorate.cluster.state_machine.records.tasks import EntryStamp
from quorate.cluster.state_machine.scheduling import scheduler
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.statistics import sampling
from quorate.cluster.state_machine.statistics.records import Statistics
from quorate.cluster.state_machine.workflows.records import Workflows
from quorate.cluster.state_machine.workflows.steps import step_output

A = TypeVar("A")

NOTHING_LOADED: Mapping[Stored, bytes] = MappingProxyType({})
HASH_BYTES = 16
TERMS_MAX = 256  # For how many terms `State.term_starts` is kept.


class Applied(NamedTuple):
    """The result of an entry: one reply per command, in order, and all events."""

    replies: tuple[Any, ...]
    events: tuple[Event, ...]


class Deadline(NamedTuple):
    """When the next `Tick` is needed, in cluster time and in wall time.

    A time in the past means that some actions are already due but have not been processed.
    """

    cluster_ms: int | None
    wall_ms: int | None


class StateMachine:
    """The task queue and the worker registry."""

    def __init__(
        self, *, lease_ms: int = 15_000, heartbeat_ms: int = 5_000, bodies: Bodies | None = None
    ) -> None:
        """Start empty.

        *lease_ms* and *heartbeat_ms* apply until a `BeginTerm` command replaces them, so all nodes
        must pass the same values.
        """
        self.state = State(
            PARTS,
            Bodies() if bodies is None else bodies,
            lease_ms=lease_ms,
            heartbeat_ms=heartbeat_ms,
        )
        self.state_hash = bytes(HASH_BYTES)
        self.running: Command[Any] | None = None  # The command that is being applied.

    @property
    def applied_index(self) -> int:
        """The log index of the newest applied entry; 0 before the first."""
        return self.state.now.index

    @property
    def applied_term(self) -> int:
        """The term of the newest applied entry."""
        return self.state.now.term

    @property
    def version(self) -> int:
        """The state machine version currently in use."""
        return self.state.machine_version

    @property
    def has_old_rules(self) -> bool:
        """Whether the rules are only fit for replaying a log. Those of an empty state are, too."""
        return self.state.machine_version < OLDEST_SERVED_VERSION

    @property
    def heartbeat_ms(self) -> int:
        """How often a worker must send a heartbeat."""
        return self.state.heartbeat_ms

    @property
    def bytes_used(self) -> int:
        """The estimated memory of the state, the same on every node."""
        return self.state.bytes_used

    @property
    def bytes_unended(self) -> int:
        """`bytes_used`, excluding the memory of ended tasks."""
        return self.state.bytes_used - self.state.bytes_ended

    @property
    def memory_bytes_max(self) -> int | None:
        """The limit of `bytes_used`; None until a leader sets it."""
        bound = self.state.memory_bytes_max
        return None if bound == UNBOUNDED_BYTES else bound

    @property
    def newest_body(self) -> int:
        """The number of the newest stored body; 0 before the first."""
        return self.state.newest_body

    @property
    def worker_nodes(self) -> Mapping[str, bool]:
        """The nodes that active workers are connected to, and whether each is suspended."""
        return {node.id: node.is_suspended for node in self.state.groups.nodes.values()}

    @property
    def cluster_time_ms(self) -> int:
        """The newest cluster time seen."""
        return self.state.now.cluster_ms

    @property
    def wall_time_ms(self) -> int:
        """The newest wall time seen."""
        return self.state.now.wall_ms

    @property
    def has_suspects(self) -> bool:
        """Whether tasks are waiting that may have crashed a worker."""
        return bool(self.state.ready.suspects)

    @property
    def calendar_offset_ms(self) -> int:
        """Calendar time minus wall time."""
        return self.state.calendar_offset_ms

    @property
    def set_backs(self) -> list[calendar.SetBack]:
        """From where the clocks were set back, unless they have returned there."""
        return calendar.set_backs(self.state)

    def apply_entry(
        self,
        commands: Sequence[Command[Any]],
        *,
        index: int,
        term: int,
        cluster_time_ms: int,
        wall_time_ms: int,
    ) -> Applied:
        """Apply the commands of a log entry, then run the actions that are due at its timestamps.

        Cluster time and wall time never go backward. If the entry has an earlier timestamp than the
        previous entry, the previous timestamp is used.
        """
        state, self.running = self.state, None
        before = state.now
        state.now = EntryStamp(
            index, term, max(before.cluster_ms, cluster_time_ms), max(before.wall_ms, wall_time_ms)
        )
        if term != before.term and state.machine_version >= TERMS_FROM:
            # The entry before a term's first command is of that term too: see Raft, §8.
            state.term_starts = (*state.term_starts[1 - TERMS_MAX :], (term, index - 1))
        if state.now.wall_ms >= state.of(Statistics).due_ms:
            sampling.advance(state)
        state.flow.now_ms = state.now.cluster_ms
        state.ready.version = state.machine_version
        state.events = []
        state.units_left = timers.UNITS_MAX
        replies = self._apply_commands(commands)
        self.running, state.last_task = None, ""
        event_dates.note_lead(state)
        timers.run_timers(state)
        if state.groups.reporting:
            scheduler.prefetch(state)
        if state.of(Workflows).replaced:
            step_output.remove_replaced_copies(state)
        state.ring.extend(state.events, erases=state.machine_version >= ERASING_FROM)
        return Applied(tuple(replies), tuple(state.events))

    def leave_old_rules(self) -> None:
        """Raise old rules outside a cluster, as in a backup. In a cluster, only an entry may.

        No timer runs, so an operation that a restore is about to hold gets no further.
        """
        if not self.has_old_rules:
            return
        state, now = self.state, self.state.now
        state.now = EntryStamp(now.index + 1, now.term, now.cluster_ms, now.wall_ms)
        state.events = []
        state.units_left = timers.UNITS_MAX
        self._apply_commands([RaiseVersion(OLDEST_SERVED_VERSION)])
        self.running = None
        state.ring.extend(state.events, erases=True)

    def _apply_commands(self, commands: Sequence[Command[Any]]) -> list[Any]:
        """Apply each command, and lease the tasks that can start after it."""
        state, replies = self.state, []
        if state.flow.timers.first is not None and state.machine_version >= ONE_ORDER_FROM:
            usage.open_due(state)
        # These collections are changed in place, so the loop sees what each command adds to them.
        fresh, opening, yielded = state.groups.fresh, state.flow.opening, state.groups.yielded
        for command in commands:
            self.running, state.last_task = command, ""
            was_held = state.of(Maintenance).mode is not None
            try:
                replies.append(COMMANDS[type(command)].handler(state, command))
            except NotLookedUp as error:
                state.actor = None  # The exception has skipped the wrapping command's own reset.
                replies.append(error.with_traceback(None))  # The reply must keep no frames alive.
            has_work = fresh or opening or (yielded and state.machine_version >= ONE_ORDER_FROM)
            # When maintenance mode ends, lease nothing yet. The timers must go first, so that the
            # children of a cancelled workflow do not start.
            if has_work and not (was_held and isinstance(innermost(command), EndMaintenance)):
                scheduler.match(state)
        return replies

    def answer(self, query: Query[A], loaded: Mapping[Stored, bytes] = NOTHING_LOADED) -> A:
        """Answer *query* from the current state, without changing it.

        Raises:
            BodiesMissing: the query needs bodies that are neither in *loaded* nor in memory.
        """
        result: A = self.state.answer(QUERIES[type(query)].handler, query, loaded)
        return result

    def next_deadline(self) -> Deadline:
        """When the next action is due."""
        return Deadline(timers.next_cluster_ms(self.state), timers.next_wall_ms(self.state))

    def become(self, other: StateMachine) -> Iterator[None]:
        """Take over the state, bodies and hash of *other*, which must not be used any more.

        Returns:
            An iterator that frees the previous state, a few milliseconds' work per step.
        """
        before = self.state
        self.state = other.state
        self.state_hash = other.state_hash
        return free_gradually(before)

    def seal(self, raw: bytes, outcome: bytes) -> None:
        """Add an entry and its packed outcome to the running `state_hash`."""
        running = blake2b(self.state_hash, digest_size=HASH_BYTES)
        # The length prefix makes the boundary between *raw* and *outcome* unambiguous.
        running.update(len(raw).to_bytes(8))
        running.update(raw)
        running.update(outcome)
        self.state_hash = running.digest()
