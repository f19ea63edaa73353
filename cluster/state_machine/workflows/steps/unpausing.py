"""Resumes a task that has a pause. The task has not ended, so it loses no step and no key.

A resume that names paused steps gives them their results, or fails them, and leaves the other
pauses alone. Any other resume tries all paused steps again, also those of the descendants.
`pausing.py` says when a step pauses.
"""

from __future__ import annotations

from dataclasses import replace

from quorate.base.values import payloads
from quorate.base.values.step_values import GIVEN, OPEN, StepStatus
from quorate.cluster.state_machine.commands import Refusal, Refused
from quorate.cluster.state_machine.model import BLOCKED, FAILED, PROCESSING
from quorate.cluster.state_machine.queue_patterns import matches
from quorate.cluster.state_machine.records import pauses
from quorate.cluster.state_machine.records.steps import NO_ATTEMPTS, Step, StepOutcome, Steps
from quorate.cluster.state_machine.records.tasks import Task, steps_of
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import outcomes, timeouts, transitions
from quorate.cluster.state_machine.tasks.commands import Retry
from quorate.cluster.state_machine.workflows.records import UNPAUSES, KeptChildren, Release
from quorate.cluster.state_machine.workflows.steps import settling, step_attempts, steps
from quorate.cluster.state_machine.workflows.steps.child_retries import Relatives
from quorate.cluster.state_machine.workflows.steps.compensations import as_word


def named_pauses(task: Task, command: Retry) -> dict[str, Step]:
    """The paused functions, and the steps of paused children, that *command* ends, by its names."""
    named = (steps_of(task) or Steps(0)).named
    found = {name: named(name) for name in (*dict(command.results), *command.failed)}
    return {
        name: step
        for name, step in found.items()
        if step is not None and (step.is_paused or _paused_child(task, step) is not None)
    }


def check(task: Task, command: Retry) -> Retry | Refused:
    """Unless *command* is refused, the rest of it, which `settling.py` must still check."""
    ended = named_pauses(task, command)
    if obstacle := _obstacle(task, command, ended):
        return Refused(Refusal.NOT_RETRYABLE, f"task {task.id} {obstacle}")
    return _without(command, ended)


def carry_out(state: State, relatives: Relatives, task: Task, command: Retry) -> Refused | None:
    """Resume a task that has passed its checks, unless the results find no space."""
    if refused := settling.refuse_results(state, command):
        return refused
    ended, content_type = named_pauses(task, command), command.content_type or payloads.JSON
    if (others := _without(command, ended)).settled:
        settling.deliver_again(state, task)
        settling.carry_out(state, task, settling.plan(task, others), content_type)
    if ended:
        _end_pauses(state, task, command, ended, content_type)
        return None
    steps.spend(state, len(steps.of(state, task).by_name))
    for paused in list(pauses.paused_tasks(task)):
        if paused is task:
            try_again(state, task)
        elif matches(command.visible, paused.spec.queue):  # There may be thousands.
            state.of(KeptChildren).released.append(Release(paused.id, task.id, action=UNPAUSES))
            relatives.reached[paused.id] = None
    return None


def try_again(state: State, task: Task) -> None:
    """End the pauses of *task* itself. Each step gets all its attempts again."""
    if task not in state.tables.listing.paused:
        return
    run, functions = transitions.run_of(state, task), pauses.paused_steps(task)
    steps.spend(state, steps.STEPS_A_UNIT * len(functions))
    if task.status is BLOCKED:
        timeouts.lengthen(state, task)
        outcomes.reset_attempts(state, run)
    if pauses.is_paused_child(task):
        steps.wake(state, task)
    for step in functions:
        step.attempts = (step.attempts or NO_ATTEMPTS)._replace(failed=0, has_counted=False)
        step.failed_only_on = None
        step_attempts.end_backoff(state, task, step)


def _paused_child(task: Task, step: Step) -> Task | None:
    """The child of *step*, if it is paused as a whole."""
    is_of_child = step.status is OPEN and not step.is_dependency
    child = task.spec.tables.tasks.get(step.task_id or "") if is_of_child else None
    return child if child is not None and pauses.is_paused_child(child) else None


def _without(command: Retry, ended: dict[str, Step]) -> Retry:
    """What *command* settles besides these pauses."""
    results = tuple([(name, result) for name, result in command.results if name not in ended])
    failed = tuple([name for name in command.failed if name not in ended])
    return replace(command, results=results, failed=failed)


def _obstacle(task: Task, command: Retry, ended: dict[str, Step]) -> str | None:
    if command.from_step is not None or command.past:
        first = pauses.pauses_of(next(pauses.paused_tasks(task)))[0]
        fail = f"quorate resume {first.workflow_id} --fail {as_word(first.step)}"
        if not matches(command.visible, first.queue):
            fail = "quorate resume ID --fail STEP"
        return (
            "has a paused step, and only a task that has ended can go forward or back. To try the"
            f" step again: quorate resume {task.id}. To give its failure to the handler: {fail}"
        )
    named = [ended[name] for name in (*dict(command.results), *command.failed) if name in ended]
    if len(dict.fromkeys(named)) < len(named):
        return "cannot end a step twice: name each one only once"
    if task.status is PROCESSING and _without(command, ended).results:
        return "is running, so only its paused steps can get a result: try again when it waits"
    for name, step in ended.items():
        child = _paused_child(task, step)
        if child is not None and not matches(command.visible, child.spec.queue):
            return f"cannot end {step.name!r}: its child is in a queue that the token may not use"
        if child is not None and child.spec.has_steps and name not in command.failed:
            return (
                f"cannot give {step.name!r} a result, because its child has steps of its own, which"
                f" must finish or be undone. Fix its handler, and then: quorate resume {child.id}"
            )
    return None


def _end_pauses(
    state: State, task: Task, command: Retry, ended: dict[str, Step], content_type: str
) -> None:
    results = dict(command.results)
    given = [step for name, step in ended.items() if name in results]
    settling.warn(state, task, settling.GAVE, given)
    settling.warn(state, task, "has failed", [step for step in ended.values() if step not in given])
    if task.status is BLOCKED:
        outcomes.reset_attempts(state, transitions.run_of(state, task))
    for name, step in ended.items():
        if (
            step.status is not OPEN
        ):  # The end of an earlier one has found no space, and ended the task.
            continue
        if name in results:
            step.code_version = GIVEN
            _give(state, task, step, state.store(results[name]), content_type)
        else:
            _fail(state, task, step)


def _give(
    state: State, task: Task, step: Step, result: payloads.Payload, content_type: str
) -> None:
    if (child := _paused_child(task, step)) is not None:  # Its dependants get the result too.
        outcomes.complete_with(
            state, child, transitions.run_of(state, child), result, content_type, None
        )
        return
    steps.end(state, task, step, StepStatus.COMPLETED, StepOutcome(result, content_type))
    steps.announce(state, task, step)


def _fail(state: State, task: Task, step: Step) -> None:
    if (child := _paused_child(task, step)) is not None:
        run = transitions.run_of(state, child)
        run.attempts = min(run.attempts + 1, run.deliveries)  # It had kept one.
        transitions.finish(state, child, FAILED, error=run.error)
        return
    attempts = step.attempts or NO_ATTEMPTS
    # `Attempts.failed` does not include the attempt that ends the step.
    step.attempts = attempts.after(attempts.failed, attempts.ended_ms, counts=False)
    steps.end(state, task, step, StepStatus.FAILED, step.outcome)
    steps.announce(state, task, step)
