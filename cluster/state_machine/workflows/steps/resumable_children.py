"""Decides which children of discarded steps may resume, and keeps them in `Steps.resumable`.

It resumes none: `resuming.py` does.
"""

from __future__ import annotations

from collections.abc import Container

from quorate.base.values.step_values import (
    BEGUN_PREFIX,
    OPEN,
    THIRD_REPLAY,
    StepKind,
)
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.steps import (
    ID_AT_STAKE,
    NO_STAKE,
    STEPS_AT_STAKE,
    Resumable,
    Step,
    Steps,
)
from quorate.cluster.state_machine.records.tasks import Task, steps_of
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.workflows.records import KeptChildren, Release
from quorate.cluster.state_machine.workflows.steps import (
    step_keys,
    step_losses,
    steps,
)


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


def spare(
    state: State,
    task: Task,
    task_steps: Steps,
    lost: list[Step],
    start: Step | None,
    kept: dict[str, None],
) -> list[Step]:
    """Note the children that a retry may resume, and return the *lost* steps that can go now."""
    if task.spec.plain.replay < THIRD_REPLAY:
        return lost
    _review_children(state, task, task_steps, start, kept)
    keep_children(state, task, task_steps, lost, start, kept)
    # The open step of a resumable child stays, because the child must end before it resumes.
    resumable = task_steps.resumable or {}
    return [step for step in lost if step.status is not OPEN or step.name not in resumable]


def set_resumable(
    state: State, task: Task, task_steps: Steps, name: str, child: Resumable | None
) -> None:
    """Change or remove an entry of `Steps.resumable`."""
    table = task_steps.resumable or {}
    before = table.pop(name, None)
    size = 0 if before is None else -sizes.resumable_bytes(name, before)
    if child is not None:
        table[name] = child
        size += sizes.resumable_bytes(name, child)
    task_steps.resumable = table or None
    steps.grow(state, task, task_steps, size)


def give_up_children(state: State, task: Task, task_steps: Steps, names: list[str]) -> None:
    """Forget these entries of `Steps.resumable`, and let their children expire."""
    for name in names:
        child = (task_steps.resumable or {})[name]
        state.of(KeptChildren).released.append(Release(child.task_id, task.id))
        set_resumable(state, task, task_steps, name, None)


def keep_children(
    state: State,
    task: Task,
    task_steps: Steps,
    lost: list[Step],
    start: Step | None,
    kept: Container[str] = (),
) -> None:
    """Note the children of the *lost* steps that may resume. From *start* on, only *kept* ones."""
    # A retry that may use only some queues must later check the queue of every child.
    keeps_all = bool(task_steps.visible) or step_losses.is_safe_resume(state, task_steps)
    names = {step.name: None for step in lost}
    place = 0  # See `Resumable.place`.
    for step in task_steps.by_name.values():
        if start is not None and step.added >= start.added and step.name not in kept:
            continue
        if step.name not in names:
            place += 0 if step.kind is StepKind.SIGNAL else 1
        elif not (step.stake or task_steps.resumable or keeps_all or step.status is OPEN):
            continue  # Its child is not worth keeping, and there is no earlier entry to remove.
        elif step.task_id is not None and not step.is_dependency:
            before = (task_steps.resumable or {}).get(step.name)
            stop = None if before is None else before.stop
            child = Resumable(step.task_id, step.inputs, step.stake, place, stop)
            is_kept = step.stake != NO_STAKE or step.status is OPEN or keeps_all
            set_resumable(state, task, task_steps, step.name, child if is_kept else None)


def replaced_children(
    task_steps: Steps, start: Step, kept: Container[str], *, is_safe: bool = True
) -> dict[str, None]:
    """The entries of `Steps.resumable` that get new children if a retry goes back to *start*."""
    last = _place_of(task_steps, start)
    named = start.name if is_safe else ""  # The step may be gone, so that this is its trace.
    return {
        name: None
        for name, child in (task_steps.resumable or {}).items()
        if name not in kept and (child.place > last or named == BEGUN_PREFIX + name)
    }


def _review_children(
    state: State, task: Task, task_steps: Steps, start: Step | None, kept: dict[str, None]
) -> None:
    """Update the entries of earlier retries in `Steps.resumable`. Drop those after *start*."""
    if not task_steps.resumable:
        return
    is_safe = step_losses.is_safe_resume(state, task_steps)
    replaced = replaced_children(task_steps, start, kept, is_safe=is_safe) if start else {}
    later = []
    for name, child in list(task_steps.resumable.items()):
        step = task_steps.by_name.get(name)
        if step is not None and step.task_id == child.task_id:
            set_resumable(state, task, task_steps, name, None)  # Its step has been added again.
        elif name in replaced:
            later.append(name)
        else:
            set_resumable(state, task, task_steps, name, child._replace(stop=None))
    give_up_children(state, task, task_steps, later)


def _place_of(task_steps: Steps, start: Step) -> int:
    """How many steps, without signals, were added before *start*: see `Resumable.place`."""
    others = [step for step in task_steps.by_name.values() if step.kind is not StepKind.SIGNAL]
    return len([step for step in others if step.added < start.added])


def _stake_in(child: Task, task_steps: Steps, step: Step) -> int:
    if step.is_dependency or step.kind is StepKind.CANCEL:
        return NO_STAKE
    if not step_losses.is_lost(step, task_steps.horizon, None) or step.status is OPEN:
        return STEPS_AT_STAKE
    if step.kind is not StepKind.FUNCTION:
        return step.stake
    has_new_key = step_keys.needs_new_key(child, step, keeps_keys=False)
    return ID_AT_STAKE if has_new_key else STEPS_AT_STAKE
