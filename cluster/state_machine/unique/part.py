"""The index of unique tasks as a part of the state."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

from quorate.base.values.new_task import DEFAULT_NAMESPACE
from quorate.cluster.state_machine.parts import (
    Clock,
    Contents,
    Loading,
    Part,
    Row,
    Section,
    Timer,
    batches,
)
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.unique import duplicates
from quorate.cluster.state_machine.unique.records import (
    RecentSubmission,
    UniqueKey,
    UniqueTasks,
    unfinished_scope,
    unique_key,
)


def _dump_submissions(state: State) -> Contents:
    """A row has the record's fields. Its key begins with the namespace, which loading drops."""
    recent = state.of(UniqueTasks)
    return batches(((DEFAULT_NAMESPACE, *record.key), *record.plain[1:]) for record in recent)


def _load_submissions(loading: Loading, *rows: Row) -> None:
    for key, *rest in rows:
        loading.state.of(UniqueTasks).remember(RecentSubmission(key[1:], *rest))


def _check_unique(state: State) -> Iterator[str]:
    """The index of unfinished unique tasks matches the task table."""
    expected: defaultdict[UniqueKey, dict[str, dict[str, Task]]] = defaultdict(dict)
    for task in state.tables.tasks.values():
        unique = None if task.extras is None else task.extras.unique
        if unique is not None and not task.status.is_final:
            by_scope = expected[unique_key(task.spec, unique)]
            by_scope.setdefault(unfinished_scope(task, unique), {})[task.id] = task
    if state.of(UniqueTasks).unfinished != expected:
        yield "the index of unfinished unique tasks does not match the task table"
    recent: defaultdict[UniqueKey, dict[str | None, RecentSubmission]] = defaultdict(dict)
    for submission in state.of(UniqueTasks):
        recent[submission.key][submission.scope] = submission
    if recent != state.of(UniqueTasks).recent:
        yield "the list of recent submissions does not match the table"


def _next_ms(state: State) -> int | None:
    first = state.of(UniqueTasks).expiring.first
    return None if first is None else first.until_ms


def _forget_due(state: State) -> bool:
    first = state.of(UniqueTasks).expiring.first
    if first is None or first.until_ms > state.now.wall_ms:
        return False
    state.of(UniqueTasks).forget(first)
    state.bytes_used -= sizes.KEY_BYTES
    return True


def _task_removed(state: State, task: Task, is_deleted: bool) -> None:
    duplicates.task_removed(state, task, is_deleted=is_deleted)


UNIQUE_TASKS = Part(
    records=UniqueTasks,
    sections=(Section("submissions", _dump_submissions, _load_submissions),),
    free=None,
    check=_check_unique,
    bytes_used=lambda state: sizes.KEY_BYTES * len(state.of(UniqueTasks)),
    timers=(Timer(Clock.WALL, _next_ms, _forget_due),),
    task_opened=lambda state, task: state.of(UniqueTasks).opened(task),
    task_ended=lambda state, task: state.of(UniqueTasks).ended(task),
    task_removed=_task_removed,
    needs_extras=True,
)
