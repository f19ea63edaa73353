"""Discards the steps that a task loses when it is retried. `step_losses.py` decides which.

A lost step can leave three things behind:

- a count in `Steps.discarded`, which gives its next run a new `step_key`;
- an entry in `Steps.resumable`, by which `workflows/resuming.py` resumes its child;
- a *trace*: a completed step with the prefix `begun:`, which shows that the lost step had begun.
"""

from __future__ import annotations

from collections.abc import Container
from typing import Final

from quorate.base.values.rule_versions import (
    CHILD_IDS_FROM,
    CHILD_RETRIES_FROM,
    FIFTH_REPLAY_FROM,
    FORWARD_RESUME_FROM,
    HELD_CANCEL_FROM,
    KEPT_CANCEL_FROM,
    KEPT_KEYS_FROM,
    KEPT_TRACES_FROM,
    SAFE_RESUME_FROM,
    UNSEEN_ENDS_FROM,
)
from quorate.base.values.step_values import (
    ANEW_MAX,
    BEGUN_PREFIX,
    CANCEL,
    CLEANUP,
    DEPENDENCY_PREFIX,
    FIFTH_REPLAY,
    FIRST_REPLAY,
    FOURTH_REPLAY,
    NOTE_PREFIX,
    OPEN,
    PATCH_PREFIX,
    REJECTION_PREFIX,
    RETRIES_FROM,
    STEPS_MAX,
    THIRD_REPLAY,
    TIMEOUT_PREFIX,
    TIMER_PREFIX,
    WARNING_CHARACTERS_MAX,
    StepKind,
    StepStatus,
)
from quorate.cluster.state_machine.queue_patterns import Patterns
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.steps import (
    ABANDONED,
    DETACHED,
    ERASED,
    NO_STAKE,
    WITHDRAWN,
    Resumable,
    Step,
    Steps,
)
from quorate.cluster.state_machine.records.tasks import Task, TaskRun
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import transitions
from quorate.cluster.state_machine.workflows.records import KeptChildren, Release
from quorate.cluster.state_machine.workflows.steps import (
    family,
    step_losses,
    step_output,
    steps,
    warning_texts,
)

_DISCARDED_NAMES_MAX: Final = 2 * STEPS_MAX
# In a workflow without a patch, `_on_a_path` picks at most this many steps for a trace.
# One trace for each child could exceed `STEPS_MAX`.
_TRACES_MAX: Final = 100


def discard(state: State, task: Task, task_steps: Steps, start: Step | None) -> dict[str, str]:
    """Discard the steps that must run again, and all from *start* on.

    Returns the dependencies to wait for again: see `dependencies.begin`.
    """
    is_safe = is_safe_resume(state, task_steps)
    goes_forward = task_steps.is_resume and task_steps.keeps_keys  # See `Retry.goes_forward`.
    if is_safe:
        lost = step_losses.resumed_steps(task, start, goes_forward=goes_forward)
    elif start is not None and goes_forward:
        lost = step_losses.unfinished_steps(task_steps, start)
    else:
        lost = step_losses.lost_steps(task_steps, start, is_resume=task_steps.is_resume)
        if task_steps.is_resume and start is None and state.machine_version >= KEPT_CANCEL_FROM:
            lost = step_losses.spare_cancel(lost)
    if start is not None and goes_forward:
        lost = give_up_compensations(state, task, task_steps, lost)
        start = None  # The rest is done as in a plain retry.
    kept: dict[str, None] = {}
    if start is not None and is_safe:
        kept = step_losses.kept_keys(task_steps, start)
        _renew_keys(state, task, task_steps, lost, kept)
        task_steps.keeps_keys = True  # No other key changes.
    if task.spec.plain.replay >= THIRD_REPLAY:
        if start is not None:
            _warn_of_undone_steps(state, task, task_steps, start)
        _review_children(state, task, task_steps, start, kept)
        _keep_children(state, task, task_steps, lost, start, kept)
        # The open step of a resumable child stays, because the child must end before it resumes.
        resumable = task_steps.resumable or {}
        lost = [step for step in lost if step.status is not OPEN or step.name not in resumable]
    _discard(state, task, task_steps, lost, start)
    task_steps.has_restarted_cancelled = task_steps.was_cut_off = False
    return {
        step.name.removeprefix(DEPENDENCY_PREFIX): step.task_id or ""
        for step in lost
        if step.is_dependency
    }


def is_safe_resume(state: State, options: Steps) -> bool:
    """Whether the last retry of a task was a resume, and the rules in force apply to it."""
    return options.is_resume and state.machine_version >= SAFE_RESUME_FROM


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
    newest = max([0, *[step.added for step in step_losses.made_steps(task_steps)]])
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
        discard_cancelled(state, task, task_steps, rejections)
    return bool(failures)


def discard_unseen(state: State, task: Task, task_steps: Steps) -> None:
    """Discard the ended steps of children that wait to be resumed. No run may see those ends."""
    steps.spend(state, len(task_steps.resumable or ()))
    lost = []
    for name, child in (task_steps.resumable or {}).items():
        step = task_steps.by_name.get(name)
        if step is not None and step.task_id == child.task_id and step.status is not OPEN:
            lost.append(step)
    if lost:
        _keep_children(state, task, task_steps, lost, None)
        _discard(state, task, task_steps, lost, None)


def discard_cancelled(state: State, task: Task, task_steps: Steps, cancelled: list[Step]) -> None:
    """Discard these steps, which have no children, as a plain retry would."""
    _discard(state, task, task_steps, cancelled, None)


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
        _remember(state, task, task_steps, fired)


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


def renew_keys_of(state: State, task: Task, task_steps: Steps, names: list[str]) -> None:
    """Give only these steps new keys, with a count as in `_renew_keys`."""
    before = task_steps.discarded or {}
    counts = before | {name: max(before.get(name, 0) + 1, state.now.index) for name in names}
    task_steps.discarded = counts or None
    steps.grow(state, task, task_steps, sizes.names_bytes(counts) - sizes.names_bytes(before))


def _renew_keys(
    state: State, task: Task, task_steps: Steps, lost: list[Step], kept: dict[str, None]
) -> None:
    """Give a new key to each step but the *kept* ones, whether it is saved or not.

    A backup lacks later resumes, so a count could repeat their keys. No log index repeats.
    """
    before = task_steps.discarded or {}
    counts = {name: count for name, count in before.items() if not name.startswith(RETRIES_FROM)}
    replay, current = task.spec.plain.replay, before.get(RETRIES_FROM, 0)
    if replay >= FOURTH_REPLAY or (replay != FIRST_REPLAY and not kept):
        counts |= {RETRIES_FROM + name: before.get(RETRIES_FROM + name, current) for name in kept}
        counts[RETRIES_FROM] = max(current + 1, state.now.index)
    else:  # Its workers make no exception from `RETRIES_FROM`, so only saved steps get new keys.
        counts = dict(before)
        work = [step.name for step in lost if step_losses.is_work(step)]
        for name in [name for name in work if name not in kept]:
            counts[name] = max(counts.pop(name, 0) + 1, state.now.index)
    task_steps.discarded = counts or None
    steps.grow(state, task, task_steps, sizes.names_bytes(counts) - sizes.names_bytes(before))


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


def _review_children(
    state: State, task: Task, task_steps: Steps, start: Step | None, kept: dict[str, None]
) -> None:
    """Update the entries of earlier retries in `Steps.resumable`. Drop those after *start*."""
    if not task_steps.resumable:
        return
    last = step_losses.place_of(task_steps, start)
    # The step itself may be gone, so that the resume names its trace.
    named = start.name if start is not None and is_safe_resume(state, task_steps) else ""
    later = []
    for name, child in list(task_steps.resumable.items()):
        step = task_steps.by_name.get(name)
        if step is not None and step.task_id == child.task_id:
            set_resumable(state, task, task_steps, name, None)  # Its step has been added again.
        elif start and name not in kept and (child.place > last or named == BEGUN_PREFIX + name):
            later.append(name)
        else:
            set_resumable(state, task, task_steps, name, child._replace(stop=None))
    give_up_children(state, task, task_steps, later)


def _keep_children(
    state: State,
    task: Task,
    task_steps: Steps,
    lost: list[Step],
    start: Step | None,
    kept: Container[str] = (),
) -> None:
    """Note the children of the *lost* steps that may resume. From *start* on, only *kept* ones."""
    # A retry that may use only some queues must later check the queue of every child.
    keeps_all = bool(task_steps.visible) or is_safe_resume(state, task_steps)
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


def _discard(
    state: State, task: Task, task_steps: Steps, lost: list[Step], start: Step | None
) -> None:
    """Remove the *lost* steps, raise their counts in `Steps.discarded`, and add their traces."""
    # This comes first, because discarding renumbers a *start* that stays, such as a signal.
    earlier = [step for step in lost if start is None or step.added < start.added]
    if start is not None:
        begun = task_steps.beginning_of(start.name)
        if begun is not None and begun not in lost:
            lost.append(begun)
    is_third_replay = task.spec.plain.replay >= THIRD_REPLAY
    if is_third_replay and start is not None and start.name.startswith(PATCH_PREFIX):
        # The patch is decided anew. There may be no earlier step from which the user could retry.
        task_steps.seen = None
    elif task.spec.plain.replay != FIRST_REPLAY:
        task_steps.seen = _seen_after(state, task_steps, lost, start)
    if lost:
        steps.discard(state, task, lost)
        step_output.retried(transitions.run_of(state, task), lost)
    names = [step.name for step in lost if _is_counted(state, task, task_steps, step)]
    names += _counted_children(state, task, task_steps, lost)
    is_renewed = is_safe_resume(state, task_steps)  # See `_renew_keys`.
    if start is not None and task.spec.plain.replay != FIRST_REPLAY and not is_renewed:
        names.append(RETRIES_FROM)  # Also a function that was never saved may have been undone.
    _remember(state, task, task_steps, names)
    on_path = _on_a_path(state, task, task_steps, earlier)
    for step in earlier:
        if step.name in on_path or step_losses.undoes(step):
            _keep_beginning(state, task, task_steps, step)


def discard_replaced(state: State, task: Task, task_steps: Steps, replaced: list[Step]) -> None:
    """Discard these steps. If a replay adds one of them again, it gets a new child."""
    steps.discard(state, task, replaced)
    if state.machine_version >= CHILD_IDS_FROM:
        _remember(state, task, task_steps, _counted_children(state, task, task_steps, replaced))


def _counted_children(state: State, task: Task, task_steps: Steps, lost: list[Step]) -> list[str]:
    """The *lost* steps of children whose counts in `Steps.discarded` rise.

    The count is a part of the id that a worker proposes. By it, a worker also finds the former name
    of a step that was renamed.
    """
    if is_safe_resume(state, task_steps):  # A step that never had a child keeps its proposal.
        lost = [step for step in lost if step.task_id is not None]
    if state.machine_version >= CHILD_IDS_FROM and task.spec.plain.replay >= THIRD_REPLAY:
        return [step.name for step in lost if step.kind is StepKind.TASK and not step.is_dependency]
    return [step.name for step in lost if step.name in (task_steps.resumable or ())]


def _is_counted(state: State, task: Task, task_steps: Steps, step: Step) -> bool:
    """Whether discarding *step* raises its count in `Steps.discarded`, a part of its `step_key`.

    A `note:` step counts even if keys are kept, so that the next run sees that there was a retry.
    """
    is_note = step.name.startswith(NOTE_PREFIX) and state.machine_version >= KEPT_TRACES_FROM
    return step_losses.needs_new_key(task, step, keeps_keys=task_steps.keeps_keys and not is_note)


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
        is_candidate = step.kind in step_losses.WORK and not step.is_dependency
        if is_candidate and (has_patch or _may_have_had_effect(state, task, task_steps, step)):
            names[step.name] = None
            if len(names) == _TRACES_MAX and not has_patch:
                break
    return names


def _may_have_had_effect(state: State, task: Task, task_steps: Steps, step: Step) -> bool:
    if step.kind is not StepKind.FUNCTION:
        return step.stake != NO_STAKE or step.status is StepStatus.CANCELLED
    if state.machine_version < KEPT_TRACES_FROM:
        return not step_losses.needs_new_key(task, step, keeps_keys=False)
    return not _is_counted(state, task, task_steps, step)


def _warn_of_undone_steps(state: State, task: Task, task_steps: Steps, start: Step) -> None:
    if found := step_losses.kept_before_compensation(task_steps, start):
        last_kept, undoing = found
        names = undoing if state.machine_version >= FORWARD_RESUME_FROM else undoing[:1]
        noun = "compensations" if len(names) > 1 else "compensation"
        what = f"{noun} {step_losses.format_names(names)}"
        text = (
            f"the retry from {start.name!r} has discarded the {what}, and kept "
            f"the steps up to {last_kept!r}: if one of these was undone, it does not run again"
        )
        warning_texts.keep(state, task, (text[:WARNING_CHARACTERS_MAX],))
    if is_safe_resume(state, task_steps):
        return
    later = [step for step in step_losses.work_of(task_steps) if step.added >= start.added]
    uncertain = [step for step in later if step.is_uncertain]
    if unknown := [step.name for step in uncertain if step.status is not StepStatus.COMPLETED]:
        text = (
            f"the step {unknown[0]!r} may have had its effect, and the retry from {start.name!r} "
            "runs it again with a new step_key: make sure that the first effect is undone"
        )
        warning_texts.keep(state, task, (text[:WARNING_CHARACTERS_MAX],))


def _seen_after(
    state: State, task_steps: Steps, lost: list[Step], start: Step | None
) -> int | None:
    """The new `Steps.seen`: the last position before *start* to which the handler has reacted.

    The *lost* steps prove how far the handler has come, so this is recorded before they go.
    """
    seen = task_steps.seen
    last_added = -1  # Of the newest lost step that the handler has added; -1 if there is none.
    for step in reversed(lost):
        if step.added > last_added and not (step.kind is StepKind.CANCEL or step.is_dependency):
            last_added = step.added
    if last_added >= 0 and state.machine_version >= UNSEEN_ENDS_FROM:
        seen = max(seen or 0, _last_seen(task_steps, lost, last_added))
    elif last_added >= 0:
        seen = max(seen or 0, _last_position(task_steps, before=last_added))
    if seen is None or start is None:
        return seen
    return min(seen, _last_position(task_steps, before=start.added))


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


def _keep_beginning(state: State, task: Task, task_steps: Steps, lost: Step) -> None:
    """Add a trace, so that no run skips the *lost* step, which may have had its effect."""
    name = BEGUN_PREFIX + lost.name
    if name not in task_steps.by_name:
        step = Step(name, StepKind.FUNCTION, state.now.wall_ms)
        step.compensates = None if lost.compensates == CLEANUP else lost.compensates
        is_function = lost.kind is StepKind.FUNCTION
        is_left = is_function and lost.status is StepStatus.CANCELLED
        if is_left and is_safe_resume(state, task_steps):  # For `_precedes`.
            step.created_ms = lost.created_ms
        has_key = is_function and _may_have_had_effect(state, task, task_steps, lost)
        is_followed = task.spec.plain.replay >= FIFTH_REPLAY
        if is_followed or (has_key and state.machine_version >= KEPT_KEYS_FROM):
            step.inputs = lost.inputs
        steps.add_ended(state, task, step, StepStatus.COMPLETED, None)


def _remember(state: State, task: Task, task_steps: Steps, names: list[str]) -> None:
    """Count discarded steps. This gives each function a new `step_key`."""
    counts = task_steps.discarded or {}
    before = sizes.names_bytes(counts)
    for name in names:
        counts[name] = counts.pop(name, 0) + 1  # Move it to the end, which the cut below keeps.
    if task_steps.is_resume and RETRIES_FROM in names:
        # A backup lacks later retries, so a count could repeat their keys. No log index repeats.
        counts[RETRIES_FROM] = max(counts[RETRIES_FROM], state.now.index)
    task_steps.discarded = dict(list(counts.items())[-_DISCARDED_NAMES_MAX:]) or None
    steps.grow(state, task, task_steps, sizes.names_bytes(task_steps.discarded) - before)
