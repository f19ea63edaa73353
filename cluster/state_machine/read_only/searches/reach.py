"""Counts the descendants that a cancel or a deletion would reach. It changes nothing.

Each query examines a limited number of tasks. The caller asks again with the result's `next`.
A *match* is a task that the action selects directly, by its id or by the filter.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Container, Iterator
from dataclasses import dataclass
from typing import ClassVar, Final, Literal, NamedTuple

from quorate.base.values.payloads import Stored
from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.archive.records import NEVER, Archive
from quorate.cluster.state_machine.archive.search import BLOCK_WORK, Search
from quorate.cluster.state_machine.model import FAILED
from quorate.cluster.state_machine.operations import ancestors, deleting, filtered_actions
from quorate.cluster.state_machine.operations.records import Operation, OperationKind
from quorate.cluster.state_machine.queries import EXAMINED_MAX, Query, Sees
from quorate.cluster.state_machine.records.steps import children_of
from quorate.cluster.state_machine.records.task_filter import ANY_TASK, TaskFilter
from quorate.cluster.state_machine.records.task_index import SearchStep
from quorate.cluster.state_machine.records.tasks import Task, steps_of
from quorate.cluster.state_machine.records.text_search import with_content
from quorate.cluster.state_machine.registry import answers
from quorate.cluster.state_machine.scope import Hides, Scope, UsesQueue
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import cancellation
from quorate.cluster.state_machine.workflows.steps import child_retries, compensations
from quorate.cluster.state_machine.workflows.steps.steps import STEPS_A_UNIT

_TASK_WORK: Final = 5  # The cost of counting a task.
_PARENT_WORK: Final = 25  # The cost of searching its children.

Figure = Literal[
    "named",  # Tasks with the given ids to which the action applies.
    "not_own",  # Matches that `CountTasks` counts, but that are descendants or are skipped.
    "workflows",  # Other matches that have descendants to count.
    "children",
    "compensating",  # This figure and the next count a part of `children`.
    "unfinished",
    "hidden",  # Children in queues that the reader may not see.
    "of_hidden",  # Matches whose parent is in a hidden queue.
    "skipped",
    "uncancelled",  # Matching workflows that a deletion skips, because they have not ended.
    "half_undone",  # Deleted workflows that have failed in a compensation.
]


class Parent(NamedTuple):
    """A task whose children are still to be counted."""

    id: str
    after: int  # The number from which the search goes on.
    is_uncounted: bool  # Whether its first child makes it one of `workflows`.
    is_compensating: bool
    compensations: Container[str]  # The ids of its children that are open compensations.


class Cursor(NamedTuple):
    """Where the count goes on."""

    cursor: int = 0  # The number of the last match, or how many of the ids are done.
    parents: tuple[Parent, ...] = ()


class Reach(NamedTuple):
    """What one step has counted."""

    figures: Counter[Figure]
    counted: tuple[int, ...]  # The numbers to add to `CountReach.counted`.
    next: Cursor | None
    spared: tuple[str, ...] = ()  # The names of the compensations that a cancel lets go on.


@dataclass(frozen=True, slots=True)
class CountReach(Query[Reach]):
    """The descendants of the tasks that match a filter, or of those with these ids."""

    skips_lost_bodies: ClassVar[bool] = True
    action: OperationKind
    filter: TaskFilter | None = None
    ids: tuple[str, ...] = ()
    place: Cursor = Cursor()  # noqa: RUF009 - It is a tuple.
    counted: Container[int] = ()  # Tasks that earlier steps have counted, and that may come again.
    lost: Callable[[], Collection[Stored]] = tuple  # The bodies that no member has.
    sees: Sees | None = None


def _scope(query: CountReach) -> Scope:
    return () if query.filter is None else (UsesQueue(query.filter.queue),)


@answers(CountReach, scope=_scope, hides=Hides.RECORDS)
def count_reach(state: State, query: CountReach) -> Reach:
    """Go from the oldest match to the newest, so that a task comes before its descendants."""
    count = _Count(state, query)
    cursor = query.place.cursor
    count.descend()  # First finish the parents that the previous query has left.
    candidates = () if count.is_exhausted else count.candidates(cursor)
    for step in candidates:
        cursor = step.cursor
        count.examined += step.examined + step.surcharge
        if step.task is not None:
            count.add_candidate(step.task)
            count.descend()
        if count.is_exhausted:
            break
    place = Cursor(cursor, tuple(count.parents)) if count.is_exhausted else None
    return Reach(count.figures, tuple(count.counted), place, tuple(count.spared))


class _Count:
    """One query's part of the count. `parents` is the stack of its depth-first search.

    Many figures are counted by adding a condition, which adds 1 if it holds.
    """

    def __init__(self, state: State, query: CountReach) -> None:
        self.figures = Counter[Figure]()
        self.counted: dict[int, None] = {}
        self.spared: dict[str, None] = {}
        self.parents = list(query.place.parents)
        self.examined = 0
        self._state, self._query = state, query
        self._relatives = child_retries.Relatives(state, lookups.read_task)
        self._action = filtered_actions.action_for(query.action, query.filter or ANY_TASK)
        self._is_deletion = query.action is OperationKind.DELETE
        self._filter = query.filter and query.filter.in_wall_time(state.calendar_offset_ms)
        # A stand-in that never runs, with which to ask the rules of real operations.
        self._operation = Operation(
            id="", kind=query.action, queue=None, type=None, cursor=0, end=NEVER, total=0
        )
        self._operation.filter = query.filter
        if self._is_deletion:
            self._operation.descendants_in = ("*",)

    @property
    def is_exhausted(self) -> bool:
        relatives = self._relatives
        work = relatives.scanned // STEPS_A_UNIT + BLOCK_WORK * len(relatives.archived)
        return self.examined + work >= EXAMINED_MAX

    def candidates(self, cursor: int) -> Iterator[SearchStep]:
        state, criteria = self._state, self._filter
        if criteria is None:
            for at, task_id in enumerate(self._query.ids[cursor:], start=cursor + 1):
                task = lookups.read_task(state, task_id)
                yield SearchStep(at, BLOCK_WORK, task if task and self._sees(task) else None)
        elif criteria := self._filter_to_search(criteria):
            among, lost = self._action.applies_to_archived, self._query.lost()
            search = Search(state, criteria, among=among, lost=lost)
            yield from with_content(search.oldest_first(cursor), criteria, state.read)

    def add_candidate(self, task: Task) -> None:
        applies = self._action.applies(self._state, task)
        if self._is_deletion and not applies and not task.spec.is_child:
            self.figures["uncancelled"] += deleting.must_be_cancelled(self._state, task)
        if self._filter is None:
            # A task that is being cancelled can still be cancelled by force.
            applies |= not self._is_deletion and (task.status is FAILED or not task.status.is_final)
            if applies and self._mark_if_new(task):
                self.figures["named"] += 1
                self._add_match(task)
        elif task.spec.is_child and not self._is_target(task, self._filter):
            self.figures["not_own"] += applies
        elif applies:
            self._add_match(task)

    def descend(self) -> None:
        while self.parents and not self.is_exhausted:
            self._count_children(self.parents.pop())

    def _filter_to_search(self, criteria: TaskFilter) -> TaskFilter | None:
        """The filter to search by, or None. Plain tasks add nothing to the figures."""
        queues = self._state.tables.queues.by_name.values()
        if _has_children(self._state) or (
            self._is_deletion and any(queue.workflows_waiting for queue in queues)
        ):
            return criteria
        has_use = self._is_deletion and criteria.status in (None, FAILED)
        return criteria._replace(status=FAILED) if has_use else None

    def _add_match(self, task: Task) -> None:
        parent = None if self._query.sees is None else self._relatives.parent_of(task)
        if parent is not None and not self._sees(parent):
            self.figures["of_hidden"] += 1
        self._push_parent(task, is_match=True, is_compensating=False)

    def _is_target(self, child: Task, criteria: TaskFilter) -> bool:
        """Whether the action would take a matching child by itself. Count it if it is skipped."""
        state, operation = self._state, self._operation
        if child.number in self.counted or child.number in self._query.counted:
            return False
        if not filtered_actions.concerns(state, operation, child):
            return False
        line = ancestors.lineage(state, operation, child)
        selected = [SearchStep(0, 0, task) for task in ancestors.selected(criteria, line[:-1])]
        checked = list(with_content(iter(selected), criteria, state.read))
        self.examined += len(line) * ancestors.ANCESTOR_COST
        self.examined += sum([step.examined + step.surcharge for step in checked])
        above = [step.task for step in checked if step.task]
        target = filtered_actions.target_of(state, operation, line, above)
        self.figures["skipped"] += target.is_skipped
        return target.task is child

    def _push_parent(self, task: Task, *, is_match: bool, is_compensating: bool) -> None:
        """If *task* is a workflow, count what its steps tell, and note it in `parents`."""
        steps = steps_of(task)
        if steps is None or not task.spec.has_steps:
            return
        self.examined += len(steps.by_name) // _TASK_WORK
        if self._is_deletion:
            self.figures["half_undone"] += compensations.is_unfinished(task)
        elif not (is_compensating or task.status.is_final):  # Its end has cancelled all children.
            self.spared |= dict.fromkeys(cancellation.spared_steps(steps))
        undoing = [step for step in steps.open_steps() if ancestors.is_compensation(task, step)]
        ids = dict.fromkeys(children_of(undoing))
        self.parents.append(Parent(task.id, task.number, is_match, is_compensating, ids))

    def _count_children(self, parent: Parent) -> None:
        criteria = TaskFilter(parent=parent.id)
        search = Search(
            self._state, criteria, among=lambda of: self._is_deletion or of.status is FAILED
        )
        self.examined += _PARENT_WORK
        for step in search.children(parent.after):
            self.examined += step.examined
            if step.task is not None and self._is_reached(step.task):
                self.figures["workflows"] += parent.is_uncounted
                parent = parent._replace(is_uncounted=False)
                self._add_child(parent, step.task)
            if self.is_exhausted and step.cursor > parent.after:
                self.parents.append(parent._replace(after=step.cursor))
                return

    def _is_reached(self, child: Task) -> bool:
        """Whether the action reaches *child* for the first time. If so, it is marked as counted."""
        is_meant = self._is_deletion or child.status is FAILED or not child.status.is_final
        return is_meant and self._mark_if_new(child)

    def _add_child(self, parent: Parent, child: Task) -> None:
        self.examined += _TASK_WORK
        if not self._sees(child):
            self.figures["hidden"] += 1
            return
        is_unfinished = not child.status.is_final
        is_compensating = parent.is_compensating or child.id in parent.compensations
        self.figures["children"] += 1
        self.figures["compensating"] += is_unfinished and is_compensating
        self.figures["unfinished"] += is_unfinished
        self._push_parent(child, is_match=False, is_compensating=is_compensating)

    def _mark_if_new(self, task: Task) -> bool:
        """Mark *task* as counted. Return False if it was counted before."""
        if task.number in self.counted or task.number in self._query.counted:
            return False
        # Only a task that the search may still find as a match can come again.
        if self._filter is None or self._filter._replace(is_damaged=False).select([task]):
            self.counted[task.number] = None
        return True

    def _sees(self, task: Task) -> bool:
        return self._query.sees is None or self._query.sees(task.spec.queue)


def _has_children(state: State) -> bool:
    in_memory = state.tables.listing.children
    return bool(in_memory) or any(task_class.is_child for task_class in state.of(Archive).classes)
