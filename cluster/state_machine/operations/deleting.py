"""Deletes tasks on request, and then their descendants. Expiry and eviction never come here.

A deleted workflow leaves an `Orphans` record, and its children follow a few in each log entry. A
child that is unfinished is being cancelled, so its deletion is *deferred* until it has ended.

Children are found by the id of their parent, so those of discarded steps are too. Ids can be used
again, but numbers cannot: only a task that was added while the deleted one existed is its child.
"""

from __future__ import annotations

from collections.abc import Iterator

from quorate.base.values.new_task import NO_EXTRAS
from quorate.base.values.rule_versions import (
    DELETING_FROM,
    TREES_FROM,
    UNDELETED_WORKFLOWS_FROM,
)
from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.archive.records import Archive
from quorate.cluster.state_machine.commands import Refusal, Refused
from quorate.cluster.state_machine.descriptions import all_fields
from quorate.cluster.state_machine.model import PROCESSING
from quorate.cluster.state_machine.operations.records import Operation, Operations
from quorate.cluster.state_machine.queue_patterns import matches
from quorate.cluster.state_machine.records.task_index import PAGE_BITS
from quorate.cluster.state_machine.records.tasks import Task, is_dead_letter
from quorate.cluster.state_machine.registry import UPKEEP, handles
from quorate.cluster.state_machine.scope import of_task
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import cancellation, leases, restoring, transitions
from quorate.cluster.state_machine.tasks.commands import DeleteTask, Removed, RemoveDead
from quorate.cluster.state_machine.workflows.records import (
    Deletion,
    Deletions,
    KeptChildren,
    Orphans,
    Release,
)


@handles(RemoveDead, code=19, since=1, traffic=UPKEEP, scope=of_task, describe=all_fields)
def remove_dead(state: State, command: RemoveDead) -> Removed | Refused:
    """Remove a dead letter permanently."""
    task = lookups.named_task(state, command.task_id)
    if task is None:
        return leases.unknown(command.task_id)
    if not is_dead_letter(task):
        what = "a child" if task.spec.is_child else task.status
        return Refused(
            Refusal.NOT_REMOVABLE,
            f"task {task.id} is {what}: only a dead letter is removed",
            ("not_removable", task.id, task.status),
        )

    delete(state, task, requested(state, command.descendants_in))
    return Removed(task.id)


@handles(
    DeleteTask, code=60, since=DELETING_FROM, traffic=UPKEEP, scope=of_task, describe=all_fields
)
def delete_task(state: State, command: DeleteTask) -> Removed | Refused:
    """Remove a task permanently, as a bulk deletion would."""
    task = lookups.named_task(state, command.task_id)
    if task is None:
        return leases.unknown(command.task_id)
    if task.status is PROCESSING:
        return Refused(Refusal.NOT_REMOVABLE, f"task {task.id} is running: cancel it first")
    if must_be_cancelled(state, task):
        return Refused(
            Refusal.NOT_REMOVABLE,
            f"task {task.id} is a workflow that has not ended, and may have steps to undo: cancel"
            " it first, and delete it when it has ended",
        )

    delete(state, task, requested(state, command.descendants_in))
    return Removed(task.id)


def must_be_cancelled(state: State, task: Task) -> bool:
    """Whether *task* is an unfinished workflow, whose deletion would skip its compensations."""
    is_unfinished = task.spec.has_steps and not task.status.is_final
    return is_unfinished and state.machine_version >= UNDELETED_WORKFLOWS_FROM


def requested(
    state: State, queues: tuple[str, ...] | None, operation_id: str | None = None
) -> Deletion | None:
    """The current actor's request to delete the descendants in *queues*, if there is one."""
    if queues is None or state.machine_version < TREES_FROM:
        return None
    return Deletion(queues, state.actor, operation_id)


def delete(state: State, task: Task, deletion: Deletion | None) -> None:
    """Remove a task that is not running. With a *deletion*, its descendants follow."""
    restoring.restore(state, task)
    if deletion is None:
        transitions.delete(state, task)
        return
    cancellation.within(state, deletion.queues, transitions.delete_without_release, task)
    if task.spec.has_steps:
        orphans = Orphans(task.id, task.number, state.newest_number, deletion)
        state.of(Deletions).orphans.append(orphans)


def defer(state: State, task: Task, deletion: Deletion) -> None:
    """Delete an unfinished child later, when it has ended."""
    state.of(Deletions).deferred[task.number] = deletion
    if operation := _operation_of(state, deletion):
        operation.unfinished += 1


def child_ended(state: State, child: Task) -> None:
    """Queue the deferred deletion of *child*, unless the child was removed before its end."""
    deletion = state.of(Deletions).deferred.pop(child.number, None)
    if deletion is not None and child.status.is_final:
        parent = (child.extras or NO_EXTRAS).parent or ""
        later = Deletion(deletion.queues, deletion.by, operation_id=None)  # `defer` has counted it.
        # This range of numbers has only the child.
        state.of(Deletions).orphans.append(Orphans(parent, child.number - 1, child.number, later))


def needs_search(state: State) -> bool:
    """Whether the next children to delete may be archived: see `workflows/orphans.py`."""
    if not state.of(Deletions).orphans:
        return False
    first = state.of(Deletions).orphans[0]
    # The archive can have a child only if one of its pages covers a part of the range of numbers.
    page = next(state.of(Archive).pages.after((first.after >> PAGE_BITS) - 1), None)
    if page is None or page.number > first.until >> PAGE_BITS:
        return False
    child = next(in_memory(state, first), None)
    # If the very next number is a child in memory, no archived child can come before it.
    is_next = child is not None and child.number == first.after + 1
    return first.after < first.until and not is_next


def in_memory(state: State, orphans: Orphans) -> Iterator[Task]:
    """Those of the *orphans* that are not archived, the oldest first."""
    listing = state.tables.listing
    for child in listing.children_after(orphans.parent, orphans.after):
        if child.number > orphans.until:
            return
        yield child


def delete_next(state: State) -> bool:
    """Handle the next orphan. Return False if there is none, or if the leader must find it."""
    pending = state.of(Deletions).orphans
    if not pending or needs_search(state):
        return False
    first = pending.popleft()
    child = next(in_memory(state, first), None)
    if child is not None:
        pending.appendleft(first._replace(after=child.number))
        delete_child(state, child, first.deletion)
    return True


def delete_child(state: State, child: Task, deletion: Deletion) -> None:
    """Delete the child of a deleted task, now or when it has ended. One in a hidden queue stays."""
    operation = _operation_of(state, deletion)
    if not matches(deletion.queues, child.spec.queue):
        parent = (child.extras or NO_EXTRAS).parent or ""
        state.of(KeptChildren).released.append(Release(child.id, parent))
        if operation is not None:
            operation.hidden += 1
    elif not child.status.is_final:
        defer(state, child, deletion)
    else:
        state.last_task = child.id
        actor, state.actor = state.actor, deletion.by
        delete(state, child, deletion)
        state.actor = actor
        if child.spec.has_steps:  # Its own children go next, so that the list stays short.
            state.of(Deletions).orphans.rotate(1)
        if operation is not None:
            operation.count(child)


def _operation_of(state: State, deletion: Deletion) -> Operation | None:
    return state.of(Operations).find(deletion.operation_id or "")
