"""The indexes over the steps of all tasks, and the work that ended tasks have left behind."""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass
from operator import attrgetter
from typing import Final, NamedTuple

from quorate.cluster.state_machine.new_task import TaskSpec
from quorate.cluster.state_machine.queue_patterns import Patterns
from quorate.cluster.state_machine.records.sources import Source
from quorate.cluster.state_machine.records.steps import SharedOutcome, Step, StepOutcome
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.sorted_records import Ordered

_by_order: Final = attrgetter("order")


class Ending(NamedTuple):
    """How a task has ended, for the steps that wait for it."""

    task_id: str
    status: str  # The task's status, or `deleted`.
    outcome: StepOutcome
    key: int  # Differs for each end of each task; 0 for a deleted task.
    # Steps with a higher `Step.order` began to wait later, and wait for the task's next end.
    order_max: int


class Cancellation(NamedTuple):
    """Children that must still be cancelled."""

    parent: str
    force: bool
    children: list[str]
    queues: Patterns = None  # Descendants in other queues go on alone.


class Release(NamedTuple):
    """A child whose parent now keeps it for another time, or no longer: see `kept_children.py`."""

    child: str
    parent: str
    until_ms: int = 0  # Wall time.
    is_retryable: bool = False  # Whether the parent may still need a child that has not completed.


class Deletion(NamedTuple):
    """A request to delete descendants."""

    queues: tuple[str, ...]  # The patterns of the queues that it may reach.
    by: str | None
    operation_id: str | None  # The operation that counts them.


class Orphans(NamedTuple):
    """The children of a deleted task that are still to follow, by the range of their numbers."""

    parent: str
    after: int
    until: int
    deletion: Deletion


class Workflows:
    """What the steps of all tasks have in common."""

    __slots__ = (
        "backoffs",
        "cancellations",
        "dated",
        "dependants",
        "endings",
        "newest",
        "replaced",
        "revivals",
        "shared",
        "sleeps",
    )

    def __init__(self) -> None:
        self.newest = 0  # The counter for `Step.order`.
        self.sleeps: Ordered[Step] = Ordered(_by_order)  # Backoffs, and sleeps in wall time.
        self.dated: Ordered[Step] = Ordered(_by_order)  # Sleeps in calendar time.
        self.backoffs: dict[Step, None] = {}  # The functions among them. Only queries read this.
        # The open steps that stand for a dependency, by its id.
        self.dependants: dict[str, Ordered[Step]] = {}
        self.shared: dict[int, SharedOutcome] = {}  # By `Ending.key`.
        # These can affect more tasks than one log entry may change.
        self.endings: deque[Ending] = deque()
        self.cancellations: deque[Cancellation] = deque()
        self.revivals: deque[tuple[str, str]] = deque()  # The parents and steps of dormant tasks.
        # By a workflow's id: the sources of output that its children have replaced.
        # This is empty between log entries.
        self.replaced: dict[str, list[Source]] = {}

    def next_order(self) -> int:
        """A number that no other step has."""
        self.newest += 1
        return self.newest

    def watch(self, task: Task, step: Step) -> None:
        """Index an open step. A child needs no index, because it names its step."""
        if step.needs_worker:
            return
        if step.task_id is None:
            step.owner = task
            (self.dated if step.is_dated else self.sleeps).add(step)
            if step.attempts is not None:
                self.backoffs[step] = None
        elif step.is_dependency:
            step.owner = task
            waiting = self.dependants.get(step.task_id)
            if waiting is None:
                waiting = self.dependants[step.task_id] = Ordered(_by_order)
            waiting.add(step)

    def unwatch(self, step: Step) -> None:
        """Remove a step from its index, if it is in one."""
        task = step.owner
        if task is None:
            return
        step.owner = None
        if step.task_id is None:
            (self.dated if step.is_dated else self.sleeps).remove(step)
            self.backoffs.pop(step, None)
            return
        waiting = self.dependants[step.task_id]
        waiting.remove(step)
        if waiting.first is None:
            del self.dependants[step.task_id]


class KeptChildren:
    """The children whose retention must still be changed: see `kept_children.py`."""

    def __init__(self) -> None:
        self.released: deque[Release] = deque()


class Deletions:
    """The descendants that are still to be deleted: see `operations/deleting.py`."""

    def __init__(self) -> None:
        self.orphans: deque[Orphans] = deque()
        self.doomed: dict[int, Deletion] = {}  # By the child's number.


@dataclass(slots=True, eq=False)
class Hold:
    """The key and the schedule of a task with active descendants. The task may be removed first."""

    number: int  # `Task.number`.
    spec: TaskSpec
    task_id: str
    key: str | None
    has_ended: bool = False  # Whether the task has ended. Only then does the hold exclude others.
    members: int = 0


class Holds:
    """All holds. `tasks/holds.py` has the rules."""

    __slots__ = ("by_member", "by_number")

    def __init__(self) -> None:
        self.by_number: dict[int, Hold] = {}
        # The numbers of the holds of each member. An unfinished descendant is listed under its
        # number, and a descendant's overrun under its negated lease token.
        self.by_member: dict[int, tuple[int, ...]] = {}
