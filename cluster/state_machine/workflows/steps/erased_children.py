"""Records in the steps of its ancestors that a child is erased, so that no retry creates it again.

The record is a value of `Step.stake`: `ERASED` in the child's own step, and `ERASURE_AT_STAKE` in
the steps above. It outlasts the erasure, so it must not name the tenant.
"""

from __future__ import annotations

from itertools import pairwise

from quorate.base.values.new_task import NO_EXTRAS
from quorate.base.values.step_values import RETRIES_FROM, THIRD_REPLAY
from quorate.cluster.state_machine.model import COMPLETED
from quorate.cluster.state_machine.records.steps import (
    DETACHED,
    ERASED,
    ERASURE_AT_STAKE,
    Resumable,
    StepOutcome,
)
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import restoring
from quorate.cluster.state_machine.workflows.steps import (
    family,
    resumable_children,
    steps,
)


def note(state: State, lineage: list[Task], stake: int = ERASED) -> None:
    """Set *stake* for the first task of *lineage*, and `ERASURE_AT_STAKE` for its ancestors."""
    for child, parent in pairwise(lineage):
        if parent.status is not COMPLETED:
            restoring.restore(state, parent)
            _raise_stake(state, parent, child, stake)
        stake = ERASURE_AT_STAKE


def outcome_of(task_id: str) -> StepOutcome:
    """How the step of an erased child ends."""
    return StepOutcome(error=f"task {task_id} was erased, and no plain retry runs it again")


def _raise_stake(state: State, parent: Task, child: Task, stake: int) -> None:
    parent_steps = steps.of(state, parent)
    name = (child.extras or NO_EXTRAS).step or ""
    step = family.step_of(parent, child)
    earlier = (parent_steps.resumable or {}).get(name)
    if step is not None:
        step.stake = stake
        if parent.spec.plain.replay < THIRD_REPLAY:  # Its retry would replace the child.
            step.fate = DETACHED
    elif earlier is not None:
        if earlier.task_id == child.id:
            earlier = earlier._replace(stake=stake)
            resumable_children.set_resumable(state, parent, parent_steps, name, earlier)
    elif not (
        name in parent_steps.by_name
        or parent_steps.restarts
        or RETRIES_FROM in (parent_steps.discarded or ())
    ):
        # A plain retry has discarded the step, and its replay is about to replace the child.
        earlier = Resumable(child.id, stake=ERASED, place=len(parent_steps.by_name))
        resumable_children.set_resumable(state, parent, parent_steps, name, earlier)
