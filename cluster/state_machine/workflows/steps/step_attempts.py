"""The attempts of functions. A function that has begun, or will be tried again, is an open step.

A worker reports the attempts that raise. The cluster counts those that a timeout or a crash has cut
off, and then fails or pauses the step. The task itself does not fail.
"""

from __future__ import annotations

from typing import Final

from quorate.base.values.constants import WORKER_TAIL
from quorate.base.values.events import EVENT_ERROR_MAX
from quorate.base.values.step_values import FIRST_REPLAY, THIRD_REPLAY, StepStatus
from quorate.cluster.state_machine.model import BLOCKED, PROCESSING, due_key
from quorate.cluster.state_machine.records.steps import (
    NO_ATTEMPTS,
    Attempts,
    Step,
    StepOutcome,
    Steps,
)
from quorate.cluster.state_machine.records.tasks import Task, TaskRun
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import last_attempts, transitions
from quorate.cluster.state_machine.tasks.backoff import backoff_ms
from quorate.cluster.state_machine.workflows.records import Workflows
from quorate.cluster.state_machine.workflows.steps import pausing, step_limits, steps

SHUNNING_MS: Final = 1_000  # How often a function looks whether its task has left the worker.


def attempts_max(task: Task, attempts: Attempts) -> int:
    """The step's own `max_attempts`, or else the task's."""
    return attempts.max_attempts or task.spec.policy.max_attempts


def delay_ms(task: Task, attempts: Attempts, chosen_ms: int | None, salt: str = "") -> int:
    """The backoff after the newest attempt. Steps with the same *salt* have the same jitter."""
    if chosen_ms is not None:
        return chosen_ms
    attempt = attempts.failed if attempts.has_counted else attempts.failed + 1
    backoff = attempts.backoff or task.spec.policy.backoff
    return backoff_ms(backoff, task_id=task.id + salt, attempt=attempt)


def back_off(
    state: State, task: Task, step: Step, attempts: Attempts, error: str, wait_ms: int
) -> None:
    """Let a function wait for its next attempt. Until then, it shows the start of its *error*."""
    order = due_key(attempts.ended_ms + wait_ms, state.of(Workflows).next_order())
    outcome = StepOutcome(error=error[:EVENT_ERROR_MAX])
    if attempts.has_counted:
        worker_id = transitions.run_of(state, task).worker_id
        step.failed_only_on = last_attempts.after_failure(state, step.failed_only_on, worker_id)
    steps.change(state, task, step, attempts, outcome, order)


def end_backoff(state: State, task: Task, step: Step) -> None:
    """Let a function run again, even if the task also waits for other steps."""
    attempts = step.attempts or NO_ATTEMPTS
    if attempts.waits_for_limit and step_limits.postpone(state, task, step, attempts):
        return  # Its turn has not come, and `postpone` has set a new timer.
    if _shuns_its_run(state, task, step):
        workflows = state.of(Workflows)
        workflows.unwatch(step)
        step.order = due_key(state.now.wall_ms + SHUNNING_MS, workflows.next_order())
        workflows.watch(task, step)
        return
    steps.change(state, task, step, attempts, step.outcome, order=0)  # It has no timer any more.
    wait = steps.of(state, task).wait
    is_awaited = wait is not None and step.name in wait.lists
    steps.announce(state, task, step)
    if is_awaited and task.status is BLOCKED:
        steps.wake(state, task)


def cut_off(state: State, task: Task, run: TaskRun, error: str, *, is_final: bool) -> list[Step]:
    """Count a failed attempt for each function that the lease has begun and not ended.

    Returns their steps. If there is none, the next run says which functions it begins.
    """
    if run.steps is None or task.spec.plain.replay == FIRST_REPLAY:
        return []
    steps.spend(state, len(run.steps.by_name))
    begun = _begun(run.steps, run)
    error = error[:EVENT_ERROR_MAX]  # Thousands of steps may get a copy, even beyond the quota.
    run.steps.was_cut_off = not begun
    for step in begun:
        before = step.attempts or NO_ATTEMPTS
        step.is_uncertain = task.spec.plain.replay >= THIRD_REPLAY
        attempts = before.after(before.failed + 1, state.now.wall_ms, counts=True)
        is_last = is_final or attempts.failed >= attempts_max(task, before)
        if is_last and attempts.pauses:
            pausing.pause_function(state, task, step, attempts, StepOutcome(error=error))
        elif is_last:
            steps.end(state, task, step, StepStatus.FAILED, StepOutcome(error=error))
        else:
            # Different delays separate a function that crashes from those that ran beside it.
            back_off(state, task, step, attempts, error, delay_ms(task, attempts, None, step.name))
        steps.announce(state, task, step)
    return begun


def may_have_missed_changes(run: TaskRun) -> bool:
    """Whether the run may have missed a cancellation or another step while its functions hung."""
    task_steps = run.steps
    if task_steps is None:
        return False
    # Whether the last change of any step was that of a function which this run has begun.
    is_newest = any(step.changed == len(task_steps.changes) for step in _begun(task_steps, run))
    return task_steps.cancel_token == run.lease_token or not is_newest


def _shuns_its_run(state: State, task: Task, step: Step) -> bool:
    """Whether the last attempt of a function must wait until the task has left its worker."""
    if task.status is not PROCESSING or not last_attempts.is_last_of(task, step):
        return False
    tail, worker_id = step.failed_only_on or "", transitions.run_of(state, task).worker_id or ""
    return worker_id[-WORKER_TAIL:] == tail and last_attempts.has_other(state, task, tail)


def _begun(task_steps: Steps, run: TaskRun) -> list[Step]:
    token, still_open = run.lease_token, task_steps.open_steps()
    return [step for step in still_open if (step.attempts or NO_ATTEMPTS).token == token]
