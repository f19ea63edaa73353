"""Decides which steps a task loses when it is retried."""

from __future__ import annotations

from typing import Final

from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.steps import Step, Steps
from quorate.cluster.state_machine.records.tasks import Run, Task
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.step_values import (
    BEGUN_PREFIX,
    CANCEL,
    CLEANUP,
    DEPENDENCY_PREFIX,
    FIRST_REPLAY,
    OPEN,
    PATCH_PREFIX,
    RETRIES_FROM,
    STEPS_MAX,
    THIRD_REPLAY,
    TIMER_PREFIX,
    StepKind,
    StepStatus,
)
from quorate.cluster.state_machine.tasks import step_output, steps, transitions

_DISCARDED_NAMES_MAX: Final = 2 * STEPS_MAX


def discard(state: State, task: Task, own: Steps, start: Step | None) -> dict[str, str]:
    """Discard the steps that must run again, and all from *start* on.

    Returns the dependencies to wait for again: see `dependencies.begin`.
    """
    horizon = own.horizon
    cancel = own.by_name.get(CANCEL)
    if start is not None and cancel is not None and cancel.added >= start.added:
        horizon = min(horizon, cancel.position)  # What the request has cancelled goes with it.
    lost = [step for step in own.by_name.values() if _is_lost(step, horizon, start)]
    # Discarding renumbers a *start* that stays, such as a signal.
    earlier = [step for step in lost if start is None or step.added < start.added]
    if start is not None:
        begun = own.beginning_of(start.name)
        lost += [begun] if begun is not None and begun not in lost else []
    if task.spec.plain.replay != FIRST_REPLAY:
        own.seen = _seen_after(own, lost, start)
    if lost:
        steps.discard(state, task, lost)
        step_output.retried(transitions.run_of(state, task), lost)
    own.has_restarted_cancelled = own.was_cut_off = False
    names = [step.name for step in lost if _needs_new_key(task, step)]
    if start is not None and task.spec.plain.replay != FIRST_REPLAY:
        names.append(RETRIES_FROM)  # Also a function that was never saved may have been undone.
    _remember(state, task, own, names)
    has_patch = task.spec.plain.replay >= THIRD_REPLAY and any(
        name.startswith(PATCH_PREFIX) for name in own.by_name
    )
    for step in earlier:
        _keep_beginning(state, task, own, step, has_patch=has_patch)
    return {
        step.name.removeprefix(DEPENDENCY_PREFIX): step.task_id or ""
        for step in lost
        if step.is_dependency
    }


def discard_timers(state: State, task: Task, run: Run, counts: bool) -> None:
    """Start anew the timeouts to which a handler has not reacted before it raised.

    If the run *counts*, each time that a timeout has fired uses an attempt, whatever steps were
    added since. Otherwise a loop under a deadline would never end.
    """
    own = run.steps
    if own is None or task.spec.plain.replay == FIRST_REPLAY:
        return
    steps.spend(state, len(own.by_name))
    timers = [step for step in own.by_name.values() if step.name.startswith(TIMER_PREFIX)]
    lost = [step for step in timers if step.kind is StepKind.SLEEP and step.position > own.horizon]
    if lost:
        steps.discard(state, task, lost)
        step_output.retried(run, lost)
    fired = [step.name for step in lost if counts and step.status is StepStatus.COMPLETED]
    if fired:
        times = max([(own.discarded or {}).get(name, 0) for name in fired])
        # A dead letter that is retried gets all its attempts again.
        run.attempts = max(run.attempts, times % task.spec.policy.max_attempts)
        _remember(state, task, own, fired)


def _seen_after(own: Steps, lost: list[Step], start: Step | None) -> int | None:
    """How far the handler has come, up to *start*. The *lost* steps will no longer show that."""
    seen = own.seen
    made = [each.added for each in lost if not (each.kind is StepKind.CANCEL or each.is_dependency)]
    if made:
        seen = max(seen or 0, _last_position(own, before=max(made)))
    if seen is None or start is None:
        return seen
    return min(seen, _last_position(own, before=start.added))


def _last_position(own: Steps, *, before: int) -> int:
    return max([0, *[step.position for step in own.by_name.values() if step.added < before]])


def _needs_new_key(task: Task, step: Step) -> bool:
    """A function that has not raised may have had its effect, so it keeps its `step_key`."""
    if step.kind is not StepKind.FUNCTION or task.spec.plain.replay == FIRST_REPLAY:
        return step.kind is StepKind.FUNCTION
    return step.outcome is not None and step.outcome.exception is not None


def _keep_beginning(state: State, task: Task, own: Steps, lost: Step, *, has_patch: bool) -> None:
    """Keep runs from passing by a step that has not completed, and may have had its effect.

    That matters for a compensation, and for a step that may lie on one path of a patch.
    """
    name = BEGUN_PREFIX + lost.name
    compensates = None if lost.compensates == CLEANUP else lost.compensates
    is_work = lost.kind in (StepKind.FUNCTION, StepKind.TASK) and not lost.is_dependency
    is_marked = compensates is not None and lost.kind is not StepKind.SLEEP
    if (is_marked or (has_patch and is_work)) and name not in own.by_name:
        step = Step(name, StepKind.FUNCTION, state.now.wall_ms)
        step.compensates = compensates
        steps.add_ended(state, task, step, StepStatus.COMPLETED, None)


def _is_lost(step: Step, horizon: int, start: Step | None) -> bool:
    is_success = step.status is StepStatus.COMPLETED and step.kind is not StepKind.CANCEL
    if step.kind is StepKind.SIGNAL or (step.is_dependency and is_success):
        return False
    # An ended task has open steps only for children that are being cancelled.
    if step.status is OPEN or (start is not None and step.added >= start.added):
        return True
    # A step that the handler added after a failure may have undone earlier steps. The failure must
    # then stay, or the retry would go on as if they still had their effect.
    return not is_success and step.position > horizon


def _remember(state: State, task: Task, own: Steps, names: list[str]) -> None:
    """Count discarded steps. This gives each function a new `step_key`."""
    counts = own.discarded or {}
    before = sizes.names_bytes(counts)
    for name in names:
        counts[name] = counts.pop(name, 0) + 1
    own.discarded = dict(list(counts.items())[-_DISCARDED_NAMES_MAX:]) or None
    steps.grow(state, task, own, sizes.names_bytes(own.discarded) - before)
