"""Discards the steps that a task loses when it is retried. `step_losses.py` decides which.

A retry goes one of three ways:

- *On*, if it names no step: the lost steps run again.
- *Forward* from a step: the compensations go without a trace, and then it goes on.
- *Back* to a step: the work from there on runs again, without traces. Its keys are new, but for
  `step_keys.kept_keys`.

A lost step can leave three things behind: a count (`step_counts.py`), a child that may be resumed
(`resumable_children.py`), and a trace (`step_traces.py`).
"""

from __future__ import annotations

from quorate.base.values.rule_versions import (
    CHILD_IDS_FROM,
    CHILD_RETRIES_FROM,
    FORWARD_RESUME_FROM,
    HELD_CANCEL_FROM,
    UNSEEN_ENDS_FROM,
)
from quorate.base.values.step_values import (
    ANEW_MAX,
    CANCEL,
    CLEANUP,
    DEPENDENCY_PREFIX,
    FIRST_REPLAY,
    OPEN,
    PATCH_PREFIX,
    REJECTION_PREFIX,
    RETRIES_FROM,
    THIRD_REPLAY,
    TIMEOUT_PREFIX,
    TIMER_PREFIX,
    WARNING_CHARACTERS_MAX,
    StepKind,
    StepStatus,
    format_names,
)
from quorate.cluster.state_machine.former_rules import former_resumes
from quorate.cluster.state_machine.queue_patterns import Patterns
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.steps import (
    ABANDONED,
    DETACHED,
    ERASED,
    WITHDRAWN,
    Step,
    Steps,
)
from quorate.cluster.state_machine.records.tasks import Task, TaskRun
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import transitions
from quorate.cluster.state_machine.workflows.steps import (
    family,
    resumable_children,
    step_counts,
    step_keys,
    step_losses,
    step_output,
    step_roles,
    step_traces,
    steps,
    warning_texts,
)


def discard(state: State, task: Task, task_steps: Steps, start: Step | None) -> dict[str, str]:
    """Discard the steps that must run again. Return the dependencies for `dependencies.begin`."""
    goes_forward = task_steps.is_resume and task_steps.keeps_keys  # See `Retry.goes_forward`.
    if step_losses.is_safe_resume(state, task_steps):
        lost = step_losses.resumed_steps(task, start, goes_forward=goes_forward)
    else:
        lost = former_resumes.lost_steps(state, task_steps, start, goes_forward=goes_forward)
    if start is None:
        lost = _go_on(state, task, task_steps, lost)
    elif goes_forward:
        lost = _go_on(state, task, task_steps, give_up_compensations(state, task, task_steps, lost))
    else:
        lost = _go_back(state, task, task_steps, lost, start)
    task_steps.has_restarted_cancelled = task_steps.was_cut_off = False
    return {
        step.name.removeprefix(DEPENDENCY_PREFIX): step.task_id or ""
        for step in lost
        if step.is_dependency
    }


def discard_plainly(state: State, task: Task, task_steps: Steps, lost: list[Step]) -> None:
    """Discard these steps as a plain retry does. The caller sees to their children."""
    if task.spec.plain.replay != FIRST_REPLAY:
        task_steps.seen = _seen_after(state, task_steps, lost)
    step_counts.increase(state, task, task_steps, _remove(state, task, task_steps, lost))
    step_traces.leave(state, task, task_steps, lost)


def discard_unseen(state: State, task: Task, task_steps: Steps) -> None:
    """Discard the ended steps of children that wait to be resumed. No run may see those ends."""
    steps.spend(state, len(task_steps.resumable or ()))
    lost = []
    for name, child in (task_steps.resumable or {}).items():
        step = task_steps.by_name.get(name)
        if step is not None and step.task_id == child.task_id and step.status is not OPEN:
            lost.append(step)
    if lost:
        resumable_children.keep_children(state, task, task_steps, lost, None)
        discard_plainly(state, task, task_steps, lost)


def discard_replaced(state: State, task: Task, task_steps: Steps, replaced: list[Step]) -> None:
    """Discard these steps. If a replay adds one of them again, it gets a new child."""
    steps.discard(state, task, replaced)
    if state.machine_version >= CHILD_IDS_FROM:
        step_counts.increase(
            state, task, task_steps, step_counts.counted_children(state, task, task_steps, replaced)
        )


def discard_timers(state: State, task: Task, run: TaskRun, counts: bool) -> None:
    """Start anew the timeouts to which a handler has not reacted before it raised.

    If the run *counts*, each time that a timeout has fired uses an attempt, whatever steps were
    added since. Otherwise a loop under a deadline would never end.
    """
    task_steps = run.steps
    if task_steps is None or task.spec.plain.replay == FIRST_REPLAY:
        return
    steps.spend(state, len(task_steps.by_name))
    timers = [step for step in task_steps.by_name.values() if step.name.startswith(TIMER_PREFIX)]
    lost = [
        step
        for step in timers
        if step.kind is StepKind.SLEEP and step.position > task_steps.horizon
    ]
    if lost:
        steps.discard(state, task, lost)
        step_output.retried(run, lost)
    fired = [step.name for step in lost if counts and step.status is StepStatus.COMPLETED]
    if fired:
        times = max([(task_steps.discarded or {}).get(name, 0) for name in fired])
        # A dead letter that is retried gets all its attempts again.
        run.attempts = max(run.attempts, times % task.spec.policy.max_attempts)
        step_counts.increase(state, task, task_steps, fired)


def give_up_compensations(
    state: State, task: Task, task_steps: Steps, lost: list[Step]
) -> list[Step]:
    """Discard the compensations among the *lost* steps without a trace. Return the others."""
    if lost and task_steps.seen is not None:
        # The handler must not seem to have come past the failure.
        task_steps.seen = min(task_steps.seen, _last_position(task_steps, before=lost[0].added))
    compensations = [step for step in lost if step.compensates not in (None, CLEANUP)]
    discard_replaced(state, task, task_steps, compensations)
    step_output.retried(transitions.run_of(state, task), compensations)
    return [step for step in lost if step.name in task_steps.by_name]


def overtakes_failures(state: State, task: Task) -> bool:
    """`cancel_failures` for a run that has failed for good, just as a person has cancelled it."""
    holds = state.machine_version >= HELD_CANCEL_FROM
    if not (holds and any(map(step_losses.is_called_off, family.lineage(state, task)))):
        return False
    return cancel_failures(state, task, awaits_children=False)


def cancel_failures(state: State, task: Task, *, awaits_children: bool) -> bool:
    """Turn the failures to which the handler has not reacted into its request to cancel.

    They end again, after the request, so their waits raise that. The steps of failed children stay
    open if the task *awaits_children*. Returns whether there were any.
    """
    task_steps = steps.of(state, task)
    steps.spend(state, len(task_steps.by_name))
    known, until = list(task_steps.by_name.values()), task_steps.by_name[CANCEL].position
    # No step counts as a reaction to a timeout, so the horizon says nothing about it.
    newest = max([0, *[step.added for step in step_roles.made_steps(task_steps)]])
    failures = [
        step
        for step in known
        if task_steps.horizon < step.position < until
        and not (step.compensates or step.is_dependency)
        if step.status is not StepStatus.COMPLETED
        or (step.name.startswith(TIMEOUT_PREFIX) and step.changed > newest)
    ]
    step_output.retried(transitions.run_of(state, task), failures)
    for step in failures:
        outcome, is_child = step.outcome, step.task_id is not None and step.stake != ERASED
        steps.reopen(state, task, step)
        if not (is_child and awaits_children and step.fate != DETACHED):
            steps.end(state, task, step, StepStatus.CANCELLED, outcome)
        elif step.fate != WITHDRAWN:
            step.fate = ABANDONED
    # A wait finds these by their names, whatever their positions are.
    if rejections := [step for step in failures if step.name.startswith(REJECTION_PREFIX)]:
        discard_plainly(state, task, task_steps, rejections)
    return bool(failures)


def note_anew(state: State, task: Task, task_steps: Steps, ids: tuple[str, ...]) -> None:
    """Add *ids* to the descendants that start anew. The earlier ones stay, up to `ANEW_MAX`."""
    before = sizes.names_bytes(task_steps.anew)
    task_steps.anew = tuple(dict.fromkeys([*task_steps.anew, *ids]))[-ANEW_MAX:]
    steps.grow(state, task, task_steps, sizes.names_bytes(task_steps.anew) - before)


def note_visible(state: State, task: Task, task_steps: Steps, visible: Patterns) -> None:
    """Set the queues in which the retry may resume or replace children."""
    size = sizes.names_bytes(visible) - sizes.names_bytes(task_steps.visible)
    steps.grow(state, task, task_steps, size)
    task_steps.visible = visible


def options_of(state: State, lineage: list[Task]) -> Steps:
    """The record with the options of the retry that has reached the first task of *lineage*."""
    # Since `CHILD_RETRIES_FROM`, each resumed child has a copy. Before, only the root has them.
    return steps.of(state, lineage[0 if state.machine_version >= CHILD_RETRIES_FROM else -1])


def _go_on(state: State, task: Task, task_steps: Steps, lost: list[Step]) -> list[Step]:
    """Discard the *lost* steps of a plain retry. Return those that have gone."""
    lost = resumable_children.spare(state, task, task_steps, lost, None, {})
    discard_plainly(state, task, task_steps, lost)
    return lost


def _go_back(
    state: State, task: Task, task_steps: Steps, lost: list[Step], start: Step
) -> list[Step]:
    """Discard the *lost* steps of a retry back to *start*. Return those that have gone."""
    is_safe, replay = step_losses.is_safe_resume(state, task_steps), task.spec.plain.replay
    kept: dict[str, None] = {}
    if is_safe:
        kept = step_keys.kept_keys(task_steps, start)
        step_counts.renew_keys(state, task, task_steps, lost, kept)
        task_steps.keeps_keys = True  # No other key changes.
    if replay >= THIRD_REPLAY:
        _warn_of_undone_steps(state, task, task_steps, start)
    lost = resumable_children.spare(state, task, task_steps, lost, start, kept)
    # This comes first, because discarding renumbers a *start* that stays, such as a signal.
    earlier = [step for step in lost if step.added < start.added]
    begun = task_steps.beginning_of(start.name)
    if begun is not None and begun not in lost:
        lost.append(begun)
    if replay >= THIRD_REPLAY and start.name.startswith(PATCH_PREFIX):
        # The patch is decided anew. There may be no earlier step from which the user could retry.
        task_steps.seen = None
    elif replay != FIRST_REPLAY and (seen := _seen_after(state, task_steps, lost)) is not None:
        task_steps.seen = min(seen, _last_position(task_steps, before=start.added))
    names = _remove(state, task, task_steps, lost)
    if replay != FIRST_REPLAY and not is_safe:
        names.append(RETRIES_FROM)  # Also a function that was never saved may have been undone.
    step_counts.increase(state, task, task_steps, names)
    step_traces.leave(state, task, task_steps, earlier)
    return lost


def _remove(state: State, task: Task, task_steps: Steps, lost: list[Step]) -> list[str]:
    """Remove the *lost* steps, and return the names whose counts must rise."""
    if lost:
        steps.discard(state, task, lost)
        step_output.retried(transitions.run_of(state, task), lost)
    names = [step.name for step in lost if step_counts.is_counted(state, task, task_steps, step)]
    return names + step_counts.counted_children(state, task, task_steps, lost)


def _warn_of_undone_steps(state: State, task: Task, task_steps: Steps, start: Step) -> None:
    """Warn if the retry discards compensations and keeps earlier steps.

    Only the user knows what was undone: a step that the retry keeps, or one that it repeats.
    """
    numbered = _numbered_steps(task_steps)
    kept = [step.name for step in numbered if step.added < start.added and not step.compensates]
    later = [step for step in numbered if step.added >= start.added]
    undoing = [step.name for step in later if step_roles.undoes(step)]
    if kept and undoing:
        names = undoing if state.machine_version >= FORWARD_RESUME_FROM else undoing[:1]
        noun = "compensations" if len(names) > 1 else "compensation"
        what = f"{noun} {format_names(names)}"
        text = (
            f"the retry from {start.name!r} has discarded the {what}, and kept "
            f"the steps up to {kept[-1]!r}: if one of these was undone, it does not run again"
        )
        warning_texts.keep(state, task, (text[:WARNING_CHARACTERS_MAX],))
    if step_losses.is_safe_resume(state, task_steps):
        return
    uncertain = [step for step in later if step.is_uncertain]
    if unknown := [step.name for step in uncertain if step.status is not StepStatus.COMPLETED]:
        text = (
            f"the step {unknown[0]!r} may have had its effect, and the retry from {start.name!r} "
            "runs it again with a new step_key: make sure that the first effect is undone"
        )
        warning_texts.keep(state, task, (text[:WARNING_CHARACTERS_MAX],))


def _numbered_steps(task_steps: Steps) -> list[Step]:
    """The functions, children and traces with a number in their names, such as `charge#1`."""
    candidates = [step for step in task_steps.by_name.values() if "#" in step.name]
    return [step for step in candidates if step.kind in step_roles.WORK_KINDS]


def _seen_after(state: State, task_steps: Steps, lost: list[Step]) -> int | None:
    """The new `Steps.seen`: the last position to which the handler has reacted.

    The *lost* steps prove how far the handler has come, so this is recorded before they go.
    """
    seen = task_steps.seen
    last_added = -1  # Of the newest lost step that the handler has added; -1 if there is none.
    for step in reversed(lost):
        if step.added > last_added and not (step.kind is StepKind.CANCEL or step.is_dependency):
            last_added = step.added
    if last_added < 0:
        return seen
    if state.machine_version < UNSEEN_ENDS_FROM:
        return max(seen or 0, _last_position(task_steps, before=last_added))
    return max(seen or 0, _last_seen(task_steps, lost, last_added))


def _last_seen(task_steps: Steps, lost: list[Step], last_added: int) -> int:
    """Like `_last_position`, but without the steps that ended too late for the handler to see.

    These were still open at the change *last_added*, and at each failure among the *lost* steps.
    """
    failures = [
        step.changed
        for step in lost
        if step.status is StepStatus.FAILED or step.kind is StepKind.CANCEL
    ]
    limit = max([last_added, *failures]) if failures else len(task_steps.changes)
    earlier = [step for step in task_steps.by_name.values() if step.added < last_added]
    return max([0, *[step.position for step in earlier if step.changed <= limit]])


def _last_position(task_steps: Steps, *, before: int) -> int:
    return max([0, *[step.position for step in task_steps.by_name.values() if step.added < before]])
