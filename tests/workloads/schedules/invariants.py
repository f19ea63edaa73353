"""Checks that a schedule handles each of its due times once, and that no task runs early.

The checker follows each schedule through the events of the log, and computes the due times itself.
From the state machine it reads only the clocks, each task's due time, and whether a queue is full.
"""

from __future__ import annotations

from collections import Counter, defaultdict, deque
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

from quorate.base.values.events import Event
from quorate.chaos.simulation.invariants.entries import Finding, Replies
from quorate.cluster.state_machine.archive.records import Archive
from quorate.cluster.state_machine.calendar import set_backs
from quorate.cluster.state_machine.commands import Command, SetCalendar
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.maintenance.mode import EndMaintenance
from quorate.cluster.state_machine.maintenance.records import Maintenance
from quorate.cluster.state_machine.model import FINAL, TaskStatus
from quorate.cluster.state_machine.read_only.searches.queries import GetTask
from quorate.cluster.state_machine.schedules.commands import (
    PutSchedule,
    RunSchedule,
    ScheduleChanged,
)
from quorate.cluster.state_machine.schedules.due_occurrences import FULL_PAUSE_MS, OVERLAPPED
from quorate.cluster.state_machine.schedules.records import (
    SET_BACK_MS,
    CatchUp,
    Definition,
    Overlap,
)
from quorate.cluster.state_machine.scheduling.commands import BeginTerm
from quorate.cluster.state_machine.tasks.commands import SubmittedTask
from quorate.cluster.state_machine.type_options.records import OptionsByType
from tests.workloads.overruns import Overruns

RUNS_WAIT = "with `catch_up` all, runs wait for an earlier task"
ON_TIME_MS = 10_000  # A scheduled task counts as on time if it is at most this late.
SLACK_MS = 5_000  # While there is a leader, a schedule may fall behind by at most this much.
# A schedule may miss this much more time than has passed, because a backlog may have had another
# interval. The clocks are set back by twice as much or more.
MISSED_SLACK_MS = 1_800_000


@dataclass(slots=True)
class _Followed:
    """The state of one schedule, reconstructed from its events."""

    definition: Definition
    start_ms: int  # Only due times later than this are counted.
    active_ms: int  # The cluster time of its newest event, or of its last reason to be idle.
    done: int = 0  # How many due times produced a task, or were counted as missed or skipped.
    is_in_order: bool = True  # Whether the due times must be handled in chronological order.
    is_paused: bool = False
    paused_ms: int = 0  # The date at which its last pause began.
    barred: range = range(0)  # The dates of its last pause, unless its runs may be made up.
    newest: int = 0  # The number of the latest due time that produced a task.
    # Whether missed due times may wait for each other, while later ones are already skipped.
    had_backlog: bool = False
    # Whether new due times may have run before that backlog, because overlaps were allowed later.
    is_overtaken: bool = False
    numbers: set[int] = field(default_factory=set)  # Of the due times that produced a task.

    @property
    def every_ms(self) -> int:
        every_ms = self.definition.timing.every_ms
        assert every_ms is not None, "simulated schedules have intervals"
        return every_ms

    def number_of(self, moment_ms: int) -> int:
        """The sequence number of a due time. The first due time after `start_ms` has number 1."""
        return moment_ms // self.every_ms - self.start_ms // self.every_ms


class _MissableTime:
    """The most time that a schedule can have missed: wall time, and the calendar's jumps forward.

    A jump that undoes jumps back counts only as far as it goes beyond them, unless it is small.
    """

    def __init__(self, machine: StateMachine) -> None:
        self.total_ms = 0
        self._machine = machine
        self._wall_ms = machine.wall_time_ms
        self._offset_ms = machine.calendar_offset_ms
        self._origin_ms = self._offset_ms  # The offset before the latest jumps back.

    def advance(self) -> None:
        """Count the newest entry."""
        wall_ms, offset_ms = self._machine.wall_time_ms, self._machine.calendar_offset_ms
        if self._wall_ms:  # It is 0 before the first entry.
            self.total_ms += wall_ms - self._wall_ms
        if offset_ms > self._offset_ms:
            is_small = offset_ms - self._offset_ms <= SET_BACK_MS
            self.total_ms += max(0, offset_ms - (self._offset_ms if is_small else self._origin_ms))
        if offset_ms > self._origin_ms:
            self._origin_ms = offset_ms
        self._wall_ms, self._offset_ms = wall_ms, offset_ms


class SchedulePromises:
    """Tracks all schedules and their unfinished tasks."""

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self._followed: dict[str, _Followed] = {}  # By name.
        # The ids of the unfinished tasks of each schedule.
        self._open: defaultdict[str, set[str]] = defaultdict(set)
        self._last: dict[str, tuple[str, str | None]] = {}  # The id and status of each last run.
        self._late_runs = Overruns()
        self._missable = _MissableTime(machine)

    def after(self, replies: Replies, events: Sequence[Event]) -> Iterator[Finding]:
        """Check one entry."""
        # Each of these definitions causes one `schedule_changed` event, in the same order.
        definitions = deque(
            command.definition
            for command, reply in replies
            if isinstance(command, PutSchedule)
            and isinstance(reply, ScheduleChanged)
            and not reply.is_duplicate
        )
        by_hand = {
            reply.task_id
            for command, reply in replies
            if isinstance(command, RunSchedule) and isinstance(reply, SubmittedTask)
        }
        self._note_commands(command for command, _ in replies)
        self._missable.advance()
        skips: Counter[str] = Counter()
        self._late_runs.begin_entry(self._machine.state, [command for command, _ in replies])
        for event in events:
            self._late_runs.note_event(self._machine.state, event)
            if event.schedule is None:
                continue
            if event.kind == "schedule_changed":
                self._note_definition(event.schedule, definitions.popleft())
                skips.pop(event.schedule, None)
            elif event.task_id is None:
                yield from self._check_event(event, event.schedule)
                if event.error == OVERLAPPED and self._has_backlog(event.schedule):
                    skips[event.schedule] += 1
                    yield RUNS_WAIT, f"{event.schedule} skipped a run"
            else:
                if event.kind == "submitted" and event.task_id not in by_hand:
                    yield from self._check_submission(event.schedule, event.task_id)
                elif event.kind == "submitted":
                    yield from self._check_run_by_hand(event.schedule)
                self._move(event, event.schedule, event.task_id)
        for name, count in skips.items():
            # Two due times in one entry were both overdue.
            if count > 1:
                yield "missed due times do not skip each other", f"{name} skipped {count} at once"
        yield from self._check_lateness()

    def _check_run_by_hand(self, name: str) -> Iterator[Finding]:
        last_id, status = self._last.get(name, ("", None))
        if status == TaskStatus.FAILED:
            yield "a run by hand resumes a failed last run", f"{name} ran beside {last_id}"

    def _has_backlog(self, name: str) -> bool:
        """Whether the schedule runs missed due times one after the other."""
        definition = self._followed[name].definition
        return definition.catch_up is CatchUp.ALL and definition.overlap is not Overlap.ALLOW

    def _note_commands(self, commands: Iterable[Command[Any]]) -> None:
        """Note the commands that affect all schedules."""
        for command in commands:
            for followed in self._followed.values():
                # `SetCalendar` corrects the cluster's date, so a due time may then occur again.
                if isinstance(command, SetCalendar):
                    followed.is_in_order = False
                elif isinstance(command, BeginTerm | EndMaintenance):
                    followed.active_ms = self._machine.cluster_time_ms

    def _note_definition(self, name: str, definition: Definition) -> None:
        cluster_ms = self._machine.cluster_time_ms
        followed = self._followed.get(name)
        if followed is None or followed.definition.timing != definition.timing:
            is_paused = followed is not None and followed.is_paused
            start_ms = self._machine.wall_time_ms + self._machine.calendar_offset_ms
            followed = _Followed(definition, start_ms, cluster_ms, is_paused=is_paused)
            self._followed[name] = followed
        followed.definition = definition
        followed.active_ms = cluster_ms
        followed.had_backlog |= self._has_backlog(name)
        followed.is_overtaken |= followed.had_backlog and definition.overlap is Overlap.ALLOW
        followed.is_in_order &= definition.overlap in (Overlap.SKIP, Overlap.ALLOW)

    def _check_event(self, event: Event, name: str) -> Iterator[Finding]:
        """Record and check an event that concerns the schedule rather than one of its tasks."""
        if event.kind == "schedule_deleted":
            del self._followed[name]
            self._last.pop(name, None)
            return
        followed = self._followed[name]
        followed.active_ms = self._machine.cluster_time_ms
        if event.kind in ("schedule_paused", "schedule_resumed"):
            self._note_pause(followed, is_paused=event.kind == "schedule_paused")
        elif event.kind == "schedule_skipped":
            followed.done += 1
        elif event.kind == "schedule_missed":
            count = int((event.error or "").partition(" ")[0])  # The text begins with the number.
            followed.done += count
            missed_ms, passed_ms = count * followed.every_ms, self._missable.total_ms
            if missed_ms > passed_ms + MISSED_SLACK_MS:
                yield (
                    "a schedule misses only time that has passed",
                    f"{name} missed {missed_ms} ms of {passed_ms} ms",
                )

    def _note_pause(self, followed: _Followed, *, is_paused: bool) -> None:
        date_ms = self._machine.wall_time_ms + self._machine.calendar_offset_ms
        definition = followed.definition
        is_stated = definition.is_latest_stated or definition.catch_up is CatchUp.ALL
        if not followed.is_paused:
            followed.paused_ms = date_ms
        elif not (is_paused or is_stated):
            followed.barred = range(max(followed.paused_ms, followed.start_ms) + 1, date_ms + 1)
        followed.is_paused = is_paused

    def _check_submission(self, name: str, task_id: str) -> Iterator[Finding]:
        """Count and check a task that the schedule *name* has submitted."""
        followed = self._followed[name]
        followed.active_ms = self._machine.cluster_time_ms
        followed.done += 1
        task = self._machine.answer(GetTask(task_id))
        # The task may have been submitted and removed by the same log entry.
        if task is None or task.run_at_ms is None:
            return
        definition = followed.definition
        late_ms = self._machine.wall_time_ms + self._machine.calendar_offset_ms - task.run_at_ms
        # If the cluster's date was set back, a due time that had passed may be in the future again.
        # The task is still submitted, but it waits until its due time, or until it is replaced.
        is_replaced = task.status is TaskStatus.CANCELLED and not task.deliveries
        is_waiting = task.status is TaskStatus.SCHEDULED or is_replaced
        if late_ms < 0 and (followed.is_in_order or not is_waiting):
            yield "no scheduled task runs before it is due", f"{name} ran {-late_ms} ms early"
        if followed.is_in_order and task.run_at_ms in followed.barred:
            yield "the runs of a pause are made up only on request", f"{name} made up {task_id}"
        is_late = late_ms > ON_TIME_MS + definition.jitter_ms
        # Every simulated schedule has an interval shorter than `ON_TIME_MS`. So if a task is late,
        # the schedule's next task is already due. In that case, only the policy `CatchUp.ALL`
        # allows the late task to run.
        if is_late and followed.is_in_order and definition.catch_up is not CatchUp.ALL:
            yield "late tasks run only if `catch_up` allows it", f"{name} ran {late_ms} ms late"
        if definition.overlap is not Overlap.ALLOW and (earlier := self._unended(name)):
            yield "tasks of a schedule do not overlap", f"{name} overlapped {earlier}"
        yield from self._check_order(name, followed.number_of(task.run_at_ms))

    def _check_order(self, name: str, number: int) -> Iterator[Finding]:
        """Record that the due time *number* has produced a task, and check that it was next."""
        followed = self._followed[name]
        is_next = number == followed.done
        if followed.had_backlog:
            # `done` may already count later due times that were skipped. So the numbers only have
            # to rise, or, if new due times have overtaken the backlog, not to repeat.
            is_next = number > followed.newest or (
                followed.is_overtaken and number not in followed.numbers
            )
        followed.numbers.add(number)
        followed.newest = number
        state = self._machine.state
        # For a date that comes again, a filter of the archive may wrongly say that its task exists.
        may_be_filtered = bool(state.of(Archive).newest_block and set_backs(state))
        is_next |= may_be_filtered and number > followed.done
        if followed.is_in_order and not is_next:
            yield (
                "each due time of a schedule has one task, or is counted as missed or skipped",
                f"{name} submitted a task for due time number {number}, expected {followed.done}",
            )

    def _unended(self, name: str) -> list[str | None]:
        """The schedule's tasks that are unfinished, or have timed out in a run that goes on."""
        leases = [run.leased for run in self._late_runs.by_token.values()]
        overruns = [lease.task_id for lease in leases if lease.schedule == name]
        return [*sorted(self._open[name]), *overruns]

    def _move(self, event: Event, name: str, task_id: str) -> None:
        """Add the task to the schedule's unfinished tasks, or remove it if it has ended."""
        if event.kind == "submitted" or self._last.get(name, ("", None))[0] == task_id:
            self._last[name] = task_id, None if event.kind == "removed" else event.status
        if event.status in FINAL or event.kind == "removed":
            self._open[name].discard(task_id)
        else:
            self._open[name].add(task_id)

    def _check_lateness(self) -> Iterator[Finding]:
        """Report schedules that have been idle too long. A reason to wait resets the idle time."""
        if self._machine.state.of(Maintenance).mode is not None:
            return
        now_ms = self._machine.cluster_time_ms
        for name, followed in self._followed.items():
            if self._is_queue_full(followed.definition):
                followed.active_ms = now_ms + FULL_PAUSE_MS  # It must wait, and try again.
            elif self._unended(name) and self._has_backlog(name):
                followed.active_ms = now_ms  # Due times join the backlog without an event.
            due_ms = followed.active_ms + 3 * followed.every_ms + followed.definition.jitter_ms
            if not followed.is_paused and now_ms > due_ms + SLACK_MS:
                yield "schedules run on time", f"{name} did nothing for {now_ms - due_ms} ms"
                followed.active_ms = now_ms  # So that the next entry does not report it again.

    def _is_queue_full(self, definition: Definition) -> bool:
        spec = definition.spec
        state = self._machine.state
        queue = state.tables.queues.by_name.get(state.of(OptionsByType).queue_of(spec))
        if queue is None or queue.settings.max_length is None:
            return False
        return queue.waiting >= queue.settings.max_length
