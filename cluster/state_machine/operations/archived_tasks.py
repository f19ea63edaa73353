"""How an operation reaches archived tasks, although applying a log entry must not read the archive.

Once the archive may have a match, the leader does the operation's search, in memory too, and
proposes the next tasks with their rows. The state machine checks each of them again.

Only the leader knows which bodies no node has, so it also searches for the filter `is_damaged`.
It always searches for an erasure, a resume and a cancel of failed tasks, which need the ancestors
too, and for an operation with a pace.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Any, ClassVar, Final

from quorate.base.values.payloads import Stored
from quorate.base.values.rule_versions import (
    ARCHIVE_FROM,
    CHILD_RETRIES_FROM,
    SAFE_RESUME_FROM,
    TREES_FROM,
)
from quorate.cluster.state_machine.archive import lookups, rows
from quorate.cluster.state_machine.archive.block_filter import classes_of
from quorate.cluster.state_machine.archive.commands import WithRows
from quorate.cluster.state_machine.archive.records import Archive, Found
from quorate.cluster.state_machine.archive.search import BLOCK_WORK, Search
from quorate.cluster.state_machine.commands import Command, Noted
from quorate.cluster.state_machine.memory import quota
from quorate.cluster.state_machine.model import FAILED, TaskStatus
from quorate.cluster.state_machine.operations import ancestors, pacing, resumes
from quorate.cluster.state_machine.operations.filtered_actions import (
    action_of,
    awaits_children,
    change,
    concerns,
    decide,
)
from quorate.cluster.state_machine.operations.overtaking import Overtaking
from quorate.cluster.state_machine.operations.records import Operation, OperationKind, Operations
from quorate.cluster.state_machine.queries import EXAMINED_MAX, Query
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.records.task_index import SearchStep
from quorate.cluster.state_machine.records.tasks import Task, is_dead_letter, steps_of
from quorate.cluster.state_machine.records.text_search import with_content
from quorate.cluster.state_machine.registry import UPKEEP, answers, handles
from quorate.cluster.state_machine.scope import Hides, all_queues
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import cancel_requests, restoring, retries
from quorate.cluster.state_machine.tasks.commands import Retry
from quorate.cluster.state_machine.workflows.steps import (
    child_retries,
    compensations,
    dormancy,
    erased_children,
    family,
)
from quorate.cluster.state_machine.workflows.steps.child_retries import Obstacle, Relatives

BYTES_MAX: Final = 400_000  # Of the tasks that one command changes: about 400 small ones.
ROWS_BYTES_MAX: Final = 4 << 20  # Of their rows, which repeat what tasks share in memory.
_WITH_ANCESTORS: Final = (
    OperationKind.ERASE,
    OperationKind.RETRY_CHILDREN,
    OperationKind.RESUME,
    OperationKind.CANCEL_FAILED,
)
_STEPS_PER_TASK_COST: Final = 10  # Examining this many steps costs as much as examining one task.
_WAITING: Final = (OperationKind.RETRY_CHILDREN, OperationKind.RESUME, OperationKind.CANCEL_FAILED)
_REMOVING: Final = (OperationKind.DELETE, OperationKind.ERASE)


def may_match(state: State, operation: Operation) -> bool:
    """Whether the leader must search: the archive may have a match, or *operation* needs that."""
    is_damaged = operation.filter is not None and operation.filter.is_damaged
    if is_damaged or operation.over_ms or operation.kind in _WITH_ANCESTORS:
        return True
    if not state.of(Archive).tasks or operation.kind is OperationKind.PURGE:
        return False
    classes = classes_of(state, _filter_of(state, operation))
    return any(map(action_of(operation).applies_to_archived, classes))


@dataclass(frozen=True, slots=True)
class ActOnFound(Command[Noted]):
    """Advance an operation from the cursor *start* to *end*, and let it change these tasks."""

    op: ClassVar[str] = "act_on_found"
    operation_id: str
    start: int
    end: int | None  # The next cursor; None if the search is over.
    tasks: tuple[tuple[str, int], ...]  # The id and the number of each.
    # The numbers of those that a resume leaves out: see `overtaking.py`.
    overtaken: tuple[int, ...] = field(default=(), metadata={"since": 12})


def _described(command: ActOnFound) -> dict[str, Any]:
    return {"operation_id": command.operation_id, "found": len(command.tasks)}


@handles(
    ActOnFound, code=59, since=ARCHIVE_FROM, traffic=UPKEEP, scope=all_queues, describe=_described
)
def act_on_found(state: State, command: ActOnFound) -> Noted:
    """Change the tasks that still match. In a full cluster, wait; earlier rules end early."""
    operation = waiting(state)
    expected = command.operation_id, command.start
    if operation is None or (operation.id, operation.cursor) != expected:
        return Noted(is_news=False)
    # A task may have been archived since the search. The leader then searches again.
    lookups.require(state, [task_id for task_id, _ in command.tasks])
    end, relatives = command.end, Relatives(state)
    if _needs_ancestors(state, operation):
        # Finding the ancestors may raise `NotLookedUp`, so it must come before any change.
        for task_id, _ in command.tasks:
            if task := lookups.known_task(state, task_id):
                list(relatives.lineage(task))
    relatives.find = lookups.known_task  # From here on, a lookup must not raise.
    state.actor = operation.by
    done_before, overtaking = operation.done, _overtaking(state, relatives, operation)
    for task in _targets(state, operation, command):
        if _must_wait(state, operation, relatives, task):
            state.actor, operation.cursor = None, max(operation.cursor, task.number - 1)
            pacing.wait_for_space(operation, state.now.cluster_ms)
            return Noted(is_news=True)
        # A later task may have arrived since the search.
        is_overtaken = task.number in command.overtaken or overtaking.by_due_task(task)
        if not _change(state, operation, relatives, task, is_overtaken=is_overtaken):
            operation.is_cut_short, end = True, None
            break
    state.actor = None
    if end is None and awaits_children(state):
        end = 0  # The next search finds nothing, and ends the operation.
    if end is not None:
        operation.cursor = end
        if operation.over_ms:
            pacing.rest(operation, operation.done - done_before, state.now.cluster_ms)
    elif operation.kind is OperationKind.ERASE:
        operation.emptied_ms = state.now.wall_ms
    else:
        state.of(Operations).finish(operation, state.now.cluster_ms)
    return Noted(is_news=True)


def _must_wait(state: State, operation: Operation, relatives: Relatives, task: Task) -> bool:
    """Whether *task* would take space that unfinished tasks need in order to end.

    A task in memory goes on if they may be waiting for it, or if it needs no space for steps.
    """
    if operation.kind not in _WAITING or not state.protected.is_on:
        return False
    if quota.has_space_to_resume(state):
        return False
    if operation.kind is OperationKind.CANCEL_FAILED:
        return task.spec.has_steps and restoring.is_archived(state, task)
    is_archived = any(restoring.is_archived(state, one) for one in relatives.lineage(task))
    return is_archived or (task.spec.has_steps and is_dead_letter(task) and not task.has_key)


def _overtaking(state: State, relatives: Relatives, operation: Operation) -> Overtaking:
    return Overtaking(state, relatives, operation.kind, takes_overtaken=operation.takes_overtaken)


def _needs_ancestors(state: State, operation: Operation) -> bool:
    return operation.kind in _WITH_ANCESTORS and state.machine_version >= CHILD_RETRIES_FROM


def _change(
    state: State, operation: Operation, relatives: Relatives, task: Task, *, is_overtaken: bool
) -> bool:
    """Apply the operation to *task*. Return False if the cluster has no space for it."""
    if operation.kind is OperationKind.RETRY_CHILDREN and state.machine_version < SAFE_RESUME_FROM:
        return _retry_child(state, operation, relatives, task)
    if operation.kind in (OperationKind.RESUME, OperationKind.RETRY_CHILDREN):
        return _resume(state, operation, relatives, task, is_overtaken=is_overtaken)
    if operation.kind is OperationKind.CANCEL_FAILED:
        _cancel(state, operation, relatives, task)
        return True
    if operation.kind not in _REMOVING and restoring.refuse_retry(state, task):
        return False
    if _needs_ancestors(state, operation):
        erased_children.note(state, list(relatives.lineage(task)))
        relatives.archived[task.id] = None
    change(state, operation, task)
    return True


def _retry_child(state: State, operation: Operation, relatives: Relatives, child: Task) -> bool:
    """Retry or skip *child*. As in `_change`, False means only that there is no space."""
    if dormancy.objection(state, child):
        operation.skipped += 1
        return True
    visible = operation.visible
    path = child_retries.plan(state, relatives, child, visible, may_be_alone=operation.may_be_alone)
    if isinstance(path, Obstacle):
        if not path.is_resumed:
            operation.skipped += 1
        return True
    retry = Retry(child.id, keeps_keys=operation.keeps_keys, visible=visible)
    if retries.carry_out(state, relatives, child, path, retry):  # It returns a refusal, or None.
        return False
    operation.count(child)
    return True


def _resume(
    state: State, operation: Operation, relatives: Relatives, task: Task, *, is_overtaken: bool
) -> bool:
    """Resume *task*, or count why it stays. As in `_change`, False means that there is no space."""
    retry = resumes.retry_of(operation, task.id)
    path = resumes.plan(state, relatives, task, retry, operation.group)
    if path == "compensated":
        operation.compensated += 1
        return True
    if excluded := resumes.nearest_excluded(operation, relatives, task):
        if excluded is task:  # The descendants of an excluded task are not counted.
            operation.skipped += 1
        return True
    if isinstance(path, str):  # A `resumes.LeftOut`: the reason for leaving the task out.
        if path in ("skipped", "cancelled", "unfinished"):
            operation.skipped += 1
        elif path == "cut_off":
            operation.cut_off += 1
        return True
    if is_overtaken:
        operation.overtaken += 1
        return True
    if run := resumes.exclusive_run(state, task, path):
        # Runs of this schedule must not overlap, so only the oldest one is resumed.
        is_oldest = run.schedule not in operation.schedules
        operation.schedules[run.schedule] = None
        if run.is_busy or not is_oldest:
            operation.skipped += 1
            return True
    if retries.carry_out(state, relatives, task, path, retry):  # It returns a refusal, or None.
        return False
    operation.count(task)
    return True


def _cancel(state: State, operation: Operation, relatives: Relatives, task: Task) -> None:
    """Cancel a failed task, unless it compensates or the cancel of an ancestor reaches it."""
    above = child_retries.cancelled_ancestor(relatives, task)
    if above is not None and above.status is not TaskStatus.CANCELLED:
        return
    refused = cancel_requests.refusal(state, task)
    pairs = pairwise(relatives.lineage(task))
    path = [(parent, family.step_of(parent, child)) for child, parent in pairs]
    if refused or any(step and compensations.is_spared(parent, step) for parent, step in path):
        operation.skipped += 1
    else:
        cancel_requests.carry_out(state, task, relatives)
        operation.count(task)


def _targets(state: State, operation: Operation, command: ActOnFound) -> Iterator[Task]:
    """The tasks to change. A deletion chooses them all first, while their ancestors exist."""
    # The leader has checked `is_damaged`, and the text.
    filter_ = _filter_of(state, operation)._replace(is_damaged=False)
    numbers = {number: None for _, number in command.tasks}
    chooses_first = operation.kind is OperationKind.DELETE and state.machine_version >= TREES_FROM
    chosen: dict[Task, None] = {}
    for task_id, number in command.tasks:
        if chooses_first and number < (command.end or 0):  # An ancestor, whose turn comes later.
            continue
        task = lookups.known_task(state, task_id)
        if task is None or task.number != number or not ancestors.selected(filter_, [task]):
            continue
        chain = ancestors.lineage(state, operation, task)
        matching = ancestors.selected(filter_, chain[:-1])
        above = [ancestor for ancestor in matching if ancestor.number in numbers]
        task = decide(state, operation, chain, above)
        if task is not None and chooses_first:
            chosen[task] = None
        elif task is not None:
            yield task
    yield from chosen


def waiting(state: State) -> Operation | None:
    """The current operation, if the leader must search for it."""
    operation = state.of(Operations).current
    is_waiting = operation is not None and operation.reads_archive
    return operation if is_waiting and not awaits_children(state) else None


class Selection:
    """The tasks that the leader has found for one command, with the rows of the archived ones."""

    def __init__(self, state: State) -> None:
        self.tasks: dict[Task, None] = {}
        self.found: list[Found] = []  # The rows that the command carries, also those of ancestors.
        self.examined = 0  # The cost of the search so far.
        self._newest_block = state.of(Archive).newest_block
        self._size = 0  # The memory of `tasks`, in bytes.
        self._carried = 0  # The size of `found`, in bytes.
        self._relatives = Relatives(state, self._read_ancestor)
        self._ancestors: dict[Task, None] = {}  # Those whose steps are counted in `examined`.

    def add(self, task: Task, search: Search) -> None:
        """Add a task that *search* has found, or one that is in memory."""
        if task not in self.tasks:
            self.tasks[task] = None
            self.found.append(
                search.rows.get(task.number) or Found(task.id, self._newest_block, ())
            )
            self._size += sizes.task_bytes(task)
            self._carried += _carried_bytes(self.found[-1])

    def add_lineage(self, task: Task) -> None:
        """Add the rows of the archived ancestors of *task*, and count the work for all of them."""
        for ancestor in list(self._relatives.lineage(task))[1:]:
            self.examined += ancestors.ANCESTOR_COST
            if ancestor not in self._ancestors and (steps := steps_of(ancestor)):
                self._ancestors[ancestor] = None
                self.examined += len(steps.by_name) // _STEPS_PER_TASK_COST

    def _read_ancestor(self, state: State, task_id: str) -> Task | None:
        found = lookups.read(state, task_id)
        self.found.append(found)
        self._carried += _carried_bytes(found)
        self.examined += BLOCK_WORK
        if not found.rows:
            return None
        _, _, row = found.rows[-1]
        return rows.unpack(row)

    @property
    def is_full(self) -> bool:
        """Whether the search must stop."""
        is_large = self._size >= BYTES_MAX or self._carried >= ROWS_BYTES_MAX
        return is_large or self.examined >= EXAMINED_MAX


@dataclass(frozen=True, slots=True)
class PlanAction(Query[Command[Noted] | None]):
    """The command for which the current operation waits; None if it does not wait."""

    skips_lost_bodies: ClassVar[bool] = True
    lost: Callable[[], Collection[Stored]] = tuple  # The bodies that no node has.


@answers(PlanAction, scope=all_queues, hides=Hides.NOTHING)
def plan_action(state: State, query: PlanAction) -> Command[Noted] | None:
    """Find the next tasks that the operation changes."""
    operation = waiting(state)
    if operation is None:
        return None
    filter_ = _filter_of(state, operation)
    search = search_of(state, operation, query.lost())
    selection, end, cursor = Selection(state), None, operation.cursor
    overtaking, overtaken = _overtaking(state, Relatives(state, lookups.read_task), operation), []
    for step in with_content(_scan(search, operation), filter_, state.read):
        if step.task is not None and concerns(state, operation, step.task):
            # A turn ends only at a further task, so that no rest follows the last one.
            if operation.over_ms and len(selection.tasks) >= pacing.tasks_a_turn(operation):
                end = cursor
                break
            selection.add(step.task, search)
            _add_ancestors(state, operation, step.task, search, selection)
            if _needs_ancestors(state, operation):
                selection.add_lineage(step.task)
            if overtaking.by_any_task(step.task):
                overtaken.append(step.task.number)
        selection.examined += step.examined + step.surcharge
        cursor = step.cursor
        if selection.is_full or overtaking.examined >= EXAMINED_MAX:
            end = cursor
            break
    tasks = list(selection.tasks)
    if end is None and tasks and filter_.is_damaged:
        end = tasks[-1].number  # Their blocks must still be rewritten.
    if operation.kind is OperationKind.ERASE and (tasks or end is not None):
        # Until they have gone, its tasks may get children, which the next search must find.
        end = state.newest_number if end is None else min(end, state.newest_number)
    named = tuple([(task.id, task.number) for task in tasks])
    command = ActOnFound(operation.id, operation.cursor, end, named, tuple(overtaken))
    return WithRows(command, tuple(selection.found))


def _add_ancestors(
    state: State, operation: Operation, task: Task, search: Search, selection: Selection
) -> None:
    """Add the ancestors of *task* that match the filter too."""
    filter_ = _filter_of(state, operation)
    above = ancestors.lineage(state, operation, task)[:-1]
    selection.examined += len(above) * ancestors.ANCESTOR_COST
    new = [ancestor for ancestor in above if ancestor not in selection.tasks]
    candidates = iter([SearchStep(0, 0, ancestor) for ancestor in ancestors.selected(filter_, new)])
    for step in with_content(candidates, filter_, state.read):
        selection.examined += step.examined + step.surcharge
        if step.task is not None:
            selection.add(step.task, search)


def search_of(state: State, operation: Operation, lost: Collection[Stored]) -> Search:
    """The search for the tasks of *operation*."""
    among = action_of(operation).applies_to_archived
    return Search(state, _filter_of(state, operation), among=among, lost=lost)


def _carried_bytes(found: Found) -> int:
    return sum([len(row) for _, _, row in found.rows])


def _scan(search: Search, operation: Operation) -> Iterator[SearchStep]:
    if operation.kind is OperationKind.RETRY_DEAD:
        for step in search.dead(operation.cursor, 1):
            if step.cursor > operation.end:
                return
            yield step
    elif action_of(operation).is_oldest_first:
        yield from search.oldest_first(operation.cursor)
    else:
        yield from search.newest_first(operation.cursor)


def _filter_of(state: State, operation: Operation) -> TaskFilter:
    if operation.filter is None:
        return TaskFilter(FAILED, operation.queue, operation.type)
    return operation.filter.in_wall_time(state.calendar_offset_ms)
