"""Finds the ancestors of a child, its step, and the children without one. It changes nothing."""

from __future__ import annotations

from quorate.base.values.new_task import NO_EXTRAS
from quorate.base.values.rule_versions import WHOLE_FORCE_FROM
from quorate.cluster.state_machine.records.steps import Step, Steps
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


def discarded_children(state: State, parent: Task) -> list[str]:
    """The ids of the children in memory that have lost their steps.

    Earlier rules know only some of those that were unfinished at that moment.
    """
    if state.machine_version < WHOLE_FORCE_FROM:
        return [*(steps_of(parent) or Steps(0)).former_children]
    return [
        child.id
        for child in parent.spec.tables.listing.children.get(parent.id, [])
        if child.number > parent.number and step_of(parent, child) is None
    ]
