"""What the steps of an ended workflow say about its compensations. It changes nothing.

A *compensation* is a step that undoes earlier work. A *trigger* is a step whose end may have made
the handler compensate: a failure, a timeout or a cancellation. A resume *goes forward* if it gives
up the compensations, and tries the failed step again. It goes *past* a completed compensation only
if a person names that.

Only the user knows which step a compensation has undone, so nothing here relates the two.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from itertools import filterfalse
from typing import Final

from quorate.base.values.payloads import digest_of
from quorate.base.values.rule_versions import FORWARD_RESUME_FROM
from quorate.base.values.step_values import (
    AFTER_FAILURE,
    BEGUN_PREFIX,
    CANCEL,
    OPEN,
    RAISED,
    SETTLED_MAX,
    THIRD_REPLAY,
    TIMEOUT_PREFIX,
    TIMER_PREFIX,
    StepKind,
    StepStatus,
    format_names,
)
from quorate.cluster.state_machine.model import FAILED, TaskStatus
from quorate.cluster.state_machine.records.error_groups import step_label
from quorate.cluster.state_machine.records.steps import Step, Steps
from quorate.cluster.state_machine.records.tasks import Task, steps_of
from quorate.cluster.state_machine.workflows.steps import step_losses, step_roles
from quorate.cluster.state_machine.workflows.steps.step_roles import undoes

GROUP_CHARACTERS: Final = 8
_TIMEOUTS: Final = (TIMER_PREFIX, TIMEOUT_PREFIX)
# The name of a class, with which an error begins.
_EXCEPTION: Final = re.compile(r"(?:[\w.]{1,200}\.)?[A-Z]\w{0,99}(?=:|\n|$)", re.ASCII)
_WORD: Final = re.compile(r"\w[-\w#:./]*", re.ASCII)  # A shell leaves such a text as it is.
_OF_TRIGGERS: Final = ("StepFailed", "SignalTimeout")  # The trigger itself says more than these.


def has_begun(task: Task) -> bool:
    """Whether *task* has ended with compensations, finished or not."""
    steps = steps_of(task)
    return steps is not None and steps.dormant_at is None and ends_with_compensation(steps)


def has_compensated(task: Task) -> bool:
    """Whether *task* has ended with compensations, and a retry has none of them left to finish."""
    steps = steps_of(task)
    if steps is None or not has_begun(task):
        return False
    return not any(map(undoes, step_losses.lost_steps(steps, None)))


def is_unfinished(task: Task) -> bool:
    """Whether *task* has failed in a compensation, which a resume would finish."""
    return task.status is FAILED and has_begun(task) and not has_compensated(task)


def has_failed_after_cancel(task: Task) -> bool:
    """Whether *task* is a dead letter although the cluster has accepted a request to cancel it."""
    return task.status is FAILED and CANCEL in (steps_of(task) or Steps(0)).by_name


def owes_steps(task: Task) -> bool:
    """Whether a compensation, a cleanup or a shielded step has ended without completing."""
    lost = step_losses.lost_steps(steps_of(task) or Steps(0), None, is_resume=True)
    return any(step.compensates and step.kind is not StepKind.SLEEP for step in lost)


def is_spared(task: Task, step: Step) -> bool:
    """Whether a cancel of *task* spares *step*: it is marked so, or was added after the cancel."""
    cancel = (steps_of(task) or Steps(0)).by_name.get(CANCEL)
    return step.compensates is not None or (cancel is not None and cancel.added < step.added)


def resume_obstacle(
    task: Task, start: Step | None, *, goes_forward: bool, past: Sequence[Step] = ()
) -> str | None:
    """Why a resume of *task* is refused, and what to do instead; None if it is not."""
    steps, command = steps_of(task) or Steps(0), f"quorate resume {task.id}"
    start_over = (
        "To start over, name the first step that was undone, or an earlier one that made any undone"
        f" step's key: {command} --from STEP --new-keys"
    )
    if start is None:
        is_over = task.status is TaskStatus.CANCELLED and not owes_steps(task)
        if not (is_over and step_losses.is_called_off(task)):
            return None
        step = forward_step(task)
        advice = f"To go on after all: {command} --from {step.name}" if step else start_over
        advice = _past_advice(task, past_step(task)) + advice
        return f"task {task.id} was cancelled, which only a resume from a step overrides. {advice}"
    if not goes_forward:
        if undoes(start) or not has_begun(task) or has_compensated(task):
            return None
        return (
            f"task {task.id} cannot go back, because a compensation is unfinished. "
            f"{_inventory(steps)} Finish that first: {command}"
        )
    if (reason := _forward_obstacle(task, start, past)) is None:
        return None
    lost = step_losses.lost_going_back(steps, start)
    work = [step for step in lost if step_roles.is_work(step) and not undoes(step)]
    done = [step.name for step in work if step.status is StepStatus.COMPLETED]
    if has_begun(task) and not has_compensated(task):
        start_over = f"To finish the compensations: {command}"
    return (
        f"task {task.id} cannot go forward from {start.name!r}, because {reason}. "
        f"{_inventory(steps)} From there, --new-keys would repeat "
        f"{format_names(done) or 'no completed step'}, and no earlier step, even if"
        f" that was undone. {_past_advice(task, start)}{start_over}"
    )


def forward_step(task: Task, past: Sequence[Step] = ()) -> Step | None:
    """The step from which a resume can go forward, if a plain one would not."""
    steps = steps_of(task) or Steps(0)
    candidates = [step for step in _triggers(steps) if not step.name.startswith(TIMER_PREFIX)]
    if not step_losses.is_called_off(task):
        has_timed_out = bool(candidates) and candidates[-1].name.startswith(TIMEOUT_PREFIX)
        candidates = candidates if past or has_begun(task) else candidates[-1:] * has_timed_out
    elif not candidates:  # Earlier rules have saved no step for a cancel by force.
        candidates = list(steps.by_name.values())[-1:]
    first = next(iter([*candidates, *past]), None)  # The handler's own exception has no trigger.
    return first if first and _forward_obstacle(task, first, past) is None else None


def past_step(task: Task) -> Step | None:
    """The step from which a resume can go forward, if it names all completed compensations."""
    past = _completed(task)
    # Other branches may have added steps after a compensation, so that it looks like a fallback.
    is_stuck = past and (has_begun(task) or not _resumes_work(task))
    return forward_step(task, past) if is_stuck else None


def forward_command(task: Task, start: Step) -> str:
    """The command that goes forward from *start*, and past all completed compensations."""
    return passing_command(task, _completed(task), f" --from {as_word(start.name)}")


def past_to_finish(task: Task) -> list[Step]:
    """The last steps, if they are completed compensations that have followed a failed one."""
    later: list[Step] = []
    for step in reversed(step_roles.made_steps(steps_of(task) or Steps(0))):
        if not undoes(step) or len(later) > SETTLED_MAX:
            break
        if step.status is not StepStatus.COMPLETED:
            return later[::-1]
        later.append(step)
    return []


def passing_command(task: Task, past: list[Step], options: str = "") -> str:
    """The command that goes past compensations. The user must check each one, and name it."""
    return f"quorate resume {task.id}{options}{' --past COMPENSATION' * bool(past)}"


def as_word(name: str) -> str:
    """The name of a step as one word of a shell's command."""
    return name if _WORD.fullmatch(name) else "'" + name.replace("'", "'\\''") + "'"


def causes_of(task: Task) -> list[str]:
    """In words: the failures, timeouts and cancellations that the handler of *task* has met."""
    triggers = _triggers(steps_of(task) or Steps(0))
    # Without the number after "#", the steps of a loop give one cause.
    ends = {(step.name.rpartition("#")[0] or step.name, _verb(step)): None for step in triggers}
    causes = {f"{step_label(name)} {verb}": None for name, verb in ends}
    raised = _EXCEPTION.match(task.run.error or "") if task.run else None
    if raised and task.spec.has_steps and not raised[0].endswith(_OF_TRIGGERS):
        causes[raised[0] + RAISED] = None
    return list(causes)


def list_begun(steps: Steps) -> Iterator[tuple[str, bool]]:
    """The name of each compensation that has begun, and whether it has completed."""
    for step in filter(undoes, steps.by_name.values()):
        name = step.name.removeprefix(BEGUN_PREFIX)
        if name == step.name:
            yield name, step.status is StepStatus.COMPLETED
        elif name not in steps.by_name:  # Only its trace is left: see `step_traces.py`.
            yield name, False


def group_of(task: Task, rules: int) -> str:
    """A name that workflows share if they have the same type, causes and compensations.

    The numbers of the steps do not count, because the length of a loop may differ.
    """
    begun = list_begun(steps_of(task) or Steps(0))
    names = {f"{name.rpartition('#')[0]} {is_completed}": None for name, is_completed in begun}
    causes = sorted(causes_of(task)) if rules >= FORWARD_RESUME_FROM else []
    text = "\n".join([task.spec.type, *sorted(names), *causes])
    return digest_of(text.encode()).hex()[:GROUP_CHARACTERS]


def ends_with_compensation(steps: Steps) -> bool:
    """Whether the last steps compensate. If the workflow has gone on, they were a fallback."""
    is_last = True  # Whether no other work follows the current step.
    for step in reversed(steps.by_name.values()):
        if undoes(step):
            # A step in `compensating(False)`, such as an alert, has not moved the horizon.
            return is_last or (
                step.compensates == AFTER_FAILURE and step.position > steps.horizon > 0
            )
        if step_roles.is_work(step) and not step.compensates:
            if step.status is not StepStatus.COMPLETED:
                return False
            is_last = False
    return False


def _resumes_work(task: Task) -> bool:
    return any(map(step_roles.is_work, step_losses.lost_going_on(task)))


def _completed(task: Task) -> list[Step]:
    """As many completed compensations as one resume can name."""
    steps = steps_of(task) or Steps(0)
    return [steps.by_name[name] for name, is_done in list_begun(steps) if is_done][:SETTLED_MAX]


def _past_advice(task: Task, start: Step | None) -> str:
    if later := past_to_finish(task):
        command = passing_command(task, later)
        return f"To try the failed compensation again, if the later ones undid nothing: {command}. "
    past = _completed(task)
    if start is None or not past or _forward_obstacle(task, start, past):
        return ""
    return f"If no compensation has undone anything: {forward_command(task, start)}. "


def _forward_obstacle(task: Task, start: Step, past: Sequence[Step]) -> str | None:
    steps = steps_of(task) or Steps(0)
    cancel = steps.by_name.get(CANCEL)
    has_met_cancel = start.position >= cancel.position if cancel else task.status is not FAILED
    is_done = start.status is StepStatus.COMPLETED and not (has_met_cancel or start in past)
    if is_done and not start.name.startswith((TIMEOUT_PREFIX, BEGUN_PREFIX)):
        return why_undone(task, past) or "that step has completed"
    lost = step_losses.lost_going_forward(steps, start)
    failed = [step for step in lost if step.kind is not StepKind.SLEEP or step is start]
    failed = [step for step in failed if not undoes(step)]
    return why_undone(task, past) or why_compensates_again(start, lost, failed)


def why_undone(task: Task, past: Sequence[Step] = ()) -> str | None:
    """Why some work of *task* may have been undone, if the compensations in *past* did nothing."""
    steps = steps_of(task) or Steps(0)
    if task.spec.plain.replay < THIRD_REPLAY:
        return "it was begun by Quorate 0.4 or earlier"
    for name, is_completed in list_begun(steps):
        if steps.by_name.get(name) not in past and (is_completed or _has_child_run(steps, name)):
            what = "has completed" if is_completed else "is a child that has run"
            return f"its compensation {name!r} {what}"
    return None


def why_compensates_again(start: Step, lost: list[Step], failed: list[Step]) -> str | None:
    if not failed and any(step.compensates == AFTER_FAILURE for step in lost):
        return f"no step from {start.name!r} on has failed, so it would compensate again"
    return None


def _inventory(steps: Steps) -> str:
    """Two sentences, which list the steps and the compensations."""
    work = {}
    for step in steps.by_name.values():
        if step_roles.is_work(step):
            work[step] = f"{step.name} ({step.status})"
        elif step_roles.is_lone_trace(steps, step):
            work[step] = f"{step_roles.name_of(step)} (begun)"
    lists = [
        format_names([work[step] for step in part], str)
        for part in (filterfalse(undoes, work), filter(undoes, work))
    ]
    return f"Steps: {lists[0] or 'none'}. Compensations: {lists[1] or 'none'}."


def _has_child_run(steps: Steps, name: str) -> bool:
    """Whether a child may have run under the step *name*, also before a retry."""
    step = steps.by_name.get(name)
    if step is None or step.kind is not StepKind.TASK:
        return name in (steps.resumable or ())
    return bool(step.stake) or step.status is OPEN or BEGUN_PREFIX + name in steps.by_name


def _triggers(steps: Steps) -> list[Step]:
    """The steps whose ends make a wait raise, in the order of those ends."""
    is_cancelled = CANCEL in steps.by_name  # If so, the steps that it has cancelled are left out.
    triggers = [
        step
        for step in steps.by_name.values()
        if not step.compensates
        if step.status is StepStatus.FAILED
        or step.kind is StepKind.CANCEL
        or (step.status is StepStatus.COMPLETED and step.name.startswith(_TIMEOUTS))
        or (step.status is StepStatus.CANCELLED and step_roles.is_work(step) and not is_cancelled)
    ]
    return sorted(triggers, key=lambda step: step.position)


def _verb(trigger: Step) -> str:
    if trigger.status is StepStatus.COMPLETED:
        return "was requested" if trigger.kind is StepKind.CANCEL else "has passed"
    return "has failed" if trigger.status is StepStatus.FAILED else "was cancelled"
