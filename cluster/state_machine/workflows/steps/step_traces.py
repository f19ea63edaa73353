"""Leaves *traces* of discarded steps. It removes no step.

A trace is a completed step with the prefix `begun:`, which shows that the lost step had begun. A
step leaves one if it is part of a compensation, or if it shows which branch of a patch has run.
"""

from __future__ import annotations

from typing import Final

from quorate.base.values.rule_versions import (
    FIFTH_REPLAY_FROM,
    KEPT_KEYS_FROM,
    KEPT_TRACES_FROM,
)
from quorate.base.values.step_values import (
    BEGUN_PREFIX,
    CLEANUP,
    FIFTH_REPLAY,
    PATCH_PREFIX,
    THIRD_REPLAY,
    WARNING_CHARACTERS_MAX,
    StepKind,
    StepStatus,
)
from quorate.cluster.state_machine.records.steps import (
    NO_STAKE,
    Step,
    Steps,
)
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.workflows.steps import (
    step_counts,
    step_keys,
    step_losses,
    step_roles,
    steps,
    warning_texts,
)

# In a workflow without a patch, `_on_a_path` picks at most this many steps for a trace.
# One trace for each child could exceed `STEPS_MAX`.
_TRACES_MAX: Final = 100


def leave(state: State, task: Task, task_steps: Steps, lost: list[Step]) -> None:
    """Add the traces of these discarded steps."""
    on_path = _on_a_path(state, task, task_steps, lost)
    for step in lost:
        if step.name in on_path or step_roles.undoes(step):
            _keep_beginning(state, task, task_steps, step)


def warn_of_kept_key(state: State, task: Task, task_steps: Steps, step: Step) -> None:
    """Warn if the new *step* has other inputs than the discarded function whose key it has."""
    trace = task_steps.beginning_of(step.name)
    # One with an outcome is no trace of a retry, but a `begun:` step that a worker has saved.
    if trace is None or trace.outcome is not None or None in (trace.inputs, step.inputs):
        return
    before, now = trace.inputs or "", step.inputs or ""
    # Only one of the two may have the notes that a worker saves after its digest and a space.
    is_same = before == now.partition(" ")[0] or now == before.partition(" ")[0]
    if is_same and state.machine_version >= FIFTH_REPLAY_FROM:
        return
    if before != now and state.machine_version >= KEPT_KEYS_FROM:
        text = (
            f"the step {step.name!r} has the step_key of a call with other inputs, which may have "
            "had its effect before the retry. Other systems may take it for that call. If it is "
            "for another item, check its effect, and give each item a step name of its own"
        )
        warning_texts.keep(state, task, (text[:WARNING_CHARACTERS_MAX],))


def _on_a_path(state: State, task: Task, task_steps: Steps, lost: list[Step]) -> dict[str, None]:
    """The *lost* steps that leave a trace, to show which branch of a patch has run.

    Code without the call of `context.patched` saves no `patch:` step, but code that still has the
    call may run next.
    """
    if task.spec.plain.replay < THIRD_REPLAY:
        return {}
    has_patch = any(name.startswith(PATCH_PREFIX) for name in task_steps.by_name)
    names: dict[str, None] = {}
    for step in lost:
        is_candidate = step.kind in step_roles.WORK_KINDS and not step.is_dependency
        if is_candidate and (has_patch or _may_have_had_effect(state, task, task_steps, step)):
            names[step.name] = None
            if len(names) == _TRACES_MAX and not has_patch:
                break
    return names


def _may_have_had_effect(state: State, task: Task, task_steps: Steps, step: Step) -> bool:
    if step.kind is not StepKind.FUNCTION:
        return step.stake != NO_STAKE or step.status is StepStatus.CANCELLED
    if state.machine_version < KEPT_TRACES_FROM:
        return not step_keys.needs_new_key(task, step, keeps_keys=False)
    return not step_counts.is_counted(state, task, task_steps, step)


def _keep_beginning(state: State, task: Task, task_steps: Steps, lost: Step) -> None:
    """Add a trace, so that no run skips the *lost* step, which may have had its effect."""
    name = BEGUN_PREFIX + lost.name
    if name not in task_steps.by_name:
        step = Step(name, StepKind.FUNCTION, state.now.wall_ms)
        step.compensates = None if lost.compensates == CLEANUP else lost.compensates
        is_function = lost.kind is StepKind.FUNCTION
        is_left = is_function and lost.status is StepStatus.CANCELLED
        if is_left and step_losses.is_safe_resume(state, task_steps):  # For `step_keys.py`.
            step.created_ms = lost.created_ms
        has_key = is_function and _may_have_had_effect(state, task, task_steps, lost)
        is_followed = task.spec.plain.replay >= FIFTH_REPLAY
        if is_followed or (has_key and state.machine_version >= KEPT_KEYS_FROM):
            step.inputs = lost.inputs
        steps.add_ended(state, task, step, StepStatus.COMPLETED, None)
