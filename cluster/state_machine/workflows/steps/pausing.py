"""A step fails only if the code says so. Otherwise it is tried for an hour, and then *pauses*.

Nobody knows whether such a step has had its effect, so its handler must not undo the others. The
step stays open until a person resumes the workflow (`unpausing.py`). This is Restate's
rule for invocations.

The code says so by a final failure, such as `GiveUp`, or by stating its attempts
(`stated_attempts.py`). `records/pauses.py` says how a pause is stored.
"""

from __future__ import annotations

from quorate.base.values.step_values import RESUME
from quorate.cluster.state_machine.model import BLOCKED
from quorate.cluster.state_machine.records.steps import PAUSED, Attempts, Step, StepOutcome
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import (
    last_attempts,
    transitions,
)
from quorate.cluster.state_machine.workflows.steps import steps


def pause_function(
    state: State, task: Task, step: Step, attempts: Attempts, outcome: StepOutcome
) -> None:
    """Pause a function whose last attempt has failed. *outcome* is for a person who fails it."""
    step.failed_only_on = last_attempts.SEVERAL
    steps.change(state, task, step, attempts, outcome, PAUSED)
    state.emit_event("paused", task, attempt=attempts.failed, detail=step.name)


def pause_child(state: State, child: Task, error: str, worker_id: str | None) -> None:
    """Pause a child that would otherwise fail. Its lease must have ended."""
    run = transitions.run_of(state, child)
    attempt = run.attempts or None
    # As after a failed function, it keeps one attempt. A cancel may need that to compensate.
    run.attempts = min(run.attempts, child.spec.policy.max_attempts - 1)
    run.worker_id = run.retry_at_ms = None
    run.is_suspect = False
    transitions.set_error(state, run, error)
    transitions.move(state, child, BLOCKED)
    steps.block(state, child, [[RESUME]])
    count_paused_child(state, child)
    state.emit_event(BLOCKED, child, worker_id, attempt, error)
    state.emit_event("paused", child, attempt=attempt)


def count_paused_child(state: State, child: Task) -> None:
    """Index a child that has paused, or was loaded so. Its `ttl` still holds."""
    child.spec.tables.listing.count_pause(child, 1)
    transitions.set_timer(state, child)
