"""Decides which children a retried workflow resumes in place, and stops it if one cannot go on.

A retry discards the step of a child, and notes the child in `Steps.resumable`. When the replay adds
that step again, the child is retried itself, which does the same for its own children.

A handler never sees that a child cannot go on, because it might compensate for that. Its task is
*stopped* instead, and so is each ancestor in turn. Under earlier rules, the error names the child
that the next retry can start *anew*, which means that a new task replaces the child.

A child's *stake* says what would be lost if it ran again from its start: see `records/steps.py`.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from quorate.base.values import payloads
from quorate.base.values.frozen_texts import BY_DEPENDENCY, STOPPED, StopReason
from quorate.base.values.new_task import NO_EXTRAS, NewTask, spec_as_submitted
from quorate.base.values.rule_versions import (
    BULK_KEYS_FROM,
    CHILD_RETRIES_FROM,
    RESUME_FROM,
    SAFE_RESUME_FROM,
)
from quorate.base.values.step_values import (
    CANCEL,
    CLEANUP,
    OPEN,
    PATCH_PREFIX,
    STEPS_MAX,
    THIRD_REPLAY,
    TIMER_PREFIX,
    WARNING_CHARACTERS_MAX,
    StepKind,
    StepStatus,
)
from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.commands import NotLookedUp, Refusal, Refused
from quorate.cluster.state_machine.memory import quota
from quorate.cluster.state_machine.model import BLOCKED, COMPLETED, FAILED, PROCESSING
from quorate.cluster.state_machine.queue_patterns import matches
from quorate.cluster.state_machine.records import disk_use, sizes
from quorate.cluster.state_machine.records.steps import (
    ABANDONED,
    ERASED,
    ERASURE_AT_STAKE,
    STEPS_AT_STAKE,
    STRANDED,
    UNWANTED,
    WITHDRAWN,
    Resumable,
    Step,
    StepOutcome,
    Steps,
)
from quorate.cluster.state_machine.records.tasks import Task, steps_of
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import at_most_once, cancellation, leases, transitions
from quorate.cluster.state_machine.type_options.records import OptionsByType
from quorate.cluster.state_machine.workflows.commands import NewStep
from quorate.cluster.state_machine.workflows.steps import (
    child_retries,
    family,
    headroom,
    resumable_children,
    step_losses,
    step_retries,
    step_roles,
    steps,
    warning_texts,
)

RESUMED_MAX: Final = 500  # For one command. That takes about as long as adding 1,000 new children.
_REPEATS: Final = "; `anew` would repeat "
_HIDDEN: Final = "is in a queue that the retry's token may not use: retry with another token"
_GONE: Final = "is gone"
_CUT_OFF: Final = "was cut off after its start, and may have had its effect"
_HIDES_CANCEL: Final = (
    "is gone, and somebody had cancelled a descendant of it. To run both again, with new step keys"
)
_COMPENSATED: Final = "has compensated, so it cannot go on"
_CHANGED: Final = "has saved steps, but its"
_NAMED_MAX: Final = 10  # The most children that one error names.


class Stop(NamedTuple):
    """A step whose child, or a descendant of it, cannot go on."""

    step: NewStep
    task_id: str  # The child or descendant that cannot go on.
    reason: str


class Plan(NamedTuple):
    """What becomes of the earlier children of new steps. A child that is not listed starts anew."""

    resumed: dict[str, Task | None]  # By step. None for a cancelled child that is gone.
    stops: list[Stop]
    replaced: list[str]  # Steps that get a new child, although the earlier one may have run.
    ids: dict[str, str]  # By step: the id that its child had, and has again as a new task.


NO_PLAN: Final = Plan(resumed={}, stops=[], replaced=[], ids={})


def plan(
    state: State, task: Task, task_steps: Steps, new_steps: list[NewStep], tasks: Sequence[NewTask]
) -> Plan | Refused:
    """Decide about the children that *new_steps* add again. This changes nothing.

    Raises:
        NotLookedUp: the archive may have some of them.
    """
    lineage = family.lineage(state, task)
    resumable, visible = task_steps.resumable or {}, task_steps.visible
    is_safe = step_losses.is_safe_resume(state, task_steps)
    anew = {id_: None for above in lineage for id_ in steps.of(state, above).anew if not is_safe}
    keeps_keys = step_retries.options_of(state, lineage).keeps_keys
    candidates = [
        (new, tasks[new.task], resumable[new.name])
        for new in new_steps
        if new.task is not None and new.name in resumable and resumable[new.name].stake != ERASED
        # A retry that may use only some queues must also check the children that start anew.
        if visible or not _starts_anew(resumable[new.name], anew)
    ]
    if len(candidates) > RESUMED_MAX:
        return _too_many("children", len(candidates), RESUMED_MAX)
    ids = [earlier.task_id for _, _, earlier in candidates]
    if undecided := [id_ for id_ in ids if lookups.is_undecided(state, id_)]:
        raise NotLookedUp(tuple(undecided), needs_whole_rows=True)

    result = Plan(resumed={}, stops=[], replaced=[], ids={})
    for new, submitted, earlier in candidates:
        child = lookups.known_task(state, earlier.task_id)
        if child is not None and (child.extras or NO_EXTRAS).parent != task.id:
            child = None  # Another task has reused the id.
        if visible and not matches(visible, _queue_of(state, child, submitted)):
            result.stops.append(Stop(new, earlier.task_id, _HIDDEN))
        elif is_safe and child is None and _hides_cancel(task_steps, earlier):
            advice = f"`quorate resume {task.id} --from {new.name} --new-keys`"
            result.stops.append(Stop(new, earlier.task_id, f"{_HIDES_CANCEL}: {advice}"))
        elif is_safe and not task_steps.reruns_gone and _is_cut_off(state, child):
            result.stops.append(Stop(new, earlier.task_id, _CUT_OFF))
        elif is_safe:
            _plan_safely(result, new, submitted, earlier, child, reruns_gone=task_steps.reruns_gone)
        elif not ((visible and not earlier.stake) or _starts_anew(earlier, anew)):
            _plan_formerly(state, result, new, submitted, earlier, child, keeps_keys=keeps_keys)
    if result.stops and state.machine_version < CHILD_RETRIES_FROM:
        return result  # These rules start no sibling beside a stop, so no quota is needed.
    return _refusal(state, task, list(filter(None, result.resumed.values()))) or result


def _is_cut_off(state: State, child: Task | None) -> bool:
    if child is None or not resumable_children.can_resume(child):
        return False
    return at_most_once.is_cut_off(state, child)


def _hides_cancel(task_steps: Steps, earlier: Resumable) -> bool:
    """Whether a new task in place of the child would run a descendant that was cancelled."""
    return earlier.stake != UNWANTED and earlier.task_id in (task_steps.cancelled_below or ())


def _plan_safely(
    result: Plan,
    new: NewStep,
    submitted: NewTask,
    earlier: Resumable,
    child: Task | None,
    *,
    reruns_gone: bool,
) -> None:
    """Add the *child* of the step *new* to *result*. Whatever becomes of it, it keeps its id."""
    has_run = earlier.stake or (child is not None and resumable_children.stake_of(child))
    if child is None and earlier.stake == UNWANTED:
        result.resumed[new.name] = None
    elif child is None and has_run and (earlier.stake == ERASURE_AT_STAKE or not reruns_gone):
        erased = ", and a descendant of it was erased" * (earlier.stake == ERASURE_AT_STAKE)
        result.stops.append(Stop(new, earlier.task_id, _GONE + erased))
    elif child is not None and not resumable_children.can_resume(child):
        result.resumed[new.name] = child
    elif child is None or not (has_run or _is_alike(child, earlier, new, submitted)):
        result.ids[new.name] = earlier.task_id
    elif earlier.stop is not None:
        result.stops.append(Stop(new, *earlier.stop))
    # The digest has the type too. A worker also finds it under the former names of that.
    elif (new.inputs and new.inputs == earlier.inputs) or not (
        change := _difference(child, earlier, new, submitted)
    ):
        result.resumed[new.name] = child
    else:
        result.stops.append(Stop(new, child.id, change))


def _plan_formerly(
    state: State,
    result: Plan,
    new: NewStep,
    submitted: NewTask,
    earlier: Resumable,
    child: Task | None,
    *,
    keeps_keys: bool,
) -> None:
    """Like `_plan_safely`, before `SAFE_RESUME_FROM`."""
    may_be_replaced = earlier.stake < STEPS_AT_STAKE and not keeps_keys
    if may_be_replaced and (child is None or not _is_alike(child, earlier, new, submitted)):
        result.replaced.append(new.name)
    elif child is None:
        reason = _with_anew_advice(state, None, earlier.stake, "is gone, with its saved steps")
        result.stops.append(Stop(new, earlier.task_id, reason))
    elif earlier.stop is not None:
        result.stops.append(Stop(new, *earlier.stop))
    elif change := _difference(child, earlier, new, submitted):
        reason = _with_anew_advice(state, child, earlier.stake, change)
        result.stops.append(Stop(new, child.id, reason))
    else:
        result.resumed[new.name] = child


def siblings(state: State, planned: Plan, new_steps: list[NewStep]) -> dict[str, None]:
    """The steps of the children that start although others in their request cannot go on."""
    if state.machine_version < CHILD_RETRIES_FROM:
        return {}
    stopped = {stop.step.name: None for stop in planned.stops}
    return {new.name: None for new in new_steps if new.task is not None and new.name not in stopped}


def follow_up(state: State, task: Task, planned: Plan, *, has_siblings: bool) -> None:
    """Warn or stop, after the steps of a request are saved."""
    if planned.replaced and (has_siblings or not planned.stops):
        warn_of_replaced(state, task, planned.replaced)
    if planned.stops and not has_siblings:
        stop(state, task, planned.stops)
    elif planned.stops and task.status is PROCESSING:
        # Further siblings may not have fitted into the request. The next run sends those.
        cancellation.let_overrun(state, task)
        leases.give_back(state, task, why="a child cannot go on as it is")


def stop(state: State, task: Task, stops: list[Stop]) -> None:
    """Fail a running task. Its end would cancel its other children, so it waits for them first."""
    task_steps = steps.of(state, task)
    lineage = family.lineage(state, task)
    shows_all = state.machine_version >= CHILD_RETRIES_FROM  # Whether every stop gets a step.
    # The task that the user must retry. A child that runs alone counts as a root.
    root = next(filter(child_retries.is_alone, lineage), lineage[-1])
    error = _error(state, root, stops) if shows_all else _former_error(root, stops)
    steps.spend(state, len(task_steps.by_name))
    if others := [step.name for step in task_steps.open_steps() if step.kind is StepKind.TASK]:
        # Block the task. Its next run, after the others have ended, comes to these stops again.
        warning_texts.keep(state, task, (_warning(stops) if shows_all else error,))
        if shows_all:
            # They stay in `Steps.resumable`, so the next run does not see them.
            for stopped in stops:
                _add_stopped_step(state, task, task_steps, stopped)
        cancellation.let_overrun(state, task)
        run = transitions.run_of(state, task)
        worker = leases.take_back(state, task)
        run.worker_id = None
        transitions.move(state, task, BLOCKED)
        state.emit_event(BLOCKED, task, worker.id, run.attempts + 1, STOPPED.words)
        steps.block(state, task, [others])
        return
    recorded = stops if shows_all else stops[:_NAMED_MAX]
    for stopped in recorded:
        _add_stopped_step(state, task, task_steps, stopped)
        resumable_children.set_resumable(state, task, task_steps, stopped.step.name, None)
    if len(lineage) > 1:
        _pass_up(state, lineage[1], task, stops[0].task_id, stops[0].reason)
    cancellation.abort(state, task, FAILED, error)


def warn_of_replaced(state: State, task: Task, names: list[str]) -> None:
    """Say that the children of these steps run again under other ids."""
    text = (
        f"the child of the step {names[0]!r} is gone, or its data or options have changed, so a "
        "new task runs in its place: other systems will not recognise its id or its step_key"
    )
    warning_texts.keep(state, task, (text,))


def child_ended(state: State, parent: Task, step: Step, child: Task) -> None:
    """Record the stake of a child whose *step* has just ended.

    If the child cannot go on or waits to be resumed, the parent's handler must not see that end.
    A running parent therefore loses its lease.
    """
    if parent.spec.plain.replay < THIRD_REPLAY:
        return
    parent_steps = steps.of(state, parent)
    if step.status is StepStatus.COMPLETED:
        if parent_steps.resumable:
            resumable_children.set_resumable(state, parent, parent_steps, step.name, None)
        return
    step.stake = max(step.stake, resumable_children.stake_of(child))
    is_resumable = step.name in (parent_steps.resumable or ())
    # Such a child obeys a cancel from before the resume. A person's own cancel is noted already.
    is_overridden = is_resumable and step_losses.is_safe_resume(state, parent_steps)
    is_cancelled = step.status is StepStatus.CANCELLED and not is_overridden
    if is_cancelled and state.machine_version >= CHILD_RETRIES_FROM:
        _note_withdrawal(state, step, child)
    # A child with an erased descendant cannot start anew, so its failure is final.
    may_stop = step.stake < ERASURE_AT_STAKE and not is_resumable
    if may_stop and _has_compensated(child):
        reason = _with_anew_advice(state, child, step.stake, _COMPENSATED)
        _note_stop(state, parent, step, child.id, reason)
    if step.name in (parent_steps.resumable or ()) and parent.status is PROCESSING:
        cancellation.let_overrun(state, parent)
        leases.give_back(state, parent, why="a child cannot go on as it is")
        step_retries.discard_unseen(state, parent, parent_steps)


def _starts_anew(earlier: Resumable, anew: dict[str, None]) -> bool:
    return earlier.task_id in anew and earlier.stake < ERASURE_AT_STAKE


def _queue_of(state: State, child: Task | None, submitted: NewTask) -> str:
    if child is not None:
        return child.spec.queue
    return state.of(OptionsByType).apply((submitted,))[0].spec.queue


def _note_withdrawal(state: State, step: Step, child: Task) -> None:
    """Record why *child* was cancelled, unless its parent has cancelled it."""
    if step.fate == ABANDONED:
        return
    error = "" if child.run is None else (child.run.error or "")
    if BY_DEPENDENCY.matches(error) and state.machine_version >= RESUME_FROM:
        step.fate = STRANDED
        return
    step.fate = WITHDRAWN
    child_steps = steps_of(child)
    # If the child has compensated, its request to cancel is an old one.
    if child_steps is not None and not _has_compensated(child):
        child_steps.is_withdrawn = True


def _with_anew_advice(state: State, child: Task | None, stake: int, reason: str) -> str:
    """Add to *reason* what `anew` would do. The text outlasts an erasure, so it names no tenant."""
    if not CHILD_RETRIES_FROM <= state.machine_version < SAFE_RESUME_FROM:
        return reason
    if stake == ERASURE_AT_STAKE:
        return f"{reason}; it cannot start anew, because one of its descendants was erased"
    if child is None:
        return f"{reason}{_REPEATS}all that it has done"
    child_steps = steps_of(child) or Steps(0)
    cause = f"({child.spec.type}, {child.status}) {reason}"
    if child_steps.is_withdrawn:
        cause += "; it was not its parent that cancelled it, so it may not be meant to run"
        cancel = child_steps.by_name.get(CANCEL)
        if cancel is not None and cancel.position <= child_steps.horizon:
            cause += ". To go on without it, retry it by its id: it stays cancelled"
        return cause
    count = step_roles.completed_work(child_steps.by_name.values())
    below = ", and those of its children" if child_steps.children else ""
    work = f"{count:,} completed {'step' if count == 1 else 'steps'}{below}"
    return cause + _REPEATS + work


def _is_alike(child: Task, earlier: Resumable, new: NewStep, submitted: NewTask) -> bool:
    """Whether *child* equals the *submitted* task, also in the options, which may be the fix."""
    _, _, queue, _, policy, requires, *_ = spec_as_submitted(child.spec.plain)
    _, _, new_queue, _, new_policy, new_requires, *_ = spec_as_submitted(submitted.spec)
    has_same_options = (queue, policy, requires) == (new_queue, new_policy, new_requires)
    return has_same_options and _difference(child, earlier, new, submitted) is None


def _difference(child: Task, earlier: Resumable, new: NewStep, submitted: NewTask) -> str | None:
    """Why *child* cannot stand for the *submitted* task; None if it can."""
    if child.status is COMPLETED:
        return "has completed, but its result did not fit"
    if child.spec.type != submitted.spec.type:
        return f"{_CHANGED} type has changed to {submitted.spec.type}"
    # Encrypted data have other bytes each time, but the same digest of inputs.
    if new.inputs is not None and new.inputs == earlier.inputs:
        return None
    is_same = payloads.is_same(child.payload, submitted.payload)
    return None if is_same else f"{_CHANGED} data have changed"


def _refusal(state: State, task: Task, resumed: list[Task]) -> Refused | None:
    count = sum([len(record.by_name) for record in map(steps_of, resumed) if record is not None])
    if count > STEPS_MAX and len(resumed) > 1:
        return _too_many("steps of children", count, STEPS_MAX)
    if headroom.is_obeyed(state, task):
        return None  # They count like new children.
    archived = [child for child in resumed if state.task(child.id) is None]
    need = sum([sizes.task_bytes(child) for child in archived])
    stored = sum([disk_use.task_bytes(child) for child in archived])
    return quota.refuse_steps(state, need, stored, "the resumed children need")


def _too_many(what: str, count: int, limit: int) -> Refused:
    detail = f"the request would resume {count:,} {what}, the limit is {limit:,}"
    return Refused(Refusal.TOO_LARGE, f"{detail}: send fewer children at a time")


def _has_compensated(child: Task) -> bool:
    """Whether a resumed child has compensated earlier, and so cannot go on.

    The step after a failure may have been a fallback, so only the replay can tell: the child has
    compensated if it has ended again without any new step, apart from timers and patches.
    """
    child_steps = steps_of(child)
    if child_steps is None or child_steps.resumed_at is None:
        return False
    all_steps = child_steps.by_name.values()
    newer = [step.name for step in all_steps if step.position > child_steps.resumed_at]
    if not all(name.startswith((TIMER_PREFIX, PATCH_PREFIX)) for name in newer):
        return False
    if CANCEL in child_steps.by_name:
        return True
    if child.status is not FAILED:
        return False
    has_compensation = any(step.compensates not in (None, CLEANUP) for step in all_steps)
    return child_steps.failed > 0 or has_compensation


def _format_stops(stops: list[Stop], named_max: int) -> str:
    lines = [
        f"the child {stop.task_id}, under the step {stop.step.name!r}, {stop.reason}."
        for stop in stops[:named_max]
    ]
    if len(stops) > named_max:
        lines.append(f"{len(stops) - named_max:,} more cannot go on either.")
    return STOPPED.message("\n".join(lines))


def _warning(stops: list[Stop]) -> str:
    text = f"{_format_stops(stops, named_max=1)} The task fails when its other children have ended"
    return text.replace("\n", " ")[:WARNING_CHARACTERS_MAX]


def _advice(root: Task, stopped: Stop) -> str:
    child = stopped.task_id
    if stopped.reason in (_GONE, _CUT_OFF):
        return f"To run it again from its start, under its old id: quorate resume {root.id}"
    if stopped.reason == _COMPENSATED:
        return f"To see how it can start over: quorate resume {child} --dry-run"
    if stopped.reason.startswith(_CHANGED):
        return f"To let it go on with the type and the data that it has: quorate resume {child}"
    return ""


def _anew_options(task_ids: list[str]) -> str:
    return "".join([f" --anew {task_id}" for task_id in task_ids])


def _error(state: State, root: Task, stops: list[Stop]) -> str:
    if state.machine_version >= SAFE_RESUME_FROM:
        advice_lines = {_advice(root, stopped): None for stopped in stops[:_NAMED_MAX]}
        return "\n".join([_format_stops(stops, _NAMED_MAX), *filter(None, advice_lines)])
    keys = " --keep-keys" if state.machine_version >= BULK_KEYS_FROM else ""
    if state.machine_version >= RESUME_FROM:
        advice = (
            "A child that is not gone can go on with the data that it has: `quorate resume CHILD`."
            " If it has compensated, add `--from STEP`, with the first step that was undone."
        )
    else:
        how = f": `quorate retry CHILD{keys}`. If it has compensated, it needs"
        advice = (
            f"`quorate retry {root.id} --dry-run` lists all uncompleted children. One that is not "
            "gone can be retried by its own id, with the data that it has"
            f"{how if keys else ', and also with'} `--from STEP`, which keeps its earlier steps."
        )
    text = f"{_format_stops(stops, _NAMED_MAX)}\n{advice}"
    advised = [stop.task_id for stop in stops[:_NAMED_MAX] if _REPEATS in stop.reason]
    if advised:
        options = _anew_options(advised)
        text += f"\nTo repeat those steps in new tasks: quorate retry {root.id}{keys}{options}"
    return text


def _former_error(root: Task, stops: list[Stop]) -> str:
    """Like `_error`, before the version `CHILD_RETRIES_FROM`."""
    first, count = stops[0], len(stops) - 1
    others = f" {count:,} more cannot go on either." if count else ""
    options = _anew_options([stop.task_id for stop in stops[:_NAMED_MAX]])
    return STOPPED.message(
        f"the child {first.task_id}, under the step {first.step.name!r}, {first.reason}."
        f"{others} To run it again from its start, and leave the other children alone, retry with"
        f" `anew`: quorate retry {root.id}{options}"
    )


def _add_stopped_step(state: State, task: Task, task_steps: Steps, stopped: Stop) -> None:
    """Add the child's step as failed, so that users see the reason. The next retry discards it."""
    name = stopped.step.name
    earlier = (task_steps.resumable or {})[name]
    step = Step(name, StepKind.TASK, state.now.wall_ms)
    step.task_id, step.inputs, step.stake = earlier.task_id, earlier.inputs, earlier.stake
    step.compensates = stopped.step.compensates
    outcome = StepOutcome(error=StopReason(stopped.task_id, stopped.reason).to_error())
    steps.add_ended(state, task, step, StepStatus.FAILED, outcome)
    steps.announce(state, task, step)


def _pass_up(state: State, parent: Task, child: Task, task_id: str, reason: str) -> None:
    """Make *parent* stop too, if it still waits for the stopped *child*."""
    step = steps.of(state, parent).by_name.get((child.extras or NO_EXTRAS).step or "")
    if step is not None and step.task_id == child.id and step.status is OPEN:
        _note_stop(state, parent, step, task_id, reason)


def _note_stop(state: State, parent: Task, step: Step, task_id: str, reason: str) -> None:
    earlier = Resumable(step.task_id or "", stop=(task_id, reason))
    resumable_children.set_resumable(state, parent, steps.of(state, parent), step.name, earlier)
