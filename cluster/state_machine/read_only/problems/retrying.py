"""Counts the tasks and the steps that wait for another attempt or for a resume, by their errors.

Some attempts fail in any busy cluster. So each failure is compared with the other runs of its type
at that time, which the statistics have. A long backoff therefore hides nothing.
"""

from __future__ import annotations

from collections import Counter
from operator import attrgetter
from typing import Final, NamedTuple

from quorate.base.values.frozen_texts import ChosenRetry
from quorate.base.values.step_values import OPEN
from quorate.cluster.state_machine import event_history
from quorate.cluster.state_machine.model import PROCESSING, RETRYING
from quorate.cluster.state_machine.queries import EXAMINED_MAX
from quorate.cluster.state_machine.read_only.problems.census import (
    CHUNK,
    Problems,
    Subject,
    Tally,
    Viewpoint,
    Work,
    chunks,
    tally_of,
)
from quorate.cluster.state_machine.read_only.problems.progress import Judge
from quorate.cluster.state_machine.read_only.searches.causes import CAUSES_MAX, pause_errors
from quorate.cluster.state_machine.records import keys, pauses
from quorate.cluster.state_machine.records.error_groups import CAUSE_FACTOR, Cause, cause_of
from quorate.cluster.state_machine.records.error_patterns import PATTERN_WORK, first_line
from quorate.cluster.state_machine.records.steps import Attempts, Step, StepOutcome
from quorate.cluster.state_machine.records.tasks import Task, TaskRun
from quorate.cluster.state_machine.statistics.figures import Figures
from quorate.cluster.state_machine.statistics.lapses import MINUTE_MS
from quorate.cluster.state_machine.statistics.records import (
    OTHER,
    Key,
    Rows,
    Statistics,
    pack,
    row_in,
    unpack,
)
from quorate.cluster.state_machine.workflows.records import Workflows
from quorate.cluster.state_machine.workflows.steps import family

REFUSED_STARTS: Final = "refused_starts"

_COMPLETED_PER_FAILURE_MAX: Final = 4  # So a fifth of the attempts must fail.
_ATTEMPTS_ALONE: Final = 5  # A task that has failed this often is unusual whatever the others do.
_FAILING_MS: Final = 120_000  # The same holds for a step whose failures span this time.
_TASK_WORK: Final = 6
_LINES_MAX: Final = 10_000  # The cache of causes by error is cleared at this size.


class Group(NamedTuple):
    """The fields by which retrying tasks are grouped."""

    cause: Cause
    queue: str
    type: str
    is_step: bool
    is_paused: bool = False


class Retrying(Tally):
    """The tasks of one `Group`."""

    __slots__ = ("attempts", "error", "polling", "tasks", "unusual")

    def __init__(self, error: str) -> None:
        super().__init__()
        self.error = error  # An example.
        self.unusual = 0  # How many of their failed attempts are more than the usual noise.
        self.polling = 0  # How many have asked for the retry, and have most attempts left.
        # The other tasks and their attempts, by the minute in which they last failed.
        self.tasks: Counter[int] = Counter()
        self.attempts: Counter[int] = Counter()


class _Periods:
    """The runs of each queue and type, in the shortest periods that the statistics still have."""

    def __init__(self, view: Viewpoint) -> None:
        table = view.state.of(Statistics).types
        self.work = 0
        self._periods = [(table.open_ms, table.steps_ms[0], pack(table.open))]
        for step_ms, tier in zip(table.steps_ms, table.tiers, strict=True):
            self._periods += [(period.start_ms, step_ms, period.packed) for period in tier]
        self._rows: dict[bytes, Rows] = {}
        self._by_minute: dict[int, Rows] = {}

    def at(self, minute: int) -> Rows:
        """The rows of all code versions together."""
        if minute not in self._by_minute:
            ms = minute * MINUTE_MS
            found = [packed for start, step, packed in self._periods if start <= ms < start + step]
            self._by_minute[minute] = self._unpacked(found[0]) if found else {}
        return self._by_minute[minute]

    def _unpacked(self, packed: bytes) -> Rows:
        if packed not in self._rows:
            rows = self._rows[packed] = {}
            for key, plain in unpack(packed):
                row_in(rows, key if key == OTHER else key[:2]).add_counts(plain)
            self.work += min(EXAMINED_MAX, len(rows) * _TASK_WORK)
        return self._rows[packed]


class _Counter:
    """Adds retrying tasks and steps to their groups, and counts the work that this takes."""

    def __init__(self, view: Viewpoint, groups: dict[Group, Retrying], judge: Judge) -> None:
        self.work = 0
        self._view, self._groups, self._judge = view, groups, judge
        self._causes: dict[str | None, Cause] = {}
        self._shared: dict[Cause, Cause] = {}  # Makes equal causes share one object.

    def add(
        self,
        task: Task,
        error: str | None,
        attempts: int,
        failed_ms: int,
        *,
        is_step: bool,
        is_polling: bool,
        since_ms: int | None,
    ) -> Retrying:
        """Count one task or step, and return its group. A step has failed since *since_ms*."""
        cached = self._view.state.tables.listing.causes  # A cache by task number, not replicated.
        cause = cached.get(task.number) or self._cause_of(error)
        if not is_step and len(cached) < CAUSES_MAX:  # Finding it is most of the work.
            cached[task.number] = cause
        group = self._group(Group(cause, task.spec.queue, task.spec.type, is_step), error)
        group.add(task, 1, failed_ms)
        if is_polling:
            group.polling += 1
        elif attempts >= _ATTEMPTS_ALONE:
            group.unusual += attempts
        elif attempts > 1 and since_ms is not None and failed_ms - since_ms >= _FAILING_MS:
            group.unusual += _ATTEMPTS_ALONE
        else:
            group.tasks[failed_ms // MINUTE_MS] += 1
            group.attempts[failed_ms // MINUTE_MS] += max(1, attempts)
        self.work += _TASK_WORK
        return group

    def add_paused(self, task: Task, error: str, paused_ms: int) -> None:
        key = Group(self._cause_of(error), task.spec.queue, task.spec.type, True, is_paused=True)
        self._group(key, error).add(task, 1, paused_ms)

    def _group(self, key: Group, error: str | None) -> Retrying:
        group = self._groups.get(key)
        if group is None:
            group = self._groups[key] = Retrying(first_line(error))
        return group

    def _cause_of(self, error: str | None) -> Cause:
        if error not in self._causes:
            self.work += CAUSE_FACTOR * PATTERN_WORK * (1 + len(first_line(error)) // CHUNK)
            if len(self._causes) >= _LINES_MAX:
                self._causes = {}
            cause = cause_of(error)
            self._causes[error] = self._shared.setdefault(cause, cause)
        return self._causes[error]

    def add_task(self, task: Task, run: TaskRun) -> None:
        view, timeline = self._view, run.timeline
        if not view.sees(task.spec.queue):
            return
        is_snoozed = event_history.newest(timeline)[0] == "snoozed"
        is_polling = is_snoozed or _task_polls(task, run)
        if not is_snoozed:
            failed_ms = view.as_wall_ms(event_history.newest_ms(timeline))
            is_child = task.spec.is_child and run.attempts > 1
            group = self.add(
                task,
                run.error,
                run.attempts,
                failed_ms,
                is_step=False,
                is_polling=is_polling,
                since_ms=_failing_since_ms(view, task, run) if is_child else None,
            )
            if group.count == 1:  # The oldest task comes first.
                group.since_ms = _failing_since_ms(view, task, run)
        self.check_key(task, run, is_polling=is_polling)

    def check_key(self, task: Task, run: TaskRun, *, is_polling: bool) -> None:
        if task.has_key and keys.is_awaited(task):
            since_ms = _failing_since_ms(self._view, task, run)
            self._judge.check_retrying_key(task, since_ms, is_deliberate=is_polling)
            self.work += CHUNK

    def add_step(self, task: Task, step: Step, attempts: Attempts) -> None:
        error = (step.outcome or StepOutcome()).error
        attempts_max = attempts.max_attempts or task.spec.policy.max_attempts
        # As in `_task_polls`: it has asked for the retry, and more than half its attempts are left.
        is_polling = not attempts.has_counted or (
            ChosenRetry.matches(error) and 2 * attempts.failed < attempts_max
        )
        if attempts.has_counted:
            group = self.add(
                task,
                error,
                attempts.failed,
                attempts.ended_ms,
                is_step=True,
                is_polling=is_polling,
                since_ms=step.created_ms,
            )
            group.since_ms = min(group.since_ms or step.created_ms, step.created_ms)
        if task.has_key and keys.is_awaited(task):
            self._judge.check_retrying_key(task, step.created_ms, is_deliberate=is_polling)
            self.work += CHUNK


def _task_polls(task: Task, run: TaskRun) -> bool:
    """Whether the handler has asked for the retry, and most attempts are left.

    Workers in other languages ask for a retry only by giving a delay. That shows in `failed_on`,
    which lists the workers that a retry avoids, and which then stays empty.
    """
    is_deliberate = ChosenRetry.matches(run.error) or not (run.failed_on or run.unstarted_by)
    return is_deliberate and 2 * run.attempts < task.spec.policy.max_attempts


def _failing_since_ms(view: Viewpoint, task: Task, run: TaskRun) -> int:
    """When the first of the failures, refused starts or snoozes in a row happened."""
    times: list[int] = []
    has_beginning = False  # Whether the timeline still has an entry from before that row.
    for entry in event_history.entries(run.timeline):
        if entry.kind in ("retrying", "snoozed"):
            times.append(view.as_wall_ms(entry.time_ms))
        elif entry.kind not in ("ready", "leased", "released"):
            times, has_beginning = [], True
    steps = [] if run.steps is None else run.steps.changes[-CHUNK:]
    began = [step.created_ms for step in steps if step.attempts and step.status is OPEN]
    if began and not run.unstarted_by:  # Earlier failures were those of steps that have ended.
        return min(began)
    is_cut = event_history.dropped(run.timeline) and not has_beginning
    return task.created.wall_ms if is_cut else min(times, default=view.wall_ms)


def count(view: Viewpoint, groups: dict[Group, Retrying], problems: Problems, judge: Judge) -> Work:
    """Fill *groups*, and add the starts that workers have refused to *problems*."""
    counter = _Counter(view, groups, judge)
    yield from _count_paused(view, counter, judge)
    yield from _count_tasks(view, counter)
    yield from _count_steps(view, counter)
    yield from _running_again(view, counter, judge)
    periods = _Periods(view)
    for key, group in groups.items():
        for minute, tasks in group.tasks.items():
            periods.work = _TASK_WORK
            if _is_unusual(view, periods.at(minute), (key.queue, key.type), tasks):
                group.unusual += group.attempts[minute]
            yield periods.work
    # Refused starts count in this minute and the last. `OTHER` may include hidden queues.
    for minute in (view.wall_ms // MINUTE_MS - 1, view.wall_ms // MINUTE_MS):
        periods.work = 0
        for names, row in periods.at(minute).items():
            if row.refused_starts and (view.sees_all if names == OTHER else view.sees(names[0])):
                subject = Subject(REFUSED_STARTS, *names[:2])
                tally_of(problems, subject, Tally).count += row.refused_starts
        yield periods.work


def _count_paused(view: Viewpoint, counter: _Counter, judge: Judge) -> Work:
    """Each counts once, by its first pause. The ancestors that wait for it keep their keys too."""
    judged: dict[Task, None] = {}
    for task in sorted(view.state.tables.listing.paused, key=attrgetter("number")):
        errors = pause_errors(view.state, task)  # It may have been resumed meanwhile.
        counter.work = _TASK_WORK + len(errors)
        if errors and view.sees(task.spec.queue):
            error, paused_ms = errors[0]
            counter.add_paused(task, error, paused_ms)
            for holder in family.lineage(view.state, task):
                if holder.has_key and holder not in judged and view.sees(holder.spec.queue):
                    judged[holder] = None
                    if keys.is_awaited(holder) and pauses.has_pause(holder):
                        judge.add_paused_key(holder, paused_ms)
                        counter.work += CHUNK
        yield counter.work


def _count_tasks(view: Viewpoint, counter: _Counter) -> Work:
    for page in [page for page in view.state.tables.listing.pages() if page.statuses[RETRYING]]:
        counter.work = len(page.tasks) // 4
        for task in [task for task in page.tasks if task.status is RETRYING]:
            assert task.run is not None, "a retrying task must have a Run record"
            counter.add_task(task, task.run)
        yield counter.work


def _count_steps(view: Viewpoint, counter: _Counter) -> Work:
    counted: dict[int, None] = {}  # The numbers of tasks. Each counts once, whatever its steps.
    for steps in chunks(list(view.state.of(Workflows).backoffs)):
        counter.work = CHUNK
        for step in steps:
            task, attempts = step.owner, step.attempts
            if task is None or attempts is None or task.status is RETRYING:
                continue
            is_new = not attempts.waits_for_limit and task.number not in counted
            if is_new and view.sees(task.spec.queue):
                if attempts.has_counted:
                    counted[task.number] = None
                counter.add_step(task, step, attempts)
        yield counter.work


def _running_again(view: Viewpoint, counter: _Counter, judge: Judge) -> Work:
    """A task that fails again and again also holds its key during its attempts."""
    for chunk in chunks(judge.running):
        counter.work = CHUNK
        for task in [running.task for running in chunk if running.task.status is PROCESSING]:
            run = task.run
            if run is not None and run.attempts > 1 and view.sees(task.spec.queue):
                counter.check_key(task, run, is_polling=_task_polls(task, run))
        yield counter.work


def _is_unusual(view: Viewpoint, rows: Rows, key: Key, tasks: int) -> bool:
    """Whether at least a fifth of the attempts of this queue and type have failed.

    The statistics do not count the attempts of steps, so the *tasks* themselves count too.
    """
    row = rows.get(key) or (rows.get(OTHER) if view.sees_all else None) or Figures()
    return max(tasks, row.failed_attempts) * _COMPLETED_PER_FAILURE_MAX >= row.completed
