"""Answers queries that search tasks.

Each query examines a limited number of tasks, so that it takes only a few milliseconds. To get the
rest, the caller continues from the cursor in the answer.
"""

from __future__ import annotations

from itertools import islice
from operator import add

from quorate.cluster.state_machine import calendar
from quorate.cluster.state_machine.model import Run, Task
from quorate.cluster.state_machine.operations import filtered_actions
from quorate.cluster.state_machine.queries import (
    EXAMINED_MAX,
    FAILURE_STEP_MS,
    FAILURE_STEPS,
    CountTasks,
    FailureGroup,
    Failures,
    ListFailures,
    ListTasks,
    TaskCount,
    TaskPage,
    TaskView,
)
from quorate.cluster.state_machine.records.error_patterns import (
    PATTERN_CHARACTERS_MAX,
    PATTERN_WORK,
    first_line,
    pattern_of,
    surcharge_of_pattern,
)
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.records.text_search import has_text, surcharge_of_text, work_of
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.views import task_view


def list_tasks(state: State, query: ListTasks) -> TaskPage:
    """A page of the tasks that match.

    The cursor is a task number. The next page contains the tasks with lower numbers.
    """
    bound = state.newest_number + 1 if query.cursor is None else query.cursor
    wanted = query.filter.in_wall_time(state.calendar_offset_ms)
    listing = state.space(query.namespace).listing
    found: list[TaskView] = []
    examined = 0
    for look in listing.search(bound, wanted, query.sees):
        if look.task is not None:
            if len(found) >= query.limit:
                return TaskPage(tuple(found), bound)
            found.append(task_view(state, look.task))
        bound = look.cursor
        examined += look.examined + look.surcharge
        if examined >= EXAMINED_MAX:
            # Look ahead without the filters, which may take as long for one task as this step did.
            is_more = next(listing.search(bound, TaskFilter()), None) is not None
            return TaskPage(tuple(found), bound if is_more else None)
    return TaskPage(tuple(found), None)


def count_tasks(state: State, query: CountTasks) -> TaskCount:
    """The number of tasks that an action would change. The newest tasks are examined first."""
    action = filtered_actions.ACTIONS[query.action]
    bound = state.newest_number + 1 if query.cursor is None else query.cursor
    wanted = query.filter.in_wall_time(state.calendar_offset_ms)
    looks = state.space(query.namespace).listing.search(bound, wanted)
    matching = examined = 0
    for look in looks:
        if look.task is not None and action.applies(look.task):
            matching += 1
        examined += look.examined + look.surcharge
        if examined >= EXAMINED_MAX:
            return TaskCount(matching, look.cursor)
    return TaskCount(matching, None)


def list_failures(state: State, query: ListFailures) -> Failures:
    """Group a batch of dead letters, newest first.

    The cursor is the sort key of the last task examined.
    """
    bound = state.newest_place + 1 if query.cursor is None else query.cursor
    count = EXAMINED_MAX // (1 + query.filter.surcharge)
    tasks = list(islice(state.space(query.namespace).dead.before(bound), count))
    wanted = query.filter.in_wall_time(state.calendar_offset_ms)
    groups: dict[tuple[str, str], list[Task]] = {}
    following = tasks[-1].turn if len(tasks) == count else None
    examined = 0
    for task in wanted.select(tasks):
        if examined >= EXAMINED_MAX:
            following = bound
            break
        bound = task.turn
        examined += PATTERN_WORK + surcharge_of_pattern(task)
        pattern = pattern_of(_run_of(task).error)
        if wanted.error is not None and wanted.error != pattern:
            continue
        if wanted.text is not None:
            examined += work_of(task) + surcharge_of_text(task, wanted.text)
            if not has_text(task, wanted.text):
                continue
        groups.setdefault((task.kind.type, pattern), []).append(task)
    found = [
        _group(state, pattern, failed, query.until_ms) for (_, pattern), failed in groups.items()
    ]
    return Failures(tuple(found), following)


def joined(later: FailureGroup, earlier: FailureGroup) -> FailureGroup:
    """Join two groups with the same pattern.

    The tasks in *earlier* must have failed before those in *later*.
    """
    return later._replace(
        error=later.error if later.error == earlier.error else later.pattern,
        failures=later.failures + earlier.failures,
        first_ms=earlier.first_ms,
        steps=tuple(map(add, later.steps, earlier.steps)),
    )


def _group(state: State, pattern: str, tasks: list[Task], until_ms: int) -> FailureGroup:
    """Build one group from *tasks*, which are sorted from the newest failure to the oldest."""
    dates = [calendar.date_ms(state, _run_of(task).finished_at_ms or 0) for task in tasks]
    steps = [0] * FAILURE_STEPS
    for date_ms in dates:
        # `until_ms` comes from a node's own clock, which may be slow. Count failures after that
        # time in the last bucket.
        age = max(0, until_ms - 1 - date_ms) // FAILURE_STEP_MS
        if age >= FAILURE_STEPS:
            break
        steps[-1 - age] += 1
    lines = {first_line(_run_of(task).error) for task in tasks}
    line = lines.pop()
    is_shown = not lines and len(line) <= PATTERN_CHARACTERS_MAX
    return FailureGroup(
        type=tasks[0].kind.type,
        pattern=pattern,
        error=line if is_shown else pattern,
        failures=len(tasks),
        first_ms=dates[-1],
        last_ms=dates[0],
        task_id=tasks[0].id,
        steps=tuple(steps),
    )


def _run_of(task: Task) -> Run:
    run = task.run
    assert run is not None, "a dead letter must have a Run record"
    return run
