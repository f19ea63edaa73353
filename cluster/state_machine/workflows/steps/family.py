"""Finds the ancestors of a child, and its step. It changes nothing."""

from __future__ import annotations

from quorate.base.values.new_task import NO_EXTRAS
from quorate.cluster.state_machine.records.steps import Step
from quorate.cluster.state_machine.records.tasks import Task, steps_of
from quorate.cluster.state_machine.state import State


def parent_of(state: State, task: Task) -> Task | None:
    """The parent, if it still exists. A task younger than *task* has only reused the id."""
    parent_id = (task.extras or NO_EXTRAS).parent
    parent = None if parent_id is None else state.task(parent_id)
    return parent if parent is not None and parent.number < task.number else None


def lineage(state: State, task: Task) -> list[Task]:
    """*task*, its parent, and so on."""
    tasks = [task]
    while (parent := parent_of(state, tasks[-1])) is not None:
        tasks.append(parent)
    return tasks


def step_of(parent: Task, child: Task) -> Step | None:
    """The step of *child*, unless it was discarded."""
    steps = steps_of(parent)
    step = None if steps is None else steps.by_name.get((child.extras or NO_EXTRAS).step or "")
    return step if step is not None and step.task_id == child.id else None
