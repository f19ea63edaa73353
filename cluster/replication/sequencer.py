"""What only the leader does: it accepts commands, timestamps and appends them, and runs timers.

Nodes send their commands to the leader in numbered batches (see `proposals.py`). A leader
accepts each batch at most once, and only in the term for which the batch was sent. It accepts none
until it is ready to serve. If too many commands are not applied yet, the leader refuses new
commands, submissions first (`admission.py`). Under old rules, the first command raises them.

The leader gives each entry two timestamps. *Cluster time* continues from the last value in the log,
so it does not advance while there is no leader. *Wall time* comes from `clock.py`. A new leader
appends no command until its wall time includes the time that has passed since the last entry.
Otherwise, the jump forward would cut short the delays and lifetimes of the first new tasks. For the
same reason, a leader checks the members' clocks again after its own clock has jumped, and sends its
measurement of wall time to the followers before the first entry that depends on it.
"""

from __future__ import annotations

import asyncio
import logging
from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Sequence
from enum import IntEnum
from typing import Any, NamedTuple, Protocol

from quorate.base.crash_points import reach
from quorate.base.errors import CommandTooLarge, Overloaded, UnsupportedVersion
from quorate.cluster import codec
from quorate.cluster.clock import MajorityClock
from quorate.cluster.raft.driver import Driver
from quorate.cluster.replication.admission import Backlog
from quorate.cluster.replication.upkeep_failures import UpkeepFailures
from quorate.cluster.state_machine.commands import Command, RaiseVersion, Tick
from quorate.cluster.state_machine.handlers import COMMANDS
from quorate.cluster.state_machine.machine import Deadline, StateMachine
from quorate.cluster.state_machine.maintenance.records import Maintenance
from quorate.cluster.state_machine.registry import Traffic
from quorate.cluster.state_machine.scheduling.commands import BeginTerm

logger = logging.getLogger(__name__)

NOBODY = ""  # The `origin` of commands that the leader generates itself, such as `Tick`.
HEARTBEATS_PER_LEASE = 3  # This lets a worker's session survive two lost heartbeats.
COMMITTED_REMEMBERED_MAX = 10_000  # How many commit latencies are kept. They take about 1 MB.
ENTRY_BYTES = 4 * 1024 * 1024  # Above this size, waiting commands are split into several entries.
# The limit for one command, and so for a batch or an entry. Together with the entries that may wait
# for the same follower, it fits into a frame.
COMMAND_BYTES_MAX = 48 * 1024 * 1024
_TIMERS = "running timers"
_CLOCK_POLL_SECONDS = 0.002  # How often a new leader checks for the other members' clock readings.
_CALENDAR = 4  # The batch number of commands that set the calendar. No `Duty` has this number.


class Duty(IntEnum):
    """A source of commands that the leader generates itself. The value is their batch number.

    Each duty has at most one command in flight, and no duty waits for another. If they took turns,
    timers that are always due would starve the others.
    """

    TIMERS = 1
    UPKEEP = 2
    SCHEDULES = 3
    MATCHES = 5
    ARCHIVE_ACTIONS = 6
    ARCHIVE_REMOVALS = 7
    ARCHIVE_DEPENDENCIES = 8
    ARCHIVE_CHILDREN = 9
    ARCHIVE_REPAIRS = 10


# These wait while the cluster is in maintenance mode. The state machine itself decides which timers
# and operations go on, and `UPKEEP` changes no task.
_HELD_DUTIES = frozenset(Duty) - {Duty.TIMERS, Duty.UPKEEP, Duty.MATCHES, Duty.ARCHIVE_ACTIONS}


class Planner(Protocol):
    """Work that a feature does on the leader, outside the log, and proposes with `decide`."""

    def begin(self) -> None:
        """This node has become the leader."""

    def poll(self) -> None:
        """Start any work that is due. The leader calls this often."""

    def stop(self) -> None:
        """Drop all work, because leadership has changed or the node stops."""


def pack_checked(command: Command[Any]) -> bytes:
    """Pack a command for the log.

    Raises:
        CommandTooLarge: it does not fit into an entry.
    """
    packed = codec.pack_command(command)
    if len(packed) > COMMAND_BYTES_MAX:
        raise CommandTooLarge(
            f"the command {command.op} has {len(packed):,} bytes in the log, "
            f"and the limit is {COMMAND_BYTES_MAX:,}"
        )
    return packed


class ForwardedBatch(NamedTuple):
    """A batch of commands that another node has forwarded to the leader."""

    peer: str
    term: int
    origin: str
    number: int
    commands: list[bytes]


class Sequencer:
    """Accepts and appends commands while this node is the leader. Idle on a follower."""

    def __init__(
        self,
        driver: Driver,
        machine: StateMachine,
        *,
        backlog: Backlog,
        clock: MajorityClock,
        lease_ms: int,
        memory_bytes_max: Callable[[], int | None],
        dispatch: Callable[[], None],
    ) -> None:
        self._driver = driver
        self._engine = driver.engine
        self._machine = machine
        self.backlog = backlog  # Commands that this leader accepted and has not applied.
        self.failures = UpkeepFailures()
        self._clock = clock
        self._lease_ms = lease_ms
        self._memory_bytes_max = memory_bytes_max
        self._dispatch = dispatch  # Makes `append_entries` run in this turn of the event loop.
        self._loop = asyncio.get_running_loop()
        # Batches that are accepted but not appended yet, each as (origin, number, commands).
        self._intake: list[tuple[str, int, list[bytes]]] = []
        # Appended entries that are not applied yet: index, number of commands, size in bytes, and
        # the time of the append.
        self._appended: deque[tuple[int, int, int, float]] = deque()
        # The newest entries that this leader committed, and how many seconds each took.
        self._committed: deque[tuple[int, float]] = deque(maxlen=COMMITTED_REMEMBERED_MAX)
        self._held: list[ForwardedBatch] = []  # Deferred until this leader is ready.
        # For each sending process, the number of the last batch accepted in `_taken_term`.
        self._taken: dict[str, int] = {}
        self._taken_term = 0
        # Before it restarted, this node may have accepted batches in any term up to this one.
        self._started_term = driver.engine.term
        self._begun_term = 0  # The last term in which this node began to serve as the leader.
        self._clock_base_ms = 0  # The cluster time at that moment.
        self._clock_start = 0.0  # The event-loop time at that moment.
        self._is_clock_behind = False  # Whether wall time may still need to jump forward.
        self._is_polling_clock = False
        self._timer: asyncio.TimerHandle | None = None
        self._planned: Deadline | None = None  # The deadline that the timer is set to.
        # The applied index when the timer was set; -1 makes `plan_tick` set the timer again.
        self._planned_index = -1
        self._busy: set[int] = set()  # The duties whose last command is not applied yet.
        self._raise: RaiseVersion | None = None  # Must precede all other commands of this term.

    def begin(self, first: RaiseVersion | None) -> None:
        """Start serving as the leader: resume cluster time, and extend every worker's session.

        The command *first* comes before that, and even before a change of the calendar.

        This is also called after a failed leadership transfer. The term is then unchanged, so the
        commands that were already accepted are kept.
        """
        if self._begun_term == self._engine.term:
            self._retake_held()
            self._dispatch()
            return
        self._begun_term = self._engine.term
        self._clock.begin()
        self._is_clock_behind = True
        self._clock_base_ms = self._machine.cluster_time_ms
        self._clock_start = self._loop.time()
        self._planned_index = -1
        self._busy.clear()
        reach("sequencer.begins")
        begin = BeginTerm(
            self._engine.node_id,
            lease_ms=self._lease_ms,
            heartbeat_ms=self._lease_ms // HEARTBEATS_PER_LEASE,
            memory_bytes_max=self._memory_bytes_max(),
        )
        self._forget()
        self._raise = first
        self.add(NOBODY, 0, [codec.pack_command(begin)])  # No `Duty` has the number 0.
        self._retake_held()
        self._dispatch()
        logger.info("%s leads term %d", self._engine.node_id, self._engine.term)

    def leader_changed(self) -> None:
        """After losing leadership, refuse deferred batches and drop commands not yet appended."""
        if not self._engine.is_leader:
            self._forget()
        self._retake_held()

    def peer_disconnected(self, peer: str) -> None:
        """Drop the deferred batches from *peer*. The peer resends them when it reconnects."""
        self._held = [batch for batch in self._held if batch.peer != peer]

    def stop(self) -> None:
        """Cancel the timer."""
        if self._timer is not None:
            self._timer.cancel()

    def add(self, origin: str, number: int, commands: list[bytes]) -> None:
        """Accept a batch of commands. The caller has checked the backlog and their size."""
        size = sum(map(len, commands))
        assert size <= COMMAND_BYTES_MAX, f"a batch of {size} bytes must not reach the log"
        self.backlog.add(len(commands), size)
        self._intake.append((origin, number, commands))

    def take(self, batch: ForwardedBatch) -> None:
        """Accept, defer or refuse a batch of commands from another node.

        If this node may already have accepted the same batch, it sends no refusal. The sender then
        learns from the log whether the batch was committed.

        Raises:
            WireError: the batch contains an invalid command. Such a command must not reach the log,
                because every node that applied it would stop.
        """
        try:
            commands = codec.unpack_commands(batch.commands)
        except UnsupportedVersion as error:
            logger.warning("refused commands from %s: %s", batch.peer, error)
            self._refuse(batch)
            return
        engine = self._engine
        if not engine.is_leader or engine.term != batch.term:
            if self._is_certainly_not_taken(batch):
                self._refuse(batch)
        elif self._was_taken(batch):
            return  # Ignore a duplicate that was resent over a new connection.
        elif not engine.is_serving:
            self._held.append(batch)
        elif self._is_overloaded(commands) or sum(map(len, batch.commands)) > COMMAND_BYTES_MAX:
            self._refuse(batch, is_overloaded=True)
        else:
            if self._taken_term != batch.term:
                self._taken_term, self._taken = batch.term, {}
            self._taken[batch.origin] = batch.number
            self.add(batch.origin, batch.number, batch.commands)
            self._dispatch()

    def append_entries(self) -> None:
        """Append the accepted commands to the log, stamped with cluster time and wall time."""
        self._is_clock_behind |= self._clock.detect_jump() or self._clock.is_unmeasured()
        if self._is_clock_behind and not self._catch_up_clock():
            return
        if self._raise is not None:
            self.add(NOBODY, 0, [codec.pack_command(self._raise)])
            self._intake.insert(0, self._intake.pop())
            self._raise = None
        while self._intake:
            size = commands = count = 0
            for _, _, packed in self._intake:
                group_size = sum(map(len, packed))
                if count and size + group_size > ENTRY_BYTES:
                    break
                size += group_size
                commands += len(packed)
                count += 1
            groups, self._intake = self._intake[:count], self._intake[count:]
            reach("sequencer.before_append")
            index, _ = self._engine.append(codec.pack_entry(*self._stamp(), groups))
            self._appended.append((index, commands, size, self._loop.time()))

    def committed(self, index: int) -> None:
        """Record that the entry at *index* is committed, and how long that took."""
        while self._appended and self._appended[0][0] <= index:
            at, commands, size, appended_at = self._appended.popleft()
            self.backlog.remove(commands, size)
            if at == index:
                self._committed.append((index, self._loop.time() - appended_at))

    def commit_seconds(self, index: int) -> float | None:
        """How long an entry took to commit; None for an old entry or one from another leader."""
        at = bisect_left(self._committed, (index,))
        if at == len(self._committed) or self._committed[at][0] != index:
            return None
        return self._committed[at][1]

    def plan_tick(self) -> None:
        """Set the timer to the state machine's next deadline, in either cluster or wall time."""
        if not self.is_busy(Duty.TIMERS) and self._planned_index != self._machine.applied_index:
            self.failures.attempt(_TIMERS, self._plan_tick)

    def _plan_tick(self) -> None:
        deadline = self._machine.next_deadline()
        self._planned_index = self._machine.applied_index
        if deadline == self._planned and self._timer is not None:
            return
        self.stop()
        self._timer, self._planned = None, deadline
        cluster_ms, wall_ms = self._stamp()
        waits = [
            due - now
            for due, now in ((deadline.cluster_ms, cluster_ms), (deadline.wall_ms, wall_ms))
            if due is not None
        ]
        if waits:
            self._timer = self._loop.call_later(max(0, min(waits)) / 1000, self._tick)

    def follow_clock(self) -> None:
        """Adjust the date to the members' clocks. After a jump, `plan_tick` resets the timer."""
        self._is_clock_behind |= self._clock.detect_jump()
        has_jumped, command = self._clock.follow()
        if has_jumped:
            self._planned, self._planned_index = None, -1
        if command is not None:
            self._set_calendar(codec.pack_command(command))

    def skip(self, duration_ms: int) -> None:
        """Move wall time forward. `plan_tick` then resets the timer."""
        self._clock.stopwatch.advance(duration_ms)
        self._planned, self._planned_index = None, -1

    def decide(self, duty: Duty, command: Command[Any]) -> bool:
        """Propose a command for *duty*, unless it `is_busy`.

        Returns whether it was proposed. Call it within `failures.attempt`.

        Raises:
            CommandTooLarge: it does not fit into an entry.
        """
        if not self._engine.is_serving or self.is_busy(duty):
            return False
        self.add(NOBODY, int(duty), [pack_checked(command)])
        self._busy.add(duty)
        self._dispatch()
        return True

    def is_busy(self, duty: Duty) -> bool:
        """Whether *duty* waits for its last command, for maintenance to end, or for newer rules."""
        is_held = self._machine.state.of(Maintenance).mode is not None and duty in _HELD_DUTIES
        return is_held or duty in self._busy or self._machine.has_old_rules

    def duty_applied(self, number: int) -> None:
        """Record that the leader's own command with this batch number was applied."""
        self._busy.discard(number)

    def _set_calendar(self, command: bytes) -> None:
        """Put *command* before all waiting commands, so that they are applied with the new date."""
        # If the first batch already sets the calendar, append to its commands, to keep their order.
        if self._intake and self._intake[0][:2] == (NOBODY, _CALENDAR):
            self._intake[0][2].append(command)
        else:
            self._intake.insert(0, (NOBODY, _CALENDAR, [command]))
        self.backlog.add(1, len(command))
        self._dispatch()

    def _catch_up_clock(self) -> bool:
        """Return whether wall time has caught up. If it has not, try to append again soon."""
        self.follow_clock()
        self._is_clock_behind = self._clock.may_be_behind()
        if self._is_clock_behind and not self._is_polling_clock:
            self._is_polling_clock = True
            self._loop.call_later(_CLOCK_POLL_SECONDS, self._poll_clock)
        return not self._is_clock_behind

    def _poll_clock(self) -> None:
        self._is_polling_clock = False
        self._dispatch()

    def _tick(self) -> None:
        self._timer, self._planned_index = None, -1
        reach("sequencer.before_tick_proposed")
        self.failures.attempt(_TIMERS, lambda: self.decide(Duty.TIMERS, Tick()))

    def _forget(self) -> None:
        """Drop accepted commands that are not appended, and reset the backlog."""
        self._raise = None
        self._intake.clear()
        self._appended.clear()
        self.backlog.clear()

    def _refuse(self, batch: ForwardedBatch, *, is_overloaded: bool = False) -> None:
        self._driver.tell(batch.peer, ["refuse", batch.origin, batch.number, is_overloaded])

    def _is_overloaded(self, commands: Sequence[Command[Any]]) -> bool:
        is_submission = any(
            COMMANDS[type(command)].traffic is Traffic.SUBMISSION for command in commands
        )
        try:
            self.backlog.check(Traffic.SUBMISSION if is_submission else Traffic.UPKEEP)
        except Overloaded:
            return True
        return False

    def _was_taken(self, batch: ForwardedBatch) -> bool:
        newest = self._taken.get(batch.origin, 0)
        return batch.term == self._taken_term and batch.number <= newest

    def _is_certainly_not_taken(self, batch: ForwardedBatch) -> bool:
        """Whether this node can be sure that it never accepted this batch.

        This node remembers accepted batches only for the last term in which it was the leader, and
        forgets them when it restarts.
        """
        if batch.term == self._taken_term:
            return not self._was_taken(batch)
        return batch.term > max(self._started_term, self._taken_term)

    def _retake_held(self) -> None:
        held, self._held = self._held, []
        for batch in held:
            self.take(batch)

    def _stamp(self) -> tuple[int, int]:
        """The cluster time and the wall time of a new entry."""
        elapsed_ms = round((self._loop.time() - self._clock_start) * 1000)
        return self._clock_base_ms + elapsed_ms, self._clock.now_ms()
