"""How an operation reaches archived tasks, which no entry may read.

Once the archive may have a match, the leader does the operation's search, in memory too, and
proposes the next tasks with their rows. The state machine checks each of them again.

Only the leader knows which bodies no member has, so it also searches for the filter `is_damaged`.
It always searches for an erasure.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass
from typing import Any, ClassVar, Final

from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.archive.commands import WithRows
from quorate.cluster.state_machine.archive.search import Search, classes_of
from quorate.cluster.state_machine.commands import Command, Noted
from quorate.cluster.state_machine.model import FAILED
from quorate.cluster.state_machine.new_task import DEFAULT_NAMESPACE
from quorate.cluster.state_machine.operations.filtered_actions import (
    action_of,
    concerns,
    is_meant,
)
from quorate.cluster.state_machine.operations.records import Operation, OperationKind, Operations
from quorate.cluster.state_machine.payloads import Stored
from quorate.cluster.state_machine.queries import EXAMINED_MAX, Query
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.archive import Found
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.records.task_index import Look, with_error
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.records.text_search import with_text
from quorate.cluster.state_machine.registry import UPKEEP, answers, handles
from quorate.cluster.state_machine.rule_versions import ARCHIVE_FROM
from quorate.cluster.state_machine.scope import Hides, all_queues
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import restoring

BYTES_MAX: Final = 400_000  # Of the tasks that one command changes: about 400 small ones.
ROWS_BYTES_MAX: Final = 4 << 20  # Of their rows, which repeat what tasks share in memory.
_REMOVING: Final = (OperationKind.DELETE, OperationKind.ERASE)


def may_match(state: State, operation: Operation) -> bool:
    """Whether the archive may have a task that *operation* would change."""
    is_erasure = operation.kind is OperationKind.ERASE
    if is_erasure or (operation.filter is not None and operation.filter.is_damaged):
        return True
    if not state.archive.tasks or operation.kind is OperationKind.PURGE:
        return False
    classes = classes_of(state, operation.namespace, _wanted(state, operation))
    return any(map(action_of(operation).applies_to_archived, classes))


@dataclass(frozen=True, slots=True)
class ActOnFound(Command[Noted]):
    """Move an operation on from the cursor *start*, and let it change these tasks."""

    op: ClassVar[str] = "act_on_found"
    operation_id: str
    start: int
    end: int | None  # The next cursor; None if the search is over.
    tasks: tuple[tuple[str, int], ...]  # The id and the number of each.


def _described(command: ActOnFound) -> dict[str, Any]:
    return {"operation_id": command.operation_id, "found": len(command.tasks)}


@handles(
    ActOnFound, code=59, since=ARCHIVE_FROM, traffic=UPKEEP, scope=all_queues, describe=_described
)
def act_on_found(state: State, command: ActOnFound) -> Noted:
    """Change the tasks that still match. A retry ends early when the cluster is full."""
    operation = waiting(state)
    if operation is None or (operation.id, operation.cursor) != (
        command.operation_id,
        command.start,
    ):
        return Noted(is_news=False)
    # One may have been archived since the search. The leader then searches again.
    lookups.require(state, DEFAULT_NAMESPACE, [task_id for task_id, _ in command.tasks])
    action, wanted, end = action_of(operation), _wanted(state, operation), command.end
    state.actor = operation.by
    for task_id, number in command.tasks:
        task = lookups.known_task(state, DEFAULT_NAMESPACE, task_id)
        if task is None or task.number != number or not _matches(wanted, task):
            continue
        if not is_meant(state, action, task, operation.end):
            operation.skipped += concerns(state, operation, task)
            continue
        if operation.kind not in _REMOVING and restoring.refuse_retry(state, task):
            operation.is_cut_short, end = True, None
            break
        restoring.restore(state, task)
        action.act(state, task)
        operation.done += 1
    state.actor = None
    operation.total = max(operation.total, operation.done)
    if end is not None:
        operation.cursor = end
    elif operation.kind is OperationKind.ERASE:
        operation.emptied_ms = state.now.wall_ms
    else:
        state.of(Operations).finish(operation, state.now.cluster_ms)
    return Noted(is_news=True)


def waiting(state: State) -> Operation | None:
    """The current operation, if the leader must search for it."""
    operation = state.of(Operations).current
    return operation if operation is not None and operation.reads_archive else None


@dataclass(frozen=True, slots=True)
class PlanAction(Query[Command[Noted] | None]):
    """The command for which the current operation waits; None if it does not wait."""

    skips_lost_bodies: ClassVar[bool] = True
    lost: Callable[[], Collection[Stored]] = tuple  # The bodies that no member has.


@answers(PlanAction, scope=all_queues, hides=Hides.NOTHING)
def plan_action(state: State, query: PlanAction) -> Command[Noted] | None:
    """Find the next tasks that the operation changes."""
    operation = waiting(state)
    if operation is None:
        return None
    wanted = _wanted(state, operation)
    search = search_of(state, operation, query.lost())
    tasks: list[Task] = []
    end, examined, size, carried = None, 0, 0, 0
    for look in with_text(_looks(search, operation), wanted.text, state.read):
        if look.task is not None and concerns(state, operation, look.task):
            tasks.append(look.task)
            size += sizes.task_bytes(look.task)
            carried += _carried_bytes(search.rows.get(look.task.number))
        examined += look.examined + look.surcharge
        if examined >= EXAMINED_MAX or size >= BYTES_MAX or carried >= ROWS_BYTES_MAX:
            end = look.cursor
            break
    if end is None and tasks and wanted.is_damaged:
        end = tasks[-1].number  # Their blocks must still be rewritten.
    if operation.kind is OperationKind.ERASE and (tasks or end is not None):
        # Until they have gone, its tasks may get children, which the next search must find.
        end = state.newest_number if end is None else min(end, state.newest_number)
    named = tuple([(task.id, task.number) for task in tasks])
    newest = state.archive.newest_block
    found = [search.rows.get(task.number) or Found(task.id, newest, ()) for task in tasks]
    return WithRows(ActOnFound(operation.id, operation.cursor, end, named), tuple(found))


def search_of(state: State, operation: Operation, lost: Collection[Stored]) -> Search:
    """The search for the tasks of *operation*."""
    among = action_of(operation).applies_to_archived
    return Search(state, operation.namespace, _wanted(state, operation), among=among, lost=lost)


def _carried_bytes(found: Found | None) -> int:
    return 0 if found is None else sum([len(row) for _, _, row in found.rows])


def _looks(search: Search, operation: Operation) -> Iterator[Look]:
    if operation.kind is OperationKind.RETRY_DEAD:
        for look in search.dead(operation.cursor, 1):
            if look.cursor > operation.end:
                return
            yield look
    elif action_of(operation).is_oldest_first:
        yield from search.oldest_first(operation.cursor)
    else:
        yield from search.newest_first(operation.cursor)


def _matches(wanted: TaskFilter, task: Task) -> bool:
    wanted = wanted._replace(is_damaged=False)  # The leader has checked that.
    return any(look.task for look in with_error(wanted.select((task,)), wanted))


def _wanted(state: State, operation: Operation) -> TaskFilter:
    if operation.filter is None:
        return TaskFilter(FAILED, operation.queue, operation.type)
    return operation.filter.in_wall_time(state.calendar_offset_ms)
