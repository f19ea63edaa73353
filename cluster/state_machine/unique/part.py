"""The index of unique tasks as a part of the state."""

from __future__ import annotations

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
    UniqueTasks,
)


def _dump_submissions(state: State) -> Contents:
    """A row has the record's fields. Its key begins with the namespace, which loading drops."""
    recent = state.of(UniqueTasks)
    return batches(((DEFAULT_NAMESPACE, *record.key), *record.plain[1:]) for record in recent)


def _load_submissions(loading: Loading, *rows: Row) -> None:
    for key, *rest in rows:
        loading.state.of(UniqueTasks).remember(RecentSubmission(key[1:], *rest))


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
    timers=(Timer(Clock.WALL, _next_ms, _forget_due),),
    task_opened=lambda state, task: state.of(UniqueTasks).opened(task),
    task_ended=lambda state, task: state.of(UniqueTasks).ended(task),
    task_removed=_task_removed,
    needs_extras=True,
)
