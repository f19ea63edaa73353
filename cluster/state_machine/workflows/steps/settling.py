"""Lets a person *settle* steps in a resume. It keeps no state besides the steps themselves.

- A *given* result takes the place of a step that the resume would run again, or of a placeholder.
- A resume goes *past* the completed compensations that a person names. A plain one then continues
  as if the handler had never added them. For one that goes forward, see `compensations.py`.
- A step whose changed inputs are *accepted* has a mark, until a worker saves their new digest.

Only a replay can tell whether a result fits, and whether the inputs prove a mix-up.
"""

from __future__ import annotations

from operator import attrgetter
from typing import Final, NamedTuple

from quorate.base.values import payloads
from quorate.base.values.step_values import (
    ACCEPTED,
    FIFTH_REPLAY,
    FOURTH_REPLAY,
    GIVEN,
    OPEN,
    THIRD_REPLAY,
    WARNING_CHARACTERS_MAX,
    StepKind,
    StepStatus,
    format_names,
)
from quorate.cluster.state_machine.commands import Refused
from quorate.cluster.state_machine.memory import quota
from quorate.cluster.state_machine.model import PENDING, RETRYING
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.steps import (
    DETACHED,
    STEPS_AT_STAKE,
    Step,
    StepOutcome,
    Steps,
)
from quorate.cluster.state_machine.records.tasks import Task, steps_of
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import outcomes, transitions
from quorate.cluster.state_machine.tasks.commands import Retry
from quorate.cluster.state_machine.workflows.steps import (
    compensations,
    resumable_children,
    step_counts,
    step_losses,
    step_retries,
    step_roles,
    steps,
    warning_texts,
)
from quorate.cluster.state_machine.workflows.steps.step_roles import name_of

GAVE: Final = "has given a result to"
_COMPLETED: Final = StepStatus.COMPLETED
# How a placeholder begins, in JSON and in MessagePack: see `conversion/step_results.py`.
_PLACEHOLDERS: Final = (b'{"$placeholder"', b"\x82\xac$placeholder")


class Settlement(NamedTuple):
    """The steps that a resume settles. A step that an earlier resume has discarded is its trace."""

    given: dict[Step, bytes]
    passed: list[Step]
    accepted: list[Step]


def plan(task: Task, command: Retry) -> Settlement:
    """Look up the steps that *command* names, and leave out unknown ones."""
    named = (steps_of(task) or Steps(0)).named
    return Settlement(
        {step: result for name, result in command.results if (step := named(name))},
        sorted(dict.fromkeys(filter(None, map(named, command.past))), key=attrgetter("added")),
        list(filter(None, map(named, command.accepted))),
    )


def has_completed(step: Step) -> bool:
    """Whether *step* has completed, and is no trace."""
    return step.status is _COMPLETED and step.name == name_of(step)


def has_completed_all(task: Task, names: tuple[str, ...]) -> bool:
    """Whether *task* has a completed step for each of these *names*."""
    named = map((steps_of(task) or Steps(0)).named, names)
    return all(step is not None and has_completed(step) for step in named)


def is_in_place(task: Task, command: Retry) -> bool:
    """Whether *command* only settles steps of a task that workers reject, which has not ended."""
    is_rejected = task.status in (RETRYING, PENDING) and bool(task.run and task.run.unstarted_by)
    return is_rejected and bool(command.settled) and command.from_step is None and not command.past


def obstacle(task: Task, command: Retry, lost: list[Step]) -> str | None:
    """Why *command* cannot settle its steps, if its resume discards the *lost* ones."""
    settlement = plan(task, command)
    if not command.keeps_keys:
        return f"task {task.id} cannot settle a step while it goes back with new keys"
    if command.failed:
        return (
            f"task {task.id} cannot fail {command.failed[0]!r}, because that step is not paused. If"
            f" it is a child with a paused step, resume the child. See quorate task {task.id}"
        )
    for step in settlement.passed:
        if not (has_completed(step) and step_roles.undoes(step)):
            return f"task {task.id} cannot go past {step.name!r}: it is no completed compensation"
        if command.from_step is None and not _are_last(task, step, settlement.passed):
            return (
                f"task {task.id} goes past {step.name!r} only with --from, because a later step is"
                f" not named. To see how it can go on: quorate resume {task.id} --dry-run"
            )
    for step in settlement.accepted:
        if (
            task.spec.plain.replay < FIFTH_REPLAY
            or step.inputs is None
            or not _can_be_settled(step)
        ):
            return f"no replay of task {task.id} stops for the inputs of {name_of(step)!r}"
    for step in settlement.given:
        if reason := _result_obstacle(task, step, command, lost):
            return f"task {task.id} cannot give {name_of(step)!r} a result, because {reason}"
    return None


def lost_in_passing(task: Task, command: Retry) -> list[Step]:
    """What a plain resume loses in addition, because it goes past compensations."""
    if command.from_step is not None or not command.past:
        return []
    task_steps, passed = steps_of(task) or Steps(0), plan(task, command).passed
    horizon = step_losses.horizon_without(task_steps, passed)
    return [*passed, *step_losses.failures_after(task_steps, horizon)]


def take_back(state: State, task: Task, passed: list[Step]) -> None:
    """Discard the last steps of *task* before a plain resume, with all that they imply."""
    task_steps = steps.of(state, task)
    task_steps.horizon = step_losses.horizon_without(task_steps, passed)
    traces = filter(None, [task_steps.beginning_of(step.name) for step in passed])
    step_retries.give_up_compensations(state, task, task_steps, [*passed, *traces])


def refuse_results(state: State, command: Retry) -> Refused | None:
    """A refusal unless the cluster has space for the given results."""
    results = [result for _, result in command.results]
    need = sum([sizes.new_blob_bytes(result, state.machine_version) for result in results])
    stored = sum(map(payloads.new_stored_size, results))
    return quota.refuse_steps(state, need, stored, "the results need") if results else None


def carry_out(state: State, task: Task, settlement: Settlement, content_type: str) -> None:
    """Settle the steps, after the resume has discarded those that it loses."""
    task_steps = steps.of(state, task)
    passed = [step.name for step in settlement.passed if step.name not in task_steps.by_name]
    step_counts.renew_keys_of(state, task, task_steps, passed)
    for step in sorted(settlement.given, key=attrgetter("added")):
        _give(state, task, step, StepOutcome(state.store(settlement.given[step]), content_type))
    for name in map(name_of, settlement.accepted):
        saved = task_steps.by_name.get(name) or task_steps.beginning_of(name)
        if saved is not None and saved.inputs and not saved.inputs.endswith(ACCEPTED):
            separator = "" if " " in saved.inputs else " "
            steps.amend(state, task, saved, saved.inputs + separator + ACCEPTED, saved.outcome)
    warn(state, task, GAVE, list(settlement.given))
    warn(state, task, "has gone past the compensation", settlement.passed)
    warn(state, task, "has accepted other inputs for", settlement.accepted)


def warn(state: State, task: Task, words: str, settled: list[Step]) -> None:
    """Leave a warning that says what a resume has done to these steps, if there are any."""
    if settled:
        text = f"a resume {words} {format_names(list(map(name_of, settled)))}"
        warning_texts.keep(state, task, (text[:WARNING_CHARACTERS_MAX],))


def deliver_again(state: State, task: Task) -> None:
    """End the backoff of a task for which `is_in_place` holds."""
    outcomes.forget_unstarted(state, transitions.run_of(state, task))
    if task.status is RETRYING:
        transitions.make_ready(state, task)


def save_digests(state: State, task: Task, digests: tuple[tuple[str, str], ...]) -> None:
    """Replace the marks of accepted steps with the digests that a worker has computed."""
    for name, digest in digests:
        step = steps.of(state, task).by_name.get(name)
        if step is not None and step.inputs is not None and step.inputs.endswith(ACCEPTED):
            suffix = step.inputs.partition(" ")[2].removesuffix(ACCEPTED)
            steps.amend(state, task, step, f"{digest} {suffix}".rstrip(), step.outcome)


def _are_last(task: Task, first: Step, passed: list[Step]) -> bool:
    made = step_roles.made_steps(steps_of(task) or Steps(0))
    is_supported = task.spec.plain.replay >= THIRD_REPLAY
    return is_supported and all(step in passed for step in made if step.added > first.added)


def _can_be_settled(step: Step) -> bool:
    return step.kind in step_roles.WORK_KINDS and ":" not in name_of(step)


def _result_obstacle(task: Task, step: Step, command: Retry, lost: list[Step]) -> str | None:
    task_steps = steps_of(task) or Steps(0)
    if task.spec.plain.replay < FOURTH_REPLAY:
        return "the workflow was begun by Quorate 0.9 or earlier"
    if not _can_be_settled(step):
        return "it is neither a function nor a child"
    if command.goes_forward and step_roles.undoes(step):
        return "going forward drops that compensation"
    if has_completed(step) or (step.name != name_of(step) and name_of(step) in task_steps.by_name):
        outcome = step.outcome or StepOutcome()
        has_placeholder = payloads.begins_with(outcome.result, _PLACEHOLDERS)
        return None if has_placeholder or step.code_version == GIVEN else "it has one"
    if step.fate == DETACHED:  # Its child has run alone, so no resume loses it.
        passed = plan(task, command).passed
        horizon = step_losses.horizon_without(task_steps, passed) if passed else task_steps.horizon
        is_unanswered = step.position > horizon
        return (
            None if is_unanswered else "a later step has reacted to it, and --past must name that"
        )
    child = (task_steps.resumable or {}).get(name_of(step)) or step
    if child.task_id is not None and (child.stake >= STEPS_AT_STAKE or step.status is OPEN):
        return f"its child may have steps of its own: quorate resume {child.task_id} --dry-run"
    if step.status is _COMPLETED or step in lost:
        return None
    option = f" --result {compensations.as_word(step.name)} JSON"
    if not task.status.is_final:
        return f"the task is {task.status}: wait until it has failed, or the step has paused"
    if step_roles.undoes(step) and (later := compensations.past_to_finish(task)):
        command_line = compensations.passing_command(task, later)
        return f"other compensations have followed. If they undid nothing: {command_line}{option}"
    if step_roles.undoes(step) or step not in step_losses.unfinished_steps(task_steps, step):
        return "only starting over would run it again"
    drops = ", which DROPS THE CANCEL" if step_losses.is_called_off(task) else ""
    forward = compensations.forward_command(task, step)
    return (
        "this resume keeps its failure, to which the handler has reacted. If nothing was undone, go"
        f" forward too{drops}: {forward}{option}"
    )


def _give(state: State, task: Task, before: Step, outcome: StepOutcome) -> None:
    """A step that was discarded is added again, as if the resume had run it."""
    task_steps, name = steps.of(state, task), name_of(before)
    if before.fate == DETACHED and not has_completed(before):
        steps.discard(state, task, [before])
    step = task_steps.by_name.get(name)
    if step is not None:
        steps.amend(state, task, step, step.inputs, outcome)
    else:
        has_child = name in (task_steps.resumable or ())
        resumable_children.give_up_children(state, task, task_steps, [name] * has_child)
        step = Step(name, StepKind.TASK if has_child else before.kind, state.now.wall_ms)
        step.inputs, step.compensates = before.inputs, before.compensates
        steps.add_ended(state, task, step, _COMPLETED, outcome)
    step.code_version = GIVEN
    steps.announce(state, task, step)
