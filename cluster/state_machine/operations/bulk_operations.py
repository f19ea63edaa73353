"""Operations: requests that process a few tasks per log entry until all are done.

An operation affects the tasks that existed when it was requested, and examines each one once. A
purge removes the tasks that are waiting when it reaches them. It leaves running tasks, tasks
with steps and compensations alone.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from types import MappingProxyType
from typing import NamedTuple

from quorate.base.values.payloads import digest_of
from quorate.base.values.rule_versions import (
    BULK_KEYS_FROM,
    CHILD_RETRIES_FROM,
    DEBOUNCE_FROM,
    ERASING_FROM,
    FILTERS_FROM,
    FORWARD_RESUME_FROM,
    HELD_CANCEL_FROM,
    INCIDENTS_FROM,
    KEPT_CHECKPOINTS_FROM,
    MAINTENANCE_FROM,
    RESUME_FROM,
    SETTLING_FROM,
    TREES_FROM,
    WAKING_FROM,
)
from quorate.cluster.state_machine.commands import Noted, Refusal, Refused, too_early
from quorate.cluster.state_machine.debounce.records import DebounceKeys
from quorate.cluster.state_machine.descriptions import all_fields
from quorate.cluster.state_machine.maintenance.records import Maintenance
from quorate.cluster.state_machine.memory import quota
from quorate.cluster.state_machine.model import WAITING
from quorate.cluster.state_machine.operations import (
    ancestors,
    archived_tasks,
    deleting,
    filtered_actions,
    pacing,
)
from quorate.cluster.state_machine.operations.commands import (
    ActOnTasks,
    CancelOperation,
    PurgeQueue,
    RetryDead,
    Started,
)
from quorate.cluster.state_machine.operations.queries import GetOperation
from quorate.cluster.state_machine.operations.records import (
    OPEN_MAX,
    Operation,
    OperationKind,
    Operations,
)
from quorate.cluster.state_machine.packing import Packer
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.registry import UPKEEP, handles
from quorate.cluster.state_machine.scope import ChoosesName, Scope, UsesQueue, UsesRecord, of_queue
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import retries, transitions

# One step of an operation may skip this many tasks. Skipping a task is cheaper than changing it.
SKIPPED_A_STEP_MAX = 20
# What a refusal calls these actions, and the version of the rules that they need.
LATER_ACTIONS: Mapping[OperationKind, tuple[str, int]] = MappingProxyType(
    {
        OperationKind.WAKE: ("waking", WAKING_FROM),
        OperationKind.RETRY_CHILDREN: ("retrying children", CHILD_RETRIES_FROM),
        OperationKind.RUN_NOW: ("running tasks now", INCIDENTS_FROM),
        OperationKind.RESUME: ("resuming", RESUME_FROM),
        OperationKind.CANCEL_FAILED: ("cancelling failed tasks", HELD_CANCEL_FROM),
    }
)


@handles(PurgeQueue, code=17, since=1, traffic=UPKEEP, scope=of_queue, describe=all_fields)
def purge_queue(state: State, command: PurgeQueue) -> Started | Refused:
    """Start removing the waiting tasks of a queue.

    The purge starts with the newest tasks, because workers keep taking the oldest ones while it
    runs.
    """
    queue = state.tables.queues.by_name.get(command.queue)
    total = 0 if queue is None else queue.waiting
    return start(
        state,
        Operation(
            id=command.operation_id,
            kind=OperationKind.PURGE,
            queue=command.queue,
            type=None,
            cursor=state.newest_number + 1,
            # A purge uses `end` only to spare the debounced tasks that get new data later.
            end=state.newest_arrival if state.machine_version >= DEBOUNCE_FROM else 0,
            total=total,
        ),
    )


@handles(RetryDead, code=18, since=1, traffic=UPKEEP, scope=of_queue, describe=all_fields)
def retry_dead(state: State, command: RetryDead) -> Started | Refused:
    """Start retrying dead letters, in the order in which they failed."""
    dead = state.tables.dead
    return start(
        state,
        Operation(
            id=command.operation_id,
            kind=OperationKind.RETRY_DEAD,
            queue=command.queue,
            type=command.type,
            cursor=0,
            end=_end_of(state, command),
            total=dead.count(queue=command.queue, type_=command.type),
            visible=command.visible,
            keeps_keys=command.keeps_keys,
            over_ms=command.over_ms,
        ),
    )


def _end_of(state: State, command: RetryDead | ActOnTasks) -> int:
    newest = state.newest_arrival
    return newest if command.ended_by is None else min(command.ended_by, newest)


def _of_action(command: ActOnTasks) -> Scope:
    id_ = command.operation_id
    name = ChoosesName(GetOperation(id_), id_, Refusal.OPERATION_CONFLICT)
    return UsesQueue(command.filter.queue), name


@handles(
    ActOnTasks,
    code=25,
    since=FILTERS_FROM,
    traffic=UPKEEP,
    scope=_of_action,
    describe=ActOnTasks.described,
)
def act_on_tasks(state: State, command: ActOnTasks) -> Started | Refused:
    """Start an action on the tasks that match a filter."""
    if state.machine_version < FILTERS_FROM:
        return Refused(
            Refusal.UPGRADE_PENDING,
            f"the cluster uses version {state.machine_version} of its rules; actions on tasks that "
            f"match a filter need version {FILTERS_FROM}",
            ("early_filter", state.machine_version),
        )
    # Find the part of the request that needs the newest rules. With 0, no part needs later ones.
    what, since = LATER_ACTIONS.get(command.action, ("", 0))
    if command.filter.since > since:
        what, since = "this filter", command.filter.since
    if command.needs_forward_resume and since < FORWARD_RESUME_FROM:
        what, since = "this option", FORWARD_RESUME_FROM
    if command.accepted:
        what, since = "settling a step", SETTLING_FROM
    if command.from_start:
        what, since = "this option of a resume", KEPT_CHECKPOINTS_FROM
    if state.machine_version < since:
        return too_early(state.machine_version, what, since)
    filter_ = command.filter
    is_deletion = command.action is OperationKind.DELETE
    reaches_children = is_deletion and state.machine_version >= TREES_FROM
    action = filtered_actions.ACTIONS[command.action]
    return start(
        state,
        Operation(
            id=command.operation_id,
            kind=command.action,
            queue=filter_.queue,
            type=filter_.type,
            cursor=0 if action.is_oldest_first else state.newest_number + 1,
            end=_end_of(state, command),
            # Only a pace needs a count in advance, which takes as long as an action without one.
            total=command.total,
            filter=filter_,
            descendants_in=command.descendants_in if reaches_children else None,
            may_be_alone=command.may_be_alone,
            visible=command.visible,
            keeps_keys=command.keeps_keys,
            over_ms=command.over_ms,
            from_step=command.from_step,
            group=command.group,
            excluded=command.excluded,
            accepted=command.accepted,
            takes_overtaken=command.takes_overtaken,
            from_start=command.from_start,
            keeps_signals=command.keeps_signals,
        ),
    )


def unknown(operation_id: str) -> Refused:
    """The refusal for an operation that does not exist."""
    detail = f"there is no operation {operation_id}, or it finished more than an hour ago"
    return Refused(Refusal.OPERATION_UNKNOWN, detail)


def _of_operation(command: CancelOperation) -> Scope:
    return (UsesRecord(GetOperation(command.operation_id), unknown(command.operation_id)),)


@handles(
    CancelOperation,
    code=69,
    since=MAINTENANCE_FROM,
    traffic=UPKEEP,
    scope=_of_operation,
    describe=all_fields,
)
def cancel(state: State, command: CancelOperation) -> Noted | Refused:
    """End an unfinished operation, and leave a finished one alone. Refused: OPERATION_UNKNOWN."""
    operation = state.of(Operations).find(command.operation_id)
    if operation is None:
        return unknown(command.operation_id)
    if operation.finished_ms is not None:
        return Noted(is_news=False)
    operation.is_cancelled = True
    state.of(Maintenance).erasing.pop(operation.id, None)
    state.of(Operations).finish(operation, state.now.cluster_ms)
    state.emit_cluster_event("operation_cancelled", queue=operation.queue, detail=operation.id)
    return Noted(is_news=True)


def start(state: State, operation: Operation) -> Started | Refused:
    """Add *operation*, unless it exists already.

    Refused: OPERATION_CONFLICT when another operation has its id; OPERATIONS_FULL when too many
    operations are unfinished.
    """
    if operation.keeps_keys and state.machine_version < BULK_KEYS_FROM:
        return too_early(state.machine_version, "keeping the keys of many tasks", BULK_KEYS_FROM)
    if operation.over_ms and state.machine_version < RESUME_FROM:
        return too_early(state.machine_version, "a pace", RESUME_FROM)
    existing = state.of(Operations).find(operation.id)
    if existing is not None:
        if _request_of(existing) == _request_of(operation):
            return Started(existing.id, is_duplicate=True)
        return Refused(
            Refusal.OPERATION_CONFLICT,
            f"operation {existing.id} is known as another {existing.kind}: use another id",
            ("operation_conflict", existing.id, existing.kind),
        )
    if len(state.of(Operations).open) >= OPEN_MAX:
        return Refused(
            Refusal.OPERATIONS_FULL,
            f"{OPEN_MAX} operations are not finished yet, which is the limit: try again later",
            ("operations_full", OPEN_MAX),
        )
    operation.by = state.actor
    operation.due_ms = state.now.cluster_ms if operation.over_ms else 0
    if state.machine_version >= ERASING_FROM:
        operation.digest = _digest(operation)
    state.of(Operations).add(operation)
    return Started(operation.id, is_duplicate=False)


def _request_of(operation: Operation) -> tuple[object, ...]:
    """What must be equal if a request repeats the one that has started *operation*."""
    options = operation.keeps_keys, operation.keeps_signals, operation.over_ms, operation.from_step
    selection = operation.queue, operation.type, _digest(operation)
    choices = operation.accepted, operation.takes_overtaken, operation.from_start
    return operation.kind, selection, options, choices


def _digest(operation: Operation) -> bytes | None:
    """The digest of the filter. A finished operation may have only that, and no filter."""
    filter_ = operation.filter
    return operation.digest if filter_ is None else digest_of(Packer().pack(filter_.plain))


def next_step_ms(state: State) -> int | None:
    """The cluster time at which an operation can go on, or an erasure needs one more entry."""
    operations = state.of(Operations)
    if operations.erase_before > state.now.index:
        return state.now.cluster_ms
    operation = operations.current
    if operation is None or operation.awaits_matches or operation.reads_archive:
        return None
    if filtered_actions.awaits_children(state):
        return None
    return max(state.now.cluster_ms, operation.due_ms)


def advance(state: State) -> bool:
    """Advance the oldest unfinished operation by one step. Return False if none can go on."""
    operation = state.of(Operations).current
    if operation is None or operation.awaits_matches or operation.reads_archive:
        return False
    if operation.due_ms > state.now.cluster_ms:
        return False
    if filtered_actions.awaits_children(state):
        return deleting.delete_next(state)
    if operation.due_ms and not operation.over_ms and not quota.has_space_to_resume(state):
        pacing.wait_for_space(operation, state.now.cluster_ms)  # This saves the leader a search.
        return True
    if archived_tasks.may_match(state, operation):
        operation.reads_archive = True  # From now on, the leader searches for it.
        return False
    state.actor = operation.by
    if operation.filter is not None:
        filtered_actions.advance(state, operation, operation.filter)
    else:
        _advance(state, operation)
    state.actor = None
    return True


def next_removal_ms(state: State) -> int | None:
    """The cluster time at which the next finished operation is forgotten."""
    operations = state.of(Operations)
    return operations.forget_ms() if operations.finished else None


def remove_due(state: State) -> bool:
    """Forget an operation that finished long ago."""
    operations = state.of(Operations)
    return bool(operations.finished) and operations.forget_due(state.now.cluster_ms)


def _advance(state: State, operation: Operation) -> None:
    """Advance an operation that has no filter: change one task, or skip some that do not match."""
    scan = _SCANS[operation.kind]
    for examined, (cursor, task) in enumerate(scan.find(state, operation), start=1):
        operation.cursor = cursor
        if task is not None:
            # `total` may grow: a task that was running at the start may be waiting by now.
            operation.count(task)
            # `scan.act` modifies the collection that this loop iterates over, so return afterwards.
            scan.act(state, operation, task)
            return
        if examined == SKIPPED_A_STEP_MAX:
            return
    state.of(Operations).finish(operation, state.now.cluster_ms)


class _Scan(NamedTuple):
    """The functions with which one type of operation finds its tasks and changes them."""

    # For each record that it examines, this yields the new cursor, and the task if it matches.
    find: Callable[[State, Operation], Iterator[tuple[int, Task | None]]]
    act: Callable[[State, Operation, Task], None]


def _waiting(state: State, operation: Operation) -> Iterator[tuple[int, Task | None]]:
    """Find the tasks of a purge. Also adds the waiting tasks that must stay to `skipped`."""
    listing = state.tables.listing
    for number, task in listing.before(operation.cursor, TaskFilter(queue=operation.queue)):
        if task is None:
            yield number, None
            continue
        is_replaced = state.of(DebounceKeys).is_replaced_after(task, operation.end)
        waits = task.status in WAITING and not is_replaced
        stays = task.spec.has_steps or ancestors.is_in_compensation(
            ancestors.lineage(state, operation, task)
        )
        if waits and stays and state.machine_version >= ERASING_FROM:
            operation.skipped += 1
        yield number, task if waits and not stays else None


def _dead(state: State, operation: Operation) -> Iterator[tuple[int, Task | None]]:
    filter_ = TaskFilter(queue=operation.queue, type=operation.type)
    for task in state.tables.dead.after(operation.cursor):
        if task.sort_key > operation.end:
            return
        is_match = filter_.select((task,)) and retries.is_retryable(state, task)
        yield task.sort_key, task if is_match else None


def _purge(state: State, _operation: Operation, task: Task) -> None:
    transitions.delete(state, task)


def _retry(state: State, operation: Operation, task: Task) -> None:
    retries.begin_anew(state, task, keeps_keys=operation.keeps_keys, visible=operation.visible)


_SCANS: Mapping[OperationKind, _Scan] = MappingProxyType(
    {OperationKind.PURGE: _Scan(_waiting, _purge), OperationKind.RETRY_DEAD: _Scan(_dead, _retry)}
)
