"""Decides which steps a task loses when it is retried, and what is at stake in them.

It changes nothing: `step_retries.py` does. A *plain* retry loses the steps that have not completed.
But it keeps the failures up to `Steps.horizon`, because the handler has added a step after them,
and may have compensated. A retry from the step *start* also loses that step and all later ones.
`_is_lost` has the exceptions. Only old logs have retries that are no resumes. `resumed_steps` has
the rules in force.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

from quorate.base.values.rule_versions import SAFE_RESUME_FROM
from quorate.base.values.step_values import (
    BEGUN_PREFIX,
    CANCEL,
    CLEANUP,
    DEPENDENCY_PREFIX,
    FIRST_REPLAY,
    NOTE_PREFIX,
    OPEN,
    PATCH_PREFIX,
    REJECTION_PREFIX,
    RETRIES_FROM,
    TIMEOUT_PREFIX,
    StepKind,
    StepStatus,
)
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.records.steps import (
    DETACHED,
    ERASED,
    ID_AT_STAKE,
    NO_STAKE,
    STEPS_AT_STAKE,
    WITHDRAWN,
    Step,
    Steps,
)
from quorate.cluster.state_machine.records.tasks import Task, steps_of
from quorate.cluster.state_machine.state import State

_NAMED_MAX: Final = 10  # The most steps that one message names.
# The prefixes of the steps that Quorate adds for its own bookkeeping.
_NOTES: Final = (BEGUN_PREFIX, DEPENDENCY_PREFIX, NOTE_PREFIX, PATCH_PREFIX, "skipped:")
_SLEEP: Final = StepKind.SLEEP
WORK: Final = (StepKind.FUNCTION, StepKind.TASK)


def is_safe_resume(state: State, options: Steps) -> bool:
    """Whether the last retry of a task was a resume, and the rules in force apply to it."""
    return options.is_resume and state.machine_version >= SAFE_RESUME_FROM


def resumed_steps(task: Task, start: Step | None, *, goes_forward: bool) -> list[Step]:
    """The steps that a resume discards. From *start*, it goes forward or else back."""
    task_steps = steps_of(task) or Steps(0)
    cancel = task_steps.by_name.get(CANCEL)
    if start is None:
        lost = dict.fromkeys(spare_cancel(lost_steps(task_steps, None, is_resume=True)))
        drops_cancel = cancel in lost and not is_called_off(task)
    elif goes_forward:
        lost = dict.fromkeys(unfinished_steps(task_steps, start))
        if start.name.startswith(TIMEOUT_PREFIX):
            lost[start] = None
        drops_cancel = True
    else:
        kept = kept_keys(task_steps, start)
        later = lost_steps(task_steps, start, is_resume=True)
        lost = {step: None for step in later if step.name not in kept or _may_run_again(step)}
        # If the steps that stay have compensated for the cancel, the handler must meet it again.
        staying = [step for step in task_steps.by_name.values() if step not in lost]
        drops_cancel = not start.compensates and not any(
            cancel is not None and undoes(step) and step.added > cancel.added for step in staying
        )
    if cancel is not None and drops_cancel and start is not None:  # With all that it has cancelled.
        cut_off = [step for step in task_steps.by_name.values() if step.position >= cancel.position]
        lost |= dict.fromkeys(filter(_may_run_again, cut_off))
    lost = {step: None for step in lost if drops_cancel or step is not cancel}
    return [step for step in task_steps.by_name.values() if step in lost]


def horizon_without(task_steps: Steps, past: list[Step]) -> int:
    """At least the `Steps.horizon` from before the handler added its last steps, *past*."""
    others = [step for step in made_steps(task_steps) if step not in past]
    newest = max([0, *[step.added for step in others]])
    earlier = [step.position for step in task_steps.by_name.values() if step.changed < newest]
    return min(task_steps.horizon, max([0, *earlier]))


def made_steps(task_steps: Steps) -> list[Step]:
    """The steps that the handler has added, each of which may be a reaction to a failure."""
    return [step for step in task_steps.by_name.values() if is_work(step) or step.kind is _SLEEP]


def failures_after(task_steps: Steps, horizon: int) -> list[Step]:
    """The failures that a plain resume loses with this *horizon*."""
    later = [step for step in made_steps(task_steps) if step.position > horizon]
    return list(filter(_may_run_again, later))


def kept_keys(task_steps: Steps, start: Step) -> dict[str, None]:
    """The functions and children that keep their keys if a resume goes back to *start*.

    These are the others that have not completed, and may have had an effect. A later one gets a
    new key if a compensation has completed since, which may have undone that effect.
    """
    known = task_steps.by_name
    undoing = [step for step in known.values() if undoes(step) and is_work(step)]
    completed = [step for step in undoing if step.status is StepStatus.COMPLETED]
    last = max(completed, key=lambda step: step.position, default=None)
    pinned = [name for name in task_steps.discarded or () if name.startswith(RETRIES_FROM)]
    waiting = [*(task_steps.resumable or ()), *[name.removeprefix(RETRIES_FROM) for name in pinned]]
    kept = {name: None for name in waiting if name and name not in known and last is None}
    for step in known.values():
        name = step.name.removeprefix(BEGUN_PREFIX)
        has_failed = is_work(step) and step.status is not StepStatus.COMPLETED
        may_be_undone = last and step.added > start.added and _precedes(step, last, start)
        if (has_failed or name not in known) and not may_be_undone:
            kept[name] = None
    kept.pop(start.name.removeprefix(BEGUN_PREFIX), None)
    return {name: None for name in kept if not name.startswith(REJECTION_PREFIX)}


def lost_steps(task_steps: Steps, start: Step | None, *, is_resume: bool = False) -> list[Step]:
    """The steps that a retry from *start*, or a plain one, does not keep."""
    if task_steps.dormant_at is not None:
        return task_steps.interrupted_steps()
    horizon = _horizon_of(task_steps, start)
    lost = [step for step in task_steps.by_name.values() if _is_lost(step, horizon, start)]
    if not is_resume:
        return lost
    # Before *start*, a resume keeps the steps of children that somebody else has cancelled.
    return [
        step for step in lost if step.fate != WITHDRAWN or (start and step.added >= start.added)
    ]


def unfinished_steps(task_steps: Steps, start: Step) -> list[Step]:
    """The steps that a resume loses if it goes forward from *start*.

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
        if compensates or (step.fate != WITHDRAWN and _is_lost(step, kept_until, None)):
            lost.append(step)
    return lost


def withdraws_cancel(task_steps: Steps) -> bool:
    """Whether a plain resume before `SAFE_RESUME_FROM` discards the request to cancel."""
    return task_steps.by_name.get(CANCEL) in spare_cancel(lost_steps(task_steps, None))


def is_called_off(task: Task) -> bool:
    """Whether *task* is a workflow that a person has cancelled."""
    task_steps = steps_of(task)
    if task_steps is None or not task.spec.has_steps:
        return False
    if task.spec.is_child:
        return task_steps.is_withdrawn
    return CANCEL in task_steps.by_name or task.status is TaskStatus.CANCELLED


def can_resume(child: Task) -> bool:
    """Whether its parent's resume runs *child* again. Otherwise the step only gets its outcome."""
    if child.status is TaskStatus.CANCELLED:
        return not (steps_of(child) or Steps(0)).is_withdrawn
    return child.status.is_final and child.status is not TaskStatus.COMPLETED


def stake_of(child: Task) -> int:
    """What would be lost if a new task replaced *child*, which has ended."""
    task_steps = steps_of(child)
    if task_steps is None or not child.spec.has_steps:
        return ID_AT_STAKE if child.run is not None and child.run.deliveries else NO_STAKE
    if task_steps.restarts or task_steps.resumed_at is not None:
        return STEPS_AT_STAKE
    stakes = [_stake_in(child, task_steps, step) for step in task_steps.by_name.values()]
    return max([ID_AT_STAKE, *stakes])


def needs_new_key(task: Task, step: Step, *, keeps_keys: bool) -> bool:
    """Whether a lost step gets another `step_key`. One that may have had its effect does not."""
    if step.kind is not StepKind.FUNCTION:
        return False
    if keeps_keys and not step.name.startswith(REJECTION_PREFIX):
        return False
    if task.spec.plain.replay == FIRST_REPLAY:
        return True
    return step.outcome is not None and step.outcome.exception is not None and not step.is_uncertain


def completed_work(candidates: Iterable[Step]) -> int:
    """How many of these steps are completed functions or children, which could have an effect."""
    completed = [step for step in candidates if step.status is StepStatus.COMPLETED]
    return len([step for step in completed if is_work(step)])


def is_work(step: Step) -> bool:
    """Whether *step* is a function or a child of the handler, not Quorate's own bookkeeping."""
    return step.kind in WORK and not step.name.startswith(_NOTES)


def work_of(task_steps: Steps) -> list[Step]:
    """The functions and children with a numbered name, such as `charge#1`, unlike `is_work`."""
    return [step for step in task_steps.by_name.values() if step.kind in WORK and "#" in step.name]


def undoes(step: Step) -> bool:
    """Whether *step* is a function or a child of a compensation, or what a retry left of one."""
    return step.compensates not in (None, CLEANUP) and step.kind is not StepKind.SLEEP


def kept_before_compensation(task_steps: Steps, start: Step) -> tuple[str, list[str]] | None:
    """The last step that a retry from *start* keeps, and the compensations that it discards.

    Only the user knows what was undone: a step that the retry keeps, or one that it repeats.
    """
    work = work_of(task_steps)
    kept = [step.name for step in work if step.added < start.added and not step.compensates]
    undoing = [step for step in work if step.compensates not in (None, CLEANUP)]
    lost = [step.name for step in undoing if step.added >= start.added]
    return (kept[-1], lost) if kept and lost else None


def format_names(names: list[str], show: Callable[[str], str] = repr) -> str:
    """List the first `_NAMED_MAX` of these step names, for a message."""
    more = f" and {len(names) - _NAMED_MAX:,} more" if len(names) > _NAMED_MAX else ""
    return ", ".join([show(name) for name in names[:_NAMED_MAX]]) + more


def place_of(task_steps: Steps, start: Step | None) -> int:
    """How many steps, without signals, were added before *start*: see `Resumable.place`."""
    others = [step for step in task_steps.by_name.values() if step.kind is not StepKind.SIGNAL]
    return len([step for step in others if start is None or step.added < start.added])


def spare_cancel(lost: list[Step]) -> list[Step]:
    """Take the request to cancel out of *lost* if the resume repeats a compensation.

    Such a resume does not go forward, so the request still holds.
    """
    return [step for step in lost if step.name != CANCEL] if any(map(undoes, lost)) else lost


def _is_lost(step: Step, horizon: int, start: Step | None) -> bool:
    """Whether a retry loses *step*. Failures up to the position *horizon* stay."""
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


def _horizon_of(task_steps: Steps, start: Step | None) -> int:
    cancel = task_steps.by_name.get(CANCEL)
    if start is not None and cancel is not None and cancel.added >= start.added:
        # The steps that the request has cancelled are lost together with it.
        return min(task_steps.horizon, cancel.position)
    return task_steps.horizon


def _precedes(step: Step, compensation: Step, start: Step) -> bool:
    """Whether the handler had left *step*, or the step of this trace, before the *compensation*.

    A function that it leaves in its backoff is cancelled only at the end of the task.
    """
    if 0 < step.position < compensation.position:
        return True
    if step.name.startswith(BEGUN_PREFIX):
        return start.created_ms <= step.created_ms < compensation.created_ms
    is_left = step.status is StepStatus.CANCELLED and step.kind is StepKind.FUNCTION
    return is_left and step.added < compensation.added


def _may_run_again(step: Step) -> bool:
    return step.fate != WITHDRAWN and _is_lost(step, 0, None)


def _stake_in(child: Task, task_steps: Steps, step: Step) -> int:
    if step.is_dependency or step.kind is StepKind.CANCEL:
        return NO_STAKE
    if not _is_lost(step, task_steps.horizon, None) or step.status is OPEN:
        return STEPS_AT_STAKE
    if step.kind is not StepKind.FUNCTION:
        return step.stake
    return ID_AT_STAKE if needs_new_key(child, step, keeps_keys=False) else STEPS_AT_STAKE
