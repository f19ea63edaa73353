"""Decides which steps a task loses when it is resumed. It changes nothing: `step_retries.py` does.

A *plain* resume loses the steps that have not completed. But it keeps the failures up to
`Steps.horizon`, because the handler has added a step after them, and may have compensated. A resume
from the step *start* goes either forward or back. Each of these three ways has its own rule for the
request to cancel, which is a step too. `former_rules/former_resumes.py` has the rules of old logs.
"""

from __future__ import annotations

from quorate.base.values.rule_versions import SAFE_RESUME_FROM
from quorate.base.values.step_values import (
    CANCEL,
    CLEANUP,
    OPEN,
    TIMEOUT_PREFIX,
    StepKind,
    StepStatus,
)
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.records.steps import DETACHED, ERASED, WITHDRAWN, Step, Steps
from quorate.cluster.state_machine.records.tasks import Task, steps_of
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.workflows.steps import step_keys
from quorate.cluster.state_machine.workflows.steps.step_roles import (
    completed_work,
    made_steps,
    undoes,
)


def is_safe_resume(state: State, task_steps: Steps) -> bool:
    """Whether the last retry of a task was a resume, and the rules in force apply to it."""
    return task_steps.is_resume and state.machine_version >= SAFE_RESUME_FROM


def resumed_steps(task: Task, start: Step | None, *, goes_forward: bool) -> list[Step]:
    """The steps that a resume discards, oldest first. Without a *start*, it has no direction."""
    if start is None:
        return lost_going_on(task)
    task_steps = steps_of(task) or Steps(0)
    if goes_forward:
        return lost_going_forward(task_steps, start)
    return lost_going_back(task_steps, start)


def lost_going_on(task: Task) -> list[Step]:
    """The steps that a plain resume discards. A person's request to cancel always stays."""
    lost = lost_steps(steps_of(task) or Steps(0), None, is_resume=True)
    return _without_cancel(lost) if is_called_off(task) else spare_cancel(lost)


def lost_going_forward(task_steps: Steps, start: Step) -> list[Step]:
    """The steps that a resume forward from *start* discards. It drops the request to cancel."""
    lost = unfinished_steps(task_steps, start)
    if start.name.startswith(TIMEOUT_PREFIX):  # It counts as completed, but must start anew.
        lost.append(start)
    return _with_cancel(task_steps, lost)


def lost_going_back(task_steps: Steps, start: Step) -> list[Step]:
    """The steps that a resume back to *start* discards.

    It drops the request to cancel, unless *start* is a compensation or a cleanup, or the steps that
    stay have compensated for the cancel. The handler must then get the request again.
    """
    kept = step_keys.kept_keys(task_steps, start)
    candidates = lost_steps(task_steps, start, is_resume=True)
    lost = [step for step in candidates if step.name not in kept or _may_run_again(step)]
    if start.compensates or _keeps_compensation_for_cancel(task_steps, lost):
        return _without_cancel(lost)
    return _with_cancel(task_steps, lost)


def horizon_without(task_steps: Steps, past: list[Step]) -> int:
    """At least the `Steps.horizon` from before the handler added its last steps, *past*."""
    others = [step for step in made_steps(task_steps) if step not in past]
    newest = max([0, *[step.added for step in others]])
    earlier = [step.position for step in task_steps.by_name.values() if step.changed < newest]
    return min(task_steps.horizon, max([0, *earlier]))


def failures_after(task_steps: Steps, horizon: int) -> list[Step]:
    """The failures that a plain resume loses with this *horizon*."""
    later = [step for step in made_steps(task_steps) if step.position > horizon]
    return list(filter(_may_run_again, later))


def lost_steps(task_steps: Steps, start: Step | None, *, is_resume: bool = False) -> list[Step]:
    """The steps that a plain retry or one from *start* loses, before any cancel rule applies."""
    if task_steps.dormant_at is not None:
        return task_steps.interrupted_steps()
    horizon = _horizon_of(task_steps, start)
    lost = [step for step in task_steps.by_name.values() if is_lost(step, horizon, start)]
    if not is_resume:
        return lost
    # Before *start*, a resume keeps the steps of children that somebody else has cancelled.
    return [
        step for step in lost if step.fate != WITHDRAWN or (start and step.added >= start.added)
    ]


def unfinished_steps(task_steps: Steps, start: Step) -> list[Step]:
    """The steps that a resume forward from *start* loses, before any cancel rule applies.

    These are the compensations, the failures from *start* on, and what a plain resume loses. But
    if a compensation has completed before *start*, the replay comes to it again, so those stay.
    """
    horizon = _horizon_of(task_steps, start)
    earlier = [step for step in task_steps.by_name.values() if step.added < start.added]
    given_up_from = start.added if completed_work(filter(undoes, earlier)) else 0
    lost = []
    for step in task_steps.by_name.values():
        kept_until = horizon if step.added < start.added else 0
        compensates = step.compensates not in (None, CLEANUP) and step.added >= given_up_from
        if compensates or (step.fate != WITHDRAWN and is_lost(step, kept_until, None)):
            lost.append(step)
    return lost


def is_called_off(task: Task) -> bool:
    """Whether *task* is a workflow that a person has cancelled."""
    task_steps = steps_of(task)
    if task_steps is None or not task.spec.has_steps:
        return False
    if task.spec.is_child:
        return task_steps.is_withdrawn
    return CANCEL in task_steps.by_name or task.status is TaskStatus.CANCELLED


def spare_cancel(lost: list[Step]) -> list[Step]:
    """Take the request to cancel out of *lost* if the resume repeats a compensation.

    Such a resume does not go forward, so the request still holds.
    """
    return _without_cancel(lost) if any(map(undoes, lost)) else lost


def is_lost(step: Step, horizon: int, start: Step | None) -> bool:
    """Whether a retry loses *step*. Before *start*, failures up to the position *horizon* stay."""
    is_success = step.status is StepStatus.COMPLETED and step.kind is not StepKind.CANCEL
    if step.kind is StepKind.SIGNAL or (is_success and step.is_dependency):
        return False
    # An ended task has open steps only for children that are being cancelled.
    if step.status is OPEN or (start is not None and step.added >= start.added):
        return True
    if step.stake == ERASED or step.fate == DETACHED:
        return False
    # A step that the handler added after a failure may have undone earlier steps. The failure must
    # then stay, or the retry would go on as if they still had their effect.
    return not is_success and step.position > horizon


def _without_cancel(lost: list[Step]) -> list[Step]:
    return [step for step in lost if step.name != CANCEL]


def _with_cancel(task_steps: Steps, lost: list[Step]) -> list[Step]:
    """Add to *lost* the request to cancel, if any, and all that it has cancelled. Oldest first."""
    known, cancel = task_steps.by_name.values(), task_steps.by_name.get(CANCEL)
    since = [step for step in known if cancel is not None and step.position >= cancel.position]
    all_lost = dict.fromkeys([*lost, *filter(_may_run_again, since)])
    return [step for step in known if step in all_lost]


def _keeps_compensation_for_cancel(task_steps: Steps, lost: list[Step]) -> bool:
    """Whether a compensation that was added after the request to cancel is not among the *lost*."""
    cancel, gone = task_steps.by_name.get(CANCEL), dict.fromkeys(lost)
    staying = [step for step in task_steps.by_name.values() if undoes(step) and step not in gone]
    return cancel is not None and any(step.added > cancel.added for step in staying)


def _horizon_of(task_steps: Steps, start: Step | None) -> int:
    cancel = task_steps.by_name.get(CANCEL)
    if start is not None and cancel is not None and cancel.added >= start.added:
        # The steps that the request has cancelled are lost together with it.
        return min(task_steps.horizon, cancel.position)
    return task_steps.horizon


def _may_run_again(step: Step) -> bool:
    return step.fate != WITHDRAWN and is_lost(step, 0, None)
