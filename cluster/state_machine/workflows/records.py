"""The indexes over the steps of all tasks, and the work that ended tasks have left behind."""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass
from operator import attrgetter
from typing import Final, NamedTuple

from quorate.base.values.new_task import TaskSpec
from quorate.cluster.state_machine.queue_patterns import Patterns
from quorate.cluster.state_machine.records.sources import Source
from quorate.cluster.state_machine.records.steps import PAUSED, SharedOutcome, Step, StepOutcome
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


# What a `Release` does instead of changing the retention of a child.
CANCELS: Final = "cancel"  # A person has cancelled an ancestor: see `tasks/cancel_requests.py`.
REPORTS: Final = "report"  # It ends the parent's open step, if the child has ended or is gone.
ASKS_PARENT: Final = "ask"  # Its task is a parent, one of whose children has ended.
UNPAUSES: Final = "unpause"  # A person has resumed an ancestor: see `unpausing.py`.
# The next three are about a dependency and its dependant: see `dependants.py`.
NOTES_DEPENDANT: Final = "note"
KEEPS_DEPENDANT: Final = "keep"
RESUMES_DEPENDANT: Final = "resume"


class Release(NamedTuple):
    """A change of an ended task that may be archived, usually of the time for which it is kept.

    See `kept_children.py`.
    """

    child: str  # The task to change.
    parent: str  # The task that causes the change.
    until_ms: int = 0  # Wall time. 0 means that the parent no longer keeps the child.
    is_retryable: bool = False  # Whether the parent may still need a child that has not completed.
    action: str = ""  # One of the constants above.
    visible: Patterns = None  # For `RESUMES_DEPENDANT`, as in `Retry`.


class Deletion(NamedTuple):
    """A request to delete descendants."""

    queues: tuple[str, ...]  # The patterns of the queues that it may reach.
    by: str | None  # The user who has requested it.
    operation_id: str | None  # The operation that counts the deleted descendants.


class Orphans(NamedTuple):
    """The children of a deleted task that must still be deleted, as a range of `Task.number`."""

    parent: str
    after: int  # Exclusive.
    until: int  # Inclusive.
    deletion: Deletion


class Workflows:
    """The indexes of the open steps of all tasks, and the queues of work that timers finish."""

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
        self.newest = 0  # The last value of `next_order`.

        # The indexes have only open steps. A step is in exactly one of `sleeps`, `dated` and
        # `dependants` if its `owner` is set, and otherwise in none. Meanwhile, its `order` must
        # not change. A paused function has an owner too, and counts in `Listing.paused`.
        self.sleeps: Ordered[Step] = Ordered(_by_order)  # Backoffs, and sleeps in wall time.
        self.dated: Ordered[Step] = Ordered(_by_order)  # Sleeps in calendar time.
        self.backoffs: dict[Step, None] = {}  # The functions in `sleeps`, in any order.
        # The steps that wait for a dependency, by the dependency's id. No value is empty.
        self.dependants: dict[str, Ordered[Step]] = {}

        # By `Ending.key`. An outcome is removed with the last step that uses it.
        self.shared: dict[int, SharedOutcome] = {}

        # Work that can affect more tasks than one log entry may change, oldest first.
        self.endings: deque[Ending] = deque()  # Dependants must still learn of these.
        self.cancellations: deque[Cancellation] = deque()  # Each has at least one child left.
        # The dormant children to revive, each as its parent's id and the name of its step.
        self.revivals: deque[tuple[str, str]] = deque()
        # By a workflow's id: the sources of output that its children have replaced.
        # This is empty between log entries.
        self.replaced: dict[str, list[Source]] = {}

    def next_order(self) -> int:
        """A number that no other step has."""
        self.newest += 1
        return self.newest

    def watch(self, task: Task, step: Step) -> None:
        """Index an open step that a timer or a dependency ends.

        The step of a child needs no index, because the child stores the name of its step.
        """
        if step.needs_worker:
            return
        if step.order == PAUSED:
            step.owner = task
            task.spec.tables.listing.count_pause(task, 1)
        elif step.task_id is None:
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
        if step.order == PAUSED:
            task.spec.tables.listing.count_pause(task, -1)
            return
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
        # The children that are deleted once they have ended, by `Task.number`. All are unfinished.
        self.deferred: dict[int, Deletion] = {}


@dataclass(slots=True, eq=False)
class Hold:
    """The key and the schedule of a task with active descendants. The task may be removed first."""

    number: int  # `Task.number`.
    spec: TaskSpec
    task_id: str
    key: str | None
    has_ended: bool = False  # Whether the task has ended. Only then does the hold exclude others.
    members: int = 0  # Its unfinished descendants and their overruns. At 0, the hold is removed.


class Holds:
    """All holds. `workflows/steps/holds.py` has the rules."""

    __slots__ = ("by_member", "by_number")

    def __init__(self) -> None:
        self.by_number: dict[int, Hold] = {}
        # The numbers of the holds of each member. An unfinished descendant is listed under its
        # number, and a descendant's overrun under its negated lease token.
        self.by_member: dict[int, tuple[int, ...]] = {}
