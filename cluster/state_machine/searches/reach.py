"""Counts the descendants that a retry, a cancel or a deletion would reach. It changes nothing.

Each query examines a limited number of tasks. The caller asks again with the result's `next`.
A *match* is a task that the action selects directly, by its id or by the filter.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Container, Iterator
from dataclasses import dataclass
from typing import ClassVar, Final, Literal, NamedTuple

from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.archive.records import NEVER, Archive
from quorate.cluster.state_machine.archive.search import BLOCK_WORK, Search
from quorate.cluster.state_machine.model import COMPLETED, FAILED
from quorate.cluster.state_machine.operations import ancestors, filtered_actions
from quorate.cluster.state_machine.operations.records import Operation, OperationKind
from quorate.cluster.state_machine.payloads import Stored
from quorate.cluster.state_machine.queries import EXAMINED_MAX, Query, Sees
from quorate.cluster.state_machine.queue_patterns import Patterns
from quorate.cluster.state_machine.records.steps import STEPS_AT_STAKE, Step, Steps, children_of
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.records.task_index import SearchStep
from quorate.cluster.state_machine.records.tasks import Task, steps_of
from quorate.cluster.state_machine.records.text_search import with_content
from quorate.cluster.state_machine.registry import answers
from quorate.cluster.state_machine.rule_versions import TREES_FROM
from quorate.cluster.state_machine.scope import Hides, Scope, UsesQueue
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.step_values import THIRD_REPLAY, StepStatus
from quorate.cluster.state_machine.tasks import (
    cancellation,
    child_retries,
    compensations,
    retries,
    step_retries,
)
from quorate.cluster.state_machine.tasks.commands import Retry
from quorate.cluster.state_machine.tasks.steps import STEPS_A_UNIT

_TASK_WORK: Final = 5  # The cost of counting a task.
_PARENT_WORK: Final = 25  # The cost of searching its children.
_RETRIES: Final = (OperationKind.RETRY, OperationKind.RETRY_CHILDREN)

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
    "failed",  # Children with saved steps, which a cancel leaves as they are.
    "half_undone",  # Deleted workflows that have failed in a compensation.
]


class Parent(NamedTuple):
    """A task whose children are still to be counted."""

    id: str
    after: int  # The number from which the search goes on.
    is_uncounted: bool  # Whether its first child makes it one of `workflows`.
    is_compensating: bool
    compensations: Container[str]  # The ids of its children that are open compensations.
    retried: Container[str]  # The ids of its children that a retry would reach.
    root: str  # The match that it descends from, or its own id.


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
    unguarded: tuple[str, ...] = ()  # The matches whose retry may not stop at a hidden descendant.
    arrival: int = 0  # For `ActOnTasks.ended_by`.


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
    may_be_alone: bool = False  # As in `Retry`, like the next.
    visible: Patterns = None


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
    return Reach(
        figures=count.figures,
        counted=tuple(count.counted),
        next=place,
        spared=tuple(count.spared),
        unguarded=tuple(count.unguarded),
        arrival=state.newest_arrival,
    )


class _Count:
    """One query's part of the count. `parents` is the stack of its depth-first search.

    Many figures are counted by adding a condition, which adds 1 if it holds.
    """

    def __init__(self, state: State, query: CountReach) -> None:
        self.figures = Counter[Figure]()
        self.counted: dict[int, None] = {}
        self.spared: dict[str, None] = {}
        self.unguarded: dict[str, None] = {}
        self.parents = list(query.place.parents)
        self.examined = 0
        self._state, self._query = state, query
        self._relatives = child_retries.Relatives(state, lookups.read_task)
        self._action = filtered_actions.ACTIONS[query.action]
        self._filter = query.filter and query.filter.in_wall_time(state.calendar_offset_ms)
        # A stand-in that never runs, with which to ask the rules of real operations.
        self._operation = Operation(
            id="", kind=query.action, queue=None, type=None, cursor=0, end=NEVER, total=0
        )
        self._operation.filter = query.filter
        if query.action is OperationKind.DELETE:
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
        elif state.machine_version >= TREES_FROM and (criteria := self._filter_to_search(criteria)):
            among, lost = self._action.applies_to_archived, self._query.lost()
            search = Search(state, criteria, among=among, lost=lost)
            yield from with_content(search.oldest_first(cursor), criteria, state.read)

    def add_candidate(self, task: Task) -> None:
        applies = self._action.applies(self._state, task)
        if self._filter is None:
            # A task that is being cancelled can still be cancelled by force.
            applies |= self._query.action is OperationKind.CANCEL and not task.status.is_final
            applies |= self._query.action is OperationKind.RETRY and self._is_retryable(task)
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
        """The filter to search by, or None. If no child exists, only `half_undone` is counted."""
        if _has_children(self._state):
            return criteria
        has_use = self._query.action is OperationKind.DELETE and criteria.status in (None, FAILED)
        return criteria._replace(status=FAILED) if has_use else None

    def _add_match(self, task: Task) -> None:
        parent = None if self._query.sees is None else self._relatives.parent_of(task)
        if parent is not None and not self._sees(parent):
            self.figures["of_hidden"] += 1
        self._push_parent(task, task.id, is_compensating=False)

    def _is_target(self, child: Task, criteria: TaskFilter) -> bool:
        """Whether the action would take a matching child by itself. Count it if it is skipped."""
        state, operation = self._state, self._operation
        if child.number in self.counted or child.number in self._query.counted:
            return False
        if not filtered_actions.concerns(state, operation, child):
            return False
        if operation.kind is OperationKind.RETRY_CHILDREN:
            is_retryable = self._is_retryable(child)
            self.figures["skipped"] += not is_retryable
            return is_retryable
        line = ancestors.lineage(state, operation, child)
        selected = [SearchStep(0, 0, task) for task in ancestors.selected(criteria, line[:-1])]
        checked = list(with_content(iter(selected), criteria, state.read))
        self.examined += len(line) * ancestors.ANCESTOR_COST
        self.examined += sum([step.examined + step.surcharge for step in checked])
        above = [step.task for step in checked if step.task]
        target = filtered_actions.target_of(state, operation, line, above)
        self.figures["skipped"] += target.is_skipped
        return target.task is child

    def _is_retryable(self, task: Task) -> bool:
        self.examined += ancestors.ANCESTOR_COST
        retry = Retry(task.id, may_be_alone=self._query.may_be_alone, visible=self._query.visible)
        path = retries.check(self._state, self._relatives, task, retry)
        return isinstance(path, child_retries.Path)

    def _push_parent(self, task: Task, root: str, *, is_compensating: bool) -> None:
        """If *task* is a workflow, count what its steps tell, and note it in `parents`."""
        steps = steps_of(task)
        if steps is None or not task.spec.has_steps or self._state.machine_version < TREES_FROM:
            return
        self.examined += len(steps.by_name) // _TASK_WORK
        if self._query.action is OperationKind.CANCEL and not is_compensating:
            self.spared |= dict.fromkeys(cancellation.spared_steps(steps))
            self.figures["failed"] += sum(map(_has_failed_midway, steps.by_name.values()))
        if self._query.action is OperationKind.DELETE:
            self.figures["half_undone"] += compensations.is_unfinished(task)
        undoing = [step for step in steps.open_steps() if ancestors.is_compensation(task, step)]
        retried: list[str] = []
        if self._query.action in _RETRIES:
            retried = children_of(step_retries.lost_steps(steps, None)) + steps.resumable_children()
            if self._query.sees is not None and not self._stops_at_hidden(task, steps):
                self.unguarded[root] = None
        parent = Parent(
            id=task.id,
            after=task.number,
            is_uncounted=task.id == root,
            is_compensating=is_compensating,
            compensations=dict.fromkeys(children_of(undoing)),
            retried=dict.fromkeys(retried),
            root=root,
        )
        self.parents.append(parent)

    def _stops_at_hidden(self, task: Task, steps: Steps) -> bool:
        """Whether a retry of *task* would stop at a hidden descendant.

        Only `workflows/resuming.py` stops there, and not below a child that it replaces.
        """
        if not (steps.children or steps.resumable):
            return True
        resumes = task.spec.plain.replay >= THIRD_REPLAY and steps.dormant_at is None
        replaces = any(
            other and other.anew for other in map(steps_of, self._relatives.lineage(task))
        )
        return resumes and not replaces and self._query.visible is not None

    def _count_children(self, parent: Parent) -> None:
        is_cancel = self._query.action is OperationKind.CANCEL
        criteria = TaskFilter(parent=parent.id)
        # Archived tasks have ended, so a cancel need not search among them.
        search = Search(self._state, criteria, among=lambda _of: not is_cancel)
        self.examined += _PARENT_WORK
        for step in search.children(parent.after):
            self.examined += step.examined
            if step.task is not None and self._is_reached(parent, step.task):
                self.figures["workflows"] += parent.is_uncounted
                parent = parent._replace(is_uncounted=False)
                self._add_child(parent, step.task)
            if self.is_exhausted and step.cursor > parent.after:
                self.parents.append(parent._replace(after=step.cursor))
                return

    def _is_reached(self, parent: Parent, child: Task) -> bool:
        """Whether the action reaches *child* for the first time. If so, it is marked as counted."""
        action = self._query.action
        if action in _RETRIES:
            is_meant = child.id in parent.retried and child.status is not COMPLETED
        else:
            is_meant = action is OperationKind.DELETE or not child.status.is_final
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
        self._push_parent(child, parent.root, is_compensating=is_compensating)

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


def _has_failed_midway(step: Step) -> bool:
    return step.status is StepStatus.FAILED and step.stake == STEPS_AT_STAKE


def _has_children(state: State) -> bool:
    in_memory = state.tables.listing.children
    return bool(in_memory) or any(task_class.is_child for task_class in state.of(Archive).classes)
