"""What the retries before `SAFE_RESUME_FROM` refuse, and which steps they lose."""

from __future__ import annotations

from quorate.base.values.rule_versions import KEPT_CANCEL_FROM
from quorate.base.values.step_values import CANCEL, StepKind
from quorate.cluster.state_machine.records.steps import Step, Steps
from quorate.cluster.state_machine.records.tasks import Task, steps_of
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks.commands import Retry
from quorate.cluster.state_machine.workflows.steps import compensations, step_losses


def obstacle(task: Task, start: Step | None, command: Retry) -> str | None:
    """Why *command* cannot resume *task* from *start*; None if it can."""
    if start is not None:
        reason = command.goes_forward and _forward_obstacle(task, start)
        return f"task {task.id} cannot go forward, because {reason}" if reason else None
    is_undone = command.is_resume and compensations.has_compensated(task)
    return f"task {task.id} has compensated, so it cannot go on" if is_undone else None


def lost_steps(state: State, steps: Steps, start: Step | None, *, goes_forward: bool) -> list[Step]:
    """Like `step_losses.resumed_steps`, for old resumes and for the retries that they replaced."""
    if start is not None and goes_forward:
        return step_losses.unfinished_steps(steps, start)
    lost = step_losses.lost_steps(steps, start, is_resume=steps.is_resume)
    if steps.is_resume and start is None and state.machine_version >= KEPT_CANCEL_FROM:
        return step_losses.spare_cancel(lost)
    return lost


def overrides_cancel(task: Task, from_step: str | None) -> bool:
    """Whether a resume may do the work of a failed workflow that somebody has cancelled."""
    steps = steps_of(task)
    if steps is None or not compensations.has_failed_after_cancel(task):
        return False
    if from_step is not None:
        return True
    lost = step_losses.spare_cancel(step_losses.lost_steps(steps, None))
    # A child is also cancelled when its parent fails, and must then go on.
    return not task.spec.is_child and steps.by_name[CANCEL] in lost


def _forward_obstacle(task: Task, start: Step) -> str | None:
    """Why a resume cannot go forward from *start*; None if it can."""
    steps = steps_of(task) or Steps(0)
    lost = step_losses.unfinished_steps(steps, start)
    if CANCEL in steps.by_name and steps.by_name[CANCEL] not in lost:
        return f"it was cancelled before {start.name!r}"
    failed = [step for step in lost if step.kind is not StepKind.SLEEP and not step.compensates]
    undone = compensations.why_undone(task)
    return undone or compensations.why_compensates_again(start, lost, failed)
