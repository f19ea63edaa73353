"""The parts of the state that a submission consults.

They are the default options of task types, idempotency keys, and unique tasks.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

from quorate.cluster.state_machine.new_task import DEFAULT_NAMESPACE, TypeOptions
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
from quorate.cluster.state_machine.records import idempotency, sizes
from quorate.cluster.state_machine.records.idempotency import Keys, Remembered
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.records.unique_tasks import (
    RecentSubmission,
    UniqueKey,
    UniqueTasks,
    scope_of,
    unique_key,
)
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import deadlines


def _dump_options(state: State) -> Contents:
    for batch in batches(state.type_options, sizes.type_options_bytes):
        yield [(DEFAULT_NAMESPACE, options.plain) for options in batch]


def _load_options(loading: Loading, *named: tuple[str, Row]) -> None:
    for _, values in named:
        options = TypeOptions.of_plain(values)
        loading.state.type_options.set(options.type, options)


def _options_bytes(state: State) -> int:
    return sum(map(sizes.type_options_bytes, state.type_options))


TYPE_OPTIONS = Part(
    records=None,
    sections=(Section("type_options", _dump_options, _load_options),),
    free=None,
    check=None,
    bytes_used=_options_bytes,
)


def _dump_retention(state: State) -> Contents:
    if state.keys.retention_ms != idempotency.REMEMBERED_MS or state.keys.expired_ms >= 0:
        yield state.keys.retention_ms, state.keys.expired_ms


def _load_retention(loading: Loading, retention_ms: int, expired_ms: int) -> None:
    loading.state.keys.retention_ms, loading.state.keys.expired_ms = retention_ms, expired_ms


def _dump_keys(state: State) -> Contents:
    return batches(each.plain for each in state.keys)


def _load_keys(loading: Loading, *rows: Row) -> None:
    for row in rows:
        key = Remembered.of_plain(row)
        loading.state.keys.add(key._replace(queue=loading.intern(key.queue)))


def _free_keys(state: State) -> Iterator[None]:
    state.keys = Keys()
    yield


def _check_keys(state: State) -> Iterator[str]:
    """Each idempotency key is in the index, and the keys are sorted by expiry time."""
    moments = []
    for remembered in state.keys:
        moments.append(remembered.created_ms)
        if remembered not in state.keys.find(remembered.slot):
            yield f"the key of task {remembered.task_id} is missing from the index"
    if moments != sorted(moments):
        yield "the idempotency keys are not sorted by expiry time"
    if len(moments) > idempotency.KEYS_MAX:
        yield f"{len(moments)} idempotency keys are remembered; the limit is {idempotency.KEYS_MAX}"


IDEMPOTENCY_KEYS = Part(
    records=None,
    sections=(
        Section("key_retention", _dump_retention, _load_retention),
        Section("keys", _dump_keys, _load_keys),
    ),
    free=_free_keys,
    check=_check_keys,
    bytes_used=lambda state: sizes.KEY_BYTES * len(state.keys),
    timers=(Timer(Clock.WALL, deadlines.next_key_ms, deadlines.forget_key),),
)


def _dump_submissions(state: State) -> Contents:
    return batches(((DEFAULT_NAMESPACE, *each.key), *each.plain[1:]) for each in state.unique_tasks)


def _load_submissions(loading: Loading, *rows: Row) -> None:
    for key, *rest in rows:
        loading.state.unique_tasks.remember(RecentSubmission(key[1:], *rest))


def _free_unique(state: State) -> Iterator[None]:
    state.unique_tasks = UniqueTasks()
    yield


def _check_unique(state: State) -> Iterator[str]:
    """The index of unfinished unique tasks matches the task table."""
    expected: defaultdict[UniqueKey, dict[str, dict[str, Task]]] = defaultdict(dict)
    for task in state.tables.tasks.values():
        unique = None if task.extras is None else task.extras.unique
        if unique is not None and not task.status.is_final:
            by_scope = expected[unique_key(task.spec, unique)]
            by_scope.setdefault(scope_of(task.spec, unique), {})[task.id] = task
    if state.unique_tasks.unfinished != expected:
        yield "the index of unfinished unique tasks does not match the task table"
    recent: defaultdict[UniqueKey, dict[str | None, RecentSubmission]] = defaultdict(dict)
    for each in state.unique_tasks:
        recent[each.key][each.scope] = each
    if recent != state.unique_tasks.recent:
        yield "the list of recent submissions does not match the table"


UNIQUE_TASKS = Part(
    records=None,
    sections=(Section("submissions", _dump_submissions, _load_submissions),),
    free=_free_unique,
    check=_check_unique,
    bytes_used=lambda state: sizes.KEY_BYTES * len(state.unique_tasks),
    timers=(Timer(Clock.WALL, deadlines.next_submission_ms, deadlines.forget_submission),),
)
