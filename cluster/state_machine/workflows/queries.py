"""The queries for the steps of a task."""

from __future__ import annotations

from dataclasses import dataclass
from math import inf
from typing import Final, NamedTuple

from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.commands import Refused
from quorate.cluster.state_machine.model import COMPLETED
from quorate.cluster.state_machine.new_task import NO_EXTRAS
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.queue_patterns import Patterns, matches
from quorate.cluster.state_machine.records.steps import Steps, children_of
from quorate.cluster.state_machine.records.tasks import steps_of
from quorate.cluster.state_machine.registry import answers
from quorate.cluster.state_machine.scope import Hides, no_queue
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.step_values import (
    BATCH_STEPS_MAX,
    NOTE_PREFIX,
    REJECTION_PREFIX,
    STEPS_MAX,
    StepCursor,
    StepPage,
    StepStatus,
)
from quorate.cluster.state_machine.tasks import later_signals, retries, step_pages, step_retries
from quorate.cluster.state_machine.workflows import resuming


@dataclass(frozen=True, slots=True)
class GetSteps(Query[StepPage | None]):
    """The steps that were added or ended after a cursor; None if the task does not exist."""

    task_id: str
    after: StepCursor | None = None
    limit: int = BATCH_STEPS_MAX


@answers(GetSteps, scope=no_queue, hides=Hides.RESULT)
def get_steps(state: State, query: GetSteps) -> StepPage | None:
    """The next page of the steps, if the task exists."""
    task = lookups.read_task(state, query.task_id)
    return None if task is None else step_pages.page_after(state, task, query.after, query.limit)


class LaterSignals(NamedTuple):
    """The names of the signals' steps, oldest first."""

    queue: str
    names: tuple[str, ...] = ()
    refused: Refused | None = None  # Set if the task has no such step.


@dataclass(frozen=True, slots=True)
class GetLaterSignals(Query[LaterSignals | None]):
    """The signals that a retry from a step would reuse; None if the task does not exist."""

    task_id: str
    from_step: str


@answers(GetLaterSignals, scope=no_queue, hides=Hides.RESULT)
def get_later_signals(state: State, query: GetLaterSignals) -> LaterSignals | None:
    """The signals that arrived after the step."""
    task = lookups.read_task(state, query.task_id)
    if task is None:
        return None
    steps = steps_of(task)
    start = None if steps is None else steps.named(query.from_step)
    if steps is None or start is None:
        return LaterSignals(task.spec.queue, refused=retries.unknown_step(task, query.from_step))
    signals = later_signals.since(steps, start)
    return LaterSignals(task.spec.queue, tuple(signal.name for signal in signals))


class StepNames(NamedTuple):
    """Names of steps, or ids, that belong to a task in this queue."""

    queue: str
    names: tuple[str, ...]


NEW_KEYS_MAX: Final = 100  # Limits the names in a result, and the tasks that are examined.


@dataclass(frozen=True, slots=True)
class GetNewKeys(Query[StepNames | None]):
    """The functions to which a plain retry gives new keys; None if the task does not exist.

    A function of a descendant is named by its path, such as `order#1/charge#1`.
    """

    task_id: str
    visible: Patterns = None  # Descendants in other queues are left out.


@answers(GetNewKeys, scope=no_queue, hides=Hides.RESULT)
def get_new_keys(state: State, query: GetNewKeys) -> StepNames | None:
    """Search the task and its descendants breadth-first, for up to `NEW_KEYS_MAX` functions."""
    root = lookups.read_task(state, query.task_id)
    if root is None:
        return None
    names: list[str] = []
    to_visit = [("", root.id)]  # The path and the id of each task. The loop appends the children.
    examined = 0
    for path, task_id in to_visit:
        task = lookups.read_task(state, task_id)
        steps = None if task is None else steps_of(task)
        if task is None or steps is None or not matches(query.visible, task.spec.queue):
            continue
        children = [(name, child.task_id) for name, child in (steps.resumable or {}).items()]
        for step in step_retries.lost_steps(steps, None):
            if step.stake:  # Only the step of a child can have a stake.
                children.append((step.name, step.task_id or ""))
            elif step_retries.needs_new_key(task, step, keeps_keys=False):
                is_note = step.name.startswith((REJECTION_PREFIX, NOTE_PREFIX))
                if not is_note:
                    names.append(path + step.name)
        for name, child_id in children[: NEW_KEYS_MAX - len(to_visit)]:
            to_visit.append((f"{path}{name}/", child_id))
        examined += len(steps.by_name)
        if examined >= STEPS_MAX:
            break
    return StepNames(root.spec.queue, tuple(names[:NEW_KEYS_MAX]))


@dataclass(frozen=True, slots=True)
class GetInvalidAnewIds(Query[StepNames | None]):
    """Those of the *ids* that a retry cannot start anew; None if the task does not exist."""

    task_id: str
    ids: tuple[str, ...]


@answers(GetInvalidAnewIds, scope=no_queue, hides=Hides.RESULT)
def get_invalid_anew_ids(state: State, query: GetInvalidAnewIds) -> StepNames | None:
    """The ids that are not those of descendants, or whose tasks have completed."""
    root = lookups.read_task(state, query.task_id)
    if root is None:
        return None
    steps = steps_of(root) or Steps(0)
    unfinished = [
        step for step in steps.by_name.values() if step.status is not StepStatus.COMPLETED
    ]
    known = dict.fromkeys([*children_of(unfinished), *steps.resumable_children(), *steps.anew])
    # Only the error of a stopped retry still names a descendant that is gone.
    advised = resuming.AnewOptions.from_error(root.run.error if root.run else None)
    known |= dict.fromkeys(advised.task_ids)
    invalid = [task_id for task_id in query.ids if not _descends(state, task_id, known)]
    return StepNames(root.spec.queue, tuple(invalid))


def _descends(state: State, task_id: str, known: dict[str, None]) -> bool:
    """Whether the task is one of the *known* ones, or an uncompleted descendant of one."""
    below = inf  # A parent is older than its child. A younger task has only reused the parent's id.
    while task_id not in known:
        task = lookups.read_task(state, task_id)
        if task is None or task.status is COMPLETED or task.number >= below:
            return False
        task_id, below = (task.extras or NO_EXTRAS).parent or "", task.number
    return True
