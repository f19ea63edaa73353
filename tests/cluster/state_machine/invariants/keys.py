"""The invariants of idempotency keys, unique tasks and debounced keys."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

from quorate.cluster.state_machine.debounce.records import DebounceKeys
from quorate.cluster.state_machine.idempotency import records
from quorate.cluster.state_machine.idempotency.records import Keys
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.unique.records import (
    RecentSubmission,
    UniqueKey,
    UniqueTasks,
    unfinished_scope,
    unique_key,
)


def check_debounced(state: State) -> Iterator[str]:
    for record in state.of(DebounceKeys):
        task = state.task(record.task_id)
        is_open = (
            task is not None and task.number == record.task_number and not task.status.is_final
        )
        if is_open != (record.until_ms is None):
            yield f"the debounced key of task {record.task_id} expires at {record.until_ms}"


def check_idempotent(state: State) -> Iterator[str]:
    """Each idempotency key is in the index, and the keys are sorted by expiry time."""
    times = []
    for record in state.of(Keys):
        times.append(record.created_ms)
        if record not in state.of(Keys).find(record.slot):
            yield f"the key of task {record.task_id} is missing from the index"
    if times != sorted(times):
        yield "the idempotency keys are not sorted by expiry time"
    if len(times) > records.KEYS_MAX:
        yield f"{len(times)} idempotency keys are remembered; the limit is {records.KEYS_MAX}"


def check_unique(state: State) -> Iterator[str]:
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
