"""Ends the runs that fail because of a function. Such a run never makes the task a dead letter.

The task is `retrying` as after any failed attempt, but a change of any of its steps ends that.
"""

from __future__ import annotations

from quorate.base.values import payloads
from quorate.base.values.events import EVENT_ERROR_MAX
from quorate.base.values.step_values import OPEN, STEPS_BYTES_MAX, StepStatus
from quorate.cluster.state_machine.memory import quota
from quorate.cluster.state_machine.model import RETRYING, due_ms
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.steps import NO_ATTEMPTS, Step, StepOutcome, Steps
from quorate.cluster.state_machine.records.tasks import Task, TaskRun
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import transitions
from quorate.cluster.state_machine.tasks.commands import Fail
from quorate.cluster.state_machine.workflows.steps import pausing, step_attempts, step_space, steps


def failing_step(run: TaskRun, name: str) -> Step | None:
    """The step of this name, if it is a function of which an attempt has been reported."""
    step = None if run.steps is None else run.steps.by_name.get(name)
    return step if step is not None and (step.attempts or NO_ATTEMPTS).ended_ms else None


def revise(state: State, task: Task, step: Step, command: Fail) -> int:
    """Let *command* override the newest attempt: middleware may have replaced its exception.

    Returns the time until the task must run again: 0 if the step has ended or paused, or if the
    handler has not seen all changes of its steps.
    """
    task_steps, before = steps.of(state, task), step.attempts or NO_ATTEMPTS
    is_outdated = command.cursor != (task_steps.epoch, len(task_steps.changes))
    if not is_outdated:
        task_steps.seen = task_steps.ended
    if step.status is not OPEN or step.is_paused:
        return 0
    attempt = before.failed if before.has_counted else before.failed + 1
    attempts = before.after(attempt, before.ended_ms, counts=command.counts)
    if command.retry and attempts.failed < step_attempts.attempts_max(task, attempts):
        wait_ms = step_attempts.delay_ms(task, attempts, command.retry_after_ms)
        step_attempts.back_off(state, task, step, attempts, command.error, wait_ms)
        return 0 if is_outdated else soonest_ms(state, [step])
    if command.retry and attempts.pauses:
        pausing.pause_function(
            state, task, step, attempts, _final_outcome(state, task_steps, command)
        )
        steps.announce(state, task, step)
        return 0
    # `Attempts.failed` does not include the attempt that ends the step.
    step.attempts = before.after(attempt, before.ended_ms, counts=False)
    steps.end(state, task, step, StepStatus.FAILED, _final_outcome(state, task_steps, command))
    steps.announce(state, task, step)
    return 0


def soonest_ms(state: State, failed: list[Step]) -> int:
    """The time until one of these functions must run again, or the handler must see its failure."""
    ends = [due_ms(step.order) if step.status is OPEN else 0 for step in failed]
    return max(0, min(ends) - state.now.wall_ms)


def wait(state: State, task: Task, run: TaskRun, delay_ms: int) -> None:
    """Retry the task after *delay_ms*, or when one of its steps changes."""
    steps.of(state, task).failed_token = run.lease_token or 0
    steps.compact(state, task)
    run.worker_id = None
    run.retry_at_ms = state.now.wall_ms + delay_ms
    transitions.move(state, task, RETRYING)
    run.is_suspect = False


def _final_outcome(state: State, task_steps: Steps, command: Fail) -> StepOutcome:
    """The outcome of a failed function. If space is short, it has only the start of the error."""
    error, exception = command.error, command.exception
    need = sizes.text_bytes(error) + sizes.new_blob_bytes(exception, state.machine_version)
    size = len(error) + step_space.of_body(state, exception)
    is_full = step_space.used(state, task_steps) + size > STEPS_BYTES_MAX
    if is_full or quota.refuse_steps(state, need, payloads.new_stored_size(exception), "it needs"):
        return StepOutcome(error=error[:EVENT_ERROR_MAX])
    return StepOutcome(error=error, exception=None if exception is None else state.store(exception))
