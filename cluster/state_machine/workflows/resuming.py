"""Decides which children a retried workflow resumes in place, and stops it if one cannot go on.

A retry discards the step of a child, and notes the child in `Steps.resumable`. When the replay adds
that step again, the child is retried itself, which does the same for its own children.

A handler never sees that a child cannot go on, because it might compensate for that. Its task is
*stopped* instead, and so is each ancestor in turn. The error names the child to start anew.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from quorate.cluster.state_machine import payloads
from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.commands import NotLookedUp, Refusal, Refused
from quorate.cluster.state_machine.memory import quota
from quorate.cluster.state_machine.model import BLOCKED, COMPLETED, FAILED, PROCESSING
from quorate.cluster.state_machine.new_task import NO_EXTRAS, NewTask, spec_as_submitted
from quorate.cluster.state_machine.records import disk_use, sizes
from quorate.cluster.state_machine.records.steps import (
    STEPS_AT_STAKE,
    Resumable,
    Step,
    StepOutcome,
    Steps,
)
from quorate.cluster.state_machine.records.tasks import Task, steps_of
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.step_values import (
    CANCEL,
    CLEANUP,
    OPEN,
    PATCH_PREFIX,
    STEPS_MAX,
    THIRD_REPLAY,
    TIMER_PREFIX,
    StepKind,
    StepStatus,
)
from quorate.cluster.state_machine.tasks import (
    cancellation,
    family,
    leases,
    step_retries,
    steps,
    transitions,
    warning_texts,
)
from quorate.cluster.state_machine.workflows.commands import NewStep

STOPPED: Final = "retry_stopped"  # The start of the error.
RESUMED_MAX: Final = 500  # For one command. That takes about as long as adding 1,000 new children.
_OPTION: Final = " --anew "
_NAMED_MAX: Final = 10  # The children in one error.


class Stop(NamedTuple):
    """A step whose child, or a descendant of it, cannot go on."""

    step: NewStep
    task_id: str  # The one to start anew.
    reason: str


class Plan(NamedTuple):
    """What becomes of the earlier children of new steps. Those that it lacks start anew."""

    resumed: dict[str, Task]  # By the names of their steps.
    stops: list[Stop]
    replaced: list[str]  # The steps of children that have run, but have no steps to lose.


NO_PLAN: Final = Plan({}, [], [])


def plan(
    state: State, task: Task, own: Steps, news: list[NewStep], given: tuple[NewTask, ...]
) -> Plan | Refused:
    """Decide about the children that *news* add again. This changes nothing.

    Raises:
        NotLookedUp: the archive may have some of them.
    """
    root, table = steps.of(state, family.lineage(state, task)[-1]), own.resumable or {}
    anew = dict.fromkeys(root.anew)
    wanted = [
        (new, given[new.task], table[new.name])
        for new in news
        if new.task is not None and new.name in table and table[new.name].task_id not in anew
    ]
    if len(wanted) > RESUMED_MAX:
        return _too_many("children", len(wanted), RESUMED_MAX)
    ids = [earlier.task_id for _, _, earlier in wanted]
    if undecided := [each for each in ids if lookups.is_undecided(state, each)]:
        raise NotLookedUp(tuple(undecided), needs_whole_rows=True)

    found = Plan({}, [], [])
    for new, submitted, earlier in wanted:
        child = lookups.known_task(state, earlier.task_id)
        if child is not None and (child.extras or NO_EXTRAS).parent != task.id:
            child = None
        may_be_replaced = earlier.stake != STEPS_AT_STAKE and not root.keeps_keys
        if may_be_replaced and (child is None or not _is_alike(child, earlier, new, submitted)):
            found.replaced.append(new.name)
        elif child is None:
            found.stops.append(Stop(new, earlier.task_id, "is gone, with its saved steps"))
        elif earlier.stop is not None:
            found.stops.append(Stop(new, earlier.stop[0], earlier.stop[1]))
        elif reason := _difference(child, earlier, new, submitted):
            found.stops.append(Stop(new, child.id, reason))
        else:
            found.resumed[new.name] = child
    return found if found.stops else _refusal(state, list(found.resumed.values())) or found


def stop(state: State, task: Task, stops: list[Stop]) -> None:
    """Fail a running task. Its end would cancel its other children, so it waits for them first."""
    own, lineage = steps.of(state, task), family.lineage(state, task)
    error = _error(lineage[-1], stops)
    steps.spend(state, len(own.by_name))
    if others := [step.name for step in own.open_steps() if step.kind is StepKind.TASK]:
        warning_texts.keep(state, task, (error,))
        cancellation.let_overrun(state, task)
        run = transitions.run_of(state, task)
        worker, run.worker_id = leases.take_back(state, task), None
        transitions.move(state, task, BLOCKED)
        state.happened(BLOCKED, task, worker.id, run.attempts + 1, STOPPED)
        steps.block(state, task, [others])
        return
    for each in stops[:_NAMED_MAX]:
        _show(state, task, own, each)
    if lineage[1:]:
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
    """Note what is at stake in a child whose *step* has just ended. Hide an end that must be."""
    if parent.spec.plain.replay < THIRD_REPLAY:
        return
    own = steps.of(state, parent)
    if step.status is StepStatus.COMPLETED:
        if own.resumable:
            step_retries.set_resumable(state, parent, own, step.name, None)
        return
    step.stake = step_retries.stake_of(child)
    if step.name not in (own.resumable or ()) and _has_compensated(child):
        _note_stop(state, parent, step, child.id, "has compensated, so it cannot go on")
    if step.name in (own.resumable or ()) and parent.status is PROCESSING:
        cancellation.let_overrun(state, parent)
        leases.give_back(state, parent, why="a child cannot go on as it is")
        step_retries.discard_unseen(state, parent, own)


def named_in(error: str | None) -> list[str]:
    """The ids that the error of a stopped task tells its reader to start anew."""
    return error.split(_OPTION)[1:] if error is not None and error.startswith(STOPPED) else []


def _is_alike(child: Task, earlier: Resumable, new: NewStep, submitted: NewTask) -> bool:
    """Whether *child* is the task that the replay wants. New options may be the cure."""
    _, _, queue, _, policy, requires, *_ = spec_as_submitted(child.spec.plain)
    wanted = spec_as_submitted(submitted.spec)
    has_same_options = (queue, policy, requires) == (wanted[2], wanted[4], wanted[5])
    return has_same_options and _difference(child, earlier, new, submitted) is None


def _difference(child: Task, earlier: Resumable, new: NewStep, submitted: NewTask) -> str | None:
    """Encrypted data have other bytes each time, but the same digest of inputs."""
    if child.status is COMPLETED:
        return "has completed, but its result did not fit"
    if child.spec.type != submitted.spec.type:
        return f"has saved steps, but its type has changed to {submitted.spec.type}"
    if new.inputs is not None and new.inputs == earlier.inputs:
        return None
    is_same = payloads.is_same(child.payload, submitted.payload)
    return None if is_same else "has saved steps, but its data have changed"


def _refusal(state: State, resumed: list[Task]) -> Refused | None:
    count = sum([len(own.by_name) for own in map(steps_of, resumed) if own is not None])
    if count > STEPS_MAX and len(resumed) > 1:
        return _too_many("steps of children", count, STEPS_MAX)
    archived = [each for each in resumed if state.task(each.id) is None]
    need = sum([sizes.task_bytes(each) for each in archived])
    stored = sum([disk_use.task_bytes(each) for each in archived])
    return quota.refuse_steps(state, need, stored, "the resumed children need")


def _too_many(what: str, count: int, limit: int) -> Refused:
    detail = f"the request would resume {count:,} {what}, the limit is {limit:,}"
    return Refused(Refusal.TOO_LARGE, f"{detail}: send fewer children at a time")


def _has_compensated(child: Task) -> bool:
    """Whether a resumed child has come no further, after it had reacted to a failure.

    Only its replay can tell: the step after a failure may have been a fallback.
    """
    own = steps_of(child)
    if own is None or own.resumed_at is None:
        return False
    newer = [step.name for step in own.by_name.values() if step.position > own.resumed_at]
    if not all(name.startswith((TIMER_PREFIX, PATCH_PREFIX)) for name in newer):
        return False
    if CANCEL in own.by_name or child.status is not FAILED:
        return CANCEL in own.by_name
    marks = [step.compensates for step in own.by_name.values()]
    return own.failed > 0 or any(each is not None and each != CLEANUP for each in marks)


def _error(root: Task, stops: list[Stop]) -> str:
    first, count = stops[0], len(stops) - 1
    others = f" {count:,} more cannot go on either." if count else ""
    options = "".join([_OPTION + each.task_id for each in stops[:_NAMED_MAX]])
    return (
        f"{STOPPED}: the child {first.task_id}, under the step {first.step.name!r}, {first.reason}."
        f"{others} To run it again from its start, and leave the other children alone, retry with"
        f" `anew`: quorate retry {root.id}{options}"
    )


def _show(state: State, task: Task, own: Steps, stopped: Stop) -> None:
    """Give the child its step back, for those who read the steps. The next retry discards it."""
    name = stopped.step.name
    earlier, step = (own.resumable or {})[name], Step(name, StepKind.TASK, state.now.wall_ms)
    step.task_id, step.inputs, step.stake = earlier.task_id, earlier.inputs, earlier.stake
    step.compensates = stopped.step.compensates
    step_retries.set_resumable(state, task, own, name, None)
    outcome = StepOutcome(None, None, f"{STOPPED}: task {stopped.task_id} {stopped.reason}")
    steps.add_ended(state, task, step, StepStatus.FAILED, outcome)
    steps.announce(state, task, step)


def _pass_up(state: State, parent: Task, child: Task, task_id: str, reason: str) -> None:
    step = steps.of(state, parent).by_name.get((child.extras or NO_EXTRAS).step or "")
    if step is not None and step.task_id == child.id and step.status is OPEN:
        _note_stop(state, parent, step, task_id, reason)


def _note_stop(state: State, parent: Task, step: Step, task_id: str, reason: str) -> None:
    earlier = Resumable(step.task_id or "", stop=(task_id, reason))
    step_retries.set_resumable(state, parent, steps.of(state, parent), step.name, earlier)
