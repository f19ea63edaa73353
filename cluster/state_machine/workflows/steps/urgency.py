"""Decides which workflows are *urgent*. The scheduler starts these before other started work.

A deadline must not wait behind the children that it limits. But the end of a child makes its parent
wait behind the other children, because a replay for each of them would take quadratic time.
A workflow stays urgent until something else wakes it, so a lost lease does not set it back.
"""

from __future__ import annotations

from quorate.base.values.new_task import with_urgency
from quorate.base.values.rule_versions import URGENCY_FROM
from quorate.base.values.step_values import OPEN, StepKind
from quorate.cluster.state_machine.records.steps import ABANDONED, Step
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import transitions


def is_urgent(step: Step) -> bool:
    """Whether *step* is a sleep or backoff that has ended, a signal, or a cancel.

    The end of a child is urgent only if the workflow itself has cancelled the child.
    """
    if step.status is OPEN:  # A function whose backoff has ended, and which no lease has begun.
        return step.attempts is not None and step.needs_worker and not step.attempts.token
    if step.kind is StepKind.TASK:
        return step.fate == ABANDONED
    return step.kind is not StepKind.FUNCTION


def mark(state: State, task: Task, *, is_urgent: bool) -> None:
    """Set whether a workflow is urgent. Any other task stays as it is."""
    spec = task.spec
    if spec.is_urgent != is_urgent and spec.has_steps and state.machine_version >= URGENCY_FROM:
        transitions.change_spec(state, task, with_urgency(spec.plain, is_urgent=is_urgent))
