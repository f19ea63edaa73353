"""Lets the children of a workflow from a backup go on, after the workflow itself was retried.

Until it is *revived* here, such a child is *dormant*: see `workflows/steps/dormancy.py`.
"""

from __future__ import annotations

from typing import Final

from quorate.base.values.step_values import OPEN, StepStatus
from quorate.cluster.state_machine.records import keys
from quorate.cluster.state_machine.records.steps import STEPS_AT_STAKE, Step, StepOutcome
from quorate.cluster.state_machine.records.tasks import Task, key_of, steps_of
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import retries
from quorate.cluster.state_machine.workflows.records import Workflows
from quorate.cluster.state_machine.workflows.steps import (
    dormancy,
    family,
    holds,
    steps,
    warning_texts,
)

_GONE: Final = "a child from the backup was removed before the retry, so its step is cancelled"
_WITHOUT_KEY: Final = "its children from the backup have gone on while this task lacked its key"


def revive_next(state: State) -> None:
    """Revive the next child in `Workflows.revivals`. If it is gone, cancel its step."""
    parent_id, name = state.of(Workflows).revivals.popleft()
    parent = state.task(parent_id)
    parent_steps = None if parent is None else steps_of(parent)
    step = None if parent_steps is None else parent_steps.by_name.get(name)
    if parent is None or step is None or step.status is not OPEN or step.task_id is None:
        return
    state.last_task = step.task_id
    child = state.task(step.task_id)
    if child is not None and _waits_for(state, child, parent, step):
        retries.begin_anew(state, child)
        _join_holds(state, parent, child)
    elif child is None or child.status.is_final:  # After a restart, the step may have a new child.
        _give_up(state, parent, step)


def _waits_for(state: State, child: Task, parent: Task, step: Step) -> bool:
    """Whether *child* belongs to *step* of *parent*, is dormant, and was imported completely."""
    belongs = family.parent_of(state, child) is parent and family.step_of(parent, child) is step
    return belongs and dormancy.is_dormant(child) and not steps.of(state, child).source


def _give_up(state: State, parent: Task, step: Step) -> None:
    outcome = StepOutcome(error=f"task {step.task_id} was deleted")
    steps.end(state, parent, step, StepStatus.CANCELLED, outcome)
    step.stake = max(step.stake, STEPS_AT_STAKE)
    _warn(state, parent, _GONE)
    steps.announce(state, parent, step)


def _join_holds(state: State, parent: Task, child: Task) -> None:
    """Only an unfinished task that has its key can hold it for its children."""
    has_key = key_of(parent) is None or (parent.has_key and not keys.is_held_back(parent))
    if has_key and not parent.status.is_final:
        holds.add_children(state, parent, [child])
    else:
        _warn(state, parent, _WITHOUT_KEY)


def _warn(state: State, parent: Task, text: str) -> None:
    if not parent.status.is_final:
        warning_texts.keep(state, parent, (text,))
