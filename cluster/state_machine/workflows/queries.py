"""The queries for the steps of a task."""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple

from quorate.base.values.step_values import (
    BATCH_STEPS_MAX,
    StepCursor,
    StepPage,
    StepStatus,
    StepView,
    base_of,
)
from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.commands import Refused
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.records.tasks import steps_of
from quorate.cluster.state_machine.registry import answers
from quorate.cluster.state_machine.scope import Hides, no_queue
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import retries
from quorate.cluster.state_machine.workflows.steps import later_signals, step_pages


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


class NewestStep(NamedTuple):
    """A task's status, and its step if there is one."""

    queue: str
    status: str
    step: StepView | None = None


@dataclass(frozen=True, slots=True)
class GetNewestStep(Query[NewestStep | None]):
    """The use of a name that has completed last; None if the task does not exist."""

    task_id: str
    name: str
    after: int = 0  # A position. Restarts and resumes do not lower those of later steps.


@answers(GetNewestStep, scope=no_queue, hides=Hides.RESULT)
def get_newest_step(state: State, query: GetNewestStep) -> NewestStep | None:
    """Search from the newest change back to the position `after`."""
    task = lookups.read_task(state, query.task_id)
    if task is None:
        return None
    steps = steps_of(task)
    changes = [] if steps is None else steps.changes
    for place in range(len(changes), 0, -1):
        step = changes[place - 1]  # A step is listed at its start too, which does not count.
        if step.changed == place and step.status is StepStatus.COMPLETED:
            if step.position <= query.after:
                break
            if base_of(step.name) == query.name:
                return NewestStep(task.spec.queue, task.status, step_pages.view(state, task, step))
    return NewestStep(task.spec.queue, task.status)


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
