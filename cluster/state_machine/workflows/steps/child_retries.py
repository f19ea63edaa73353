"""Decides whether a child can be retried by itself, and with which ancestors. It changes nothing.

The child's step is opened again. So is that of each ancestor that has failed, up to the first one
that is unfinished. That is right only if none of them has acted on the failure. Otherwise the child
can run *alone*: its step stays as it is, so its parent never learns the new outcome.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import pairwise
from operator import attrgetter
from typing import Final, NamedTuple

from quorate.base.values.new_task import NO_EXTRAS
from quorate.base.values.rule_versions import OWING_CHILDREN_FROM
from quorate.base.values.step_values import CANCEL, THIRD_REPLAY, StepStatus
from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.debounce.records import DebounceKeys
from quorate.cluster.state_machine.model import COMPLETED, FAILED
from quorate.cluster.state_machine.queue_patterns import Patterns, matches
from quorate.cluster.state_machine.records.steps import ABANDONED, ERASED, NO_FATE, Step, Steps
from quorate.cluster.state_machine.records.tasks import Task, key_of, steps_of
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.workflows.steps import compensations, family, step_losses

_NO_STEPS: Final = Steps(0)


class Path(NamedTuple):
    """How a child is retried."""

    ancestors: list[Task]  # Those that wait for it again, parent first. Empty if it is alone.


class Obstacle(NamedTuple):
    """Why a child cannot be retried."""

    reason: str
    allows_alone: bool = False
    instead: str | None = None  # The ancestor whose retry would resume it.
    is_resumed: bool = False  # Whether such a retry is under way.

    def message(self, task_id: str) -> str:
        """The reason, and what the user can do. The dashboard looks for `--alone` in it."""
        text = f"task {task_id} is a child, and {self.reason}"
        if self.instead is not None:
            text += f". To resume it with its siblings: quorate resume {self.instead}"
        if self.allows_alone:
            text += (
                ". To run the child without its parent ever learning the outcome: "
                f"quorate resume {task_id} --alone"
            )
        return text


HIDDEN = Obstacle("an ancestor is in a queue that the token may not use")


class Cancelled(NamedTuple):
    """The steps that a task has cancelled."""

    last_child: int  # The highest position among the steps of children; 0 if there is none.
    others: list[Step]  # The steps without a task, in the order of their positions.


class Relatives:
    """Finds ancestors, also archived ones, for one command or query. Siblings share the work."""

    def __init__(
        self, state: State, find: Callable[[State, str], Task | None] = lookups.named_task
    ) -> None:
        self._state, self.find = state, find
        self.archived: dict[str, Task | None] = {}  # The results of `find`, by id.
        self._cancelled: dict[int, Cancelled] = {}  # By `Task.number`.
        self.reached: dict[str, None] = {}  # The paused tasks whose ancestor was just resumed.
        self.scanned = 0  # How many steps it has examined.

    def parent_of(self, task: Task) -> Task | None:
        """Like `family.parent_of`. For a command, this may raise `NotLookedUp`."""
        parent_id = (task.extras or NO_EXTRAS).parent
        if parent_id is None:
            return None
        parent = self._state.task(parent_id)
        if parent is None:
            if parent_id not in self.archived:
                self.archived[parent_id] = self.find(self._state, parent_id)
            parent = self.archived[parent_id]
        return parent if parent is not None and parent.number < task.number else None

    def lineage(self, task: Task) -> Iterator[Task]:
        """*task*, its parent, and so on."""
        current: Task | None = task
        while current is not None:
            yield current
            current = self.parent_of(current)

    def cancelled_by(self, task: Task) -> Cancelled:
        """What *task* had cancelled when this was first asked."""
        if task.number not in self._cancelled:
            steps = steps_of(task) or _NO_STEPS
            self.scanned += len(steps.by_name)
            self._cancelled[task.number] = _cancelled_in(steps)
        return self._cancelled[task.number]


def is_alone(task: Task) -> bool:
    """Whether *task* is a child that was retried alone, or that a deletion could not reach.

    From then on it is like a root.
    """
    return (steps_of(task) or _NO_STEPS).is_alone


def cancelled_ancestor(relatives: Relatives, child: Task) -> Task | None:
    """The nearest ancestor that a person has cancelled, if that cancel is meant for *child* too."""
    for below, parent in pairwise(relatives.lineage(child)):
        step = family.step_of(parent, below)
        if is_alone(below) or (step is not None and compensations.is_spared(parent, step)):
            return None
        if step_losses.is_called_off(parent):
            return parent
    return None


def plan(
    state: State, relatives: Relatives, child: Task, visible: Patterns, *, may_be_alone: bool
) -> Path | Obstacle:
    """Decide about a child that has ended without completing."""
    chain = [child]  # Grows upwards to the first ancestor that is unfinished, or counts as a root.
    while chain[-1].spec.is_child and chain[-1].status.is_final and not is_alone(chain[-1]):
        parent = relatives.parent_of(chain[-1])
        if parent is None:
            return Path([]) if may_be_alone else Obstacle("an ancestor is gone", allows_alone=True)
        if not matches(visible, parent.spec.queue):
            return HIDDEN
        owes = state.machine_version >= OWING_CHILDREN_FROM and compensations.is_unfinished(child)
        if obstacle := _lack_of_step(parent, chain[-1], owes=owes):
            return Path([]) if may_be_alone and obstacle.allows_alone else obstacle
        chain.append(parent)
    # The highest obstacle comes first, because it would also refuse the retries below it.
    for below, parent in reversed(list(pairwise(chain))):
        if obstacle := _reaction(state, relatives, parent, below):
            return Path([]) if may_be_alone else obstacle
    for ancestor in chain[1:]:
        if _lacks_key(state, ancestor):
            return Obstacle(f"the key of its ancestor {ancestor.id} is in use: try again later")
    return Path(chain[1:])


def _lack_of_step(parent: Task, child: Task, *, owes: bool) -> Obstacle | None:
    """The obstacle if *parent* no longer has the step of *child*.

    A task that was discarded can run alone only if it *owes* a compensation.
    """
    steps = steps_of(parent) or _NO_STEPS
    who = f"its ancestor {parent.id}"
    if family.step_of(parent, child) is not None:
        return None
    earlier = (steps.resumable or {}).get((child.extras or NO_EXTRAS).step or "")
    if earlier is not None and earlier.task_id == child.id:
        if parent.status is COMPLETED:
            return Obstacle(f"{who} has completed without it", allows_alone=True)
        if parent.status.is_final:
            return Obstacle(f"the last retry of {who} has not come to it", instead=parent.id)
        return Obstacle(f"the retry of {who} is about to resume it", is_resumed=True)
    if steps.restarts:
        return Obstacle(f"{who} has restarted, and may have repeated it", allows_alone=True)
    reason = f"a retry of {who} has discarded it, so another task takes its place"
    return Obstacle(reason, allows_alone=owes)


def _reaction(state: State, relatives: Relatives, parent: Task, child: Task) -> Obstacle | None:
    """Why *parent* cannot wait for *child* again; None if it can. The first reason counts."""
    steps, step = steps_of(parent) or _NO_STEPS, family.step_of(parent, child)
    assert step is not None, "the caller must have found the step"
    cancel = steps.by_name.get(CANCEL)
    has_ended = parent.status.is_final
    instead = parent.id if has_ended else None  # The task to retry instead, if that would help.
    if parent.status is COMPLETED:
        what, instead = "has completed", None
    elif step.status is StepStatus.COMPLETED:
        return None  # That child is the obstacle.
    elif step.position <= steps.horizon:  # The handler has added a step since this one ended.
        what, instead = _after_further_step(parent), None
    elif state.of(DebounceKeys).may_be_outdated(parent) and has_ended:
        what, instead = "is debounced, and its key may have newer data", None
    elif parent.spec.plain.replay < THIRD_REPLAY:
        what, instead = "was begun by Quorate 0.4 or earlier, which cannot resume a child", None
    elif (instead and parent.status is not FAILED) or (cancel and cancel.position > step.position):
        what = "was cancelled"
    elif (instead and steps.open) or relatives.cancelled_by(parent).last_child >= step.position:
        what = "has cancelled children"
    else:
        return None
    return Obstacle(f"its ancestor {parent.id} {what}", allows_alone=True, instead=instead)


def _after_further_step(parent: Task) -> str:
    """The reason if *parent* has gone on after the failure, with advice if it has ended.

    If it has compensated and must start over, it would repeat the work of a child that ran alone.
    """
    what = "has added a step after the failure, and may have undone its work"
    advice = f". To see first whether it must start over: quorate resume {parent.id} --dry-run"
    return what + advice if parent.status.is_final else what


def _cancelled_in(steps: Steps) -> Cancelled:
    cancelled = StepStatus.CANCELLED  # Looking up an enum member in the loop would be slow.
    last, others = 0, []
    for step in steps.by_name.values():
        if step.status is not cancelled and step.fate != ABANDONED:
            continue
        if step.task_id is None:
            others.append(step)
        elif step.is_dependency or step.status is StepStatus.COMPLETED or step.stake == ERASED:
            continue
        elif step.fate in (ABANDONED, NO_FATE):  # Earlier rules did not note who has cancelled it.
            last = max(last, step.position or steps.ended)  # An open step has the position 0.
    return Cancelled(last, sorted(others, key=attrgetter("position")))


def _lacks_key(state: State, task: Task) -> bool:
    """Whether a descendant of *task* would run beside other work with the key of *task*."""
    key, queue = key_of(task), state.tables.queues.by_name.get(task.spec.queue)
    if key is None or queue is None:
        return False
    if not task.has_key and (key in queue.keys or not task.status.is_final):
        return True
    return key in queue.held_keys or (task.status.is_final and key in queue.overrun_keys)
