"""Ends the backoff of a task, and of its steps, once the cause of their errors is fixed.

The next attempt counts as usual. A delay ends only for a task that is named by its id. Sleeps and
waits for a limit are not shortened.
"""

from __future__ import annotations

from quorate.base.values.rule_versions import ENDED_DELAYS_FROM, INCIDENTS_FROM
from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.commands import Refusal, Refused, too_early
from quorate.cluster.state_machine.descriptions import all_fields
from quorate.cluster.state_machine.model import BLOCKED, RETRYING, SCHEDULED
from quorate.cluster.state_machine.records.steps import Step
from quorate.cluster.state_machine.records.tasks import Task, steps_of
from quorate.cluster.state_machine.registry import UPKEEP, handles
from quorate.cluster.state_machine.scope import of_task
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import leases, transitions
from quorate.cluster.state_machine.tasks.commands import Accepted, RunNow
from quorate.cluster.state_machine.workflows.steps import step_attempts, steps


@handles(RunNow, code=82, since=INCIDENTS_FROM, traffic=UPKEEP, scope=of_task, describe=all_fields)
def run_now(state: State, command: RunNow) -> Accepted | Refused:
    """End the task's backoff or delay, if it waits for one. Refused: TASK_ENDED."""
    if state.machine_version < INCIDENTS_FROM:
        return too_early(state.machine_version, "running tasks now", INCIDENTS_FROM)
    task = lookups.named_task(state, command.task_id)
    if task is None:
        return leases.unknown(command.task_id)
    if task.status.is_final:
        return Refused(
            Refusal.TASK_ENDED, f"task {task.id} is {task.status}: it has no next attempt"
        )
    if task.status is SCHEDULED and state.machine_version >= ENDED_DELAYS_FROM:
        if (ttl_ms := task.spec.policy.ttl_ms) is not None:
            task.expires_at_ms = state.now.wall_ms + ttl_ms
        transitions.make_ready(state, task)
    elif backs_off(state, task):
        end_backoff(state, task)
    else:
        return Accepted(task.id, task.status, is_duplicate=True)
    return Accepted(task.id, task.status)


def backs_off(state: State, task: Task) -> bool:
    """Whether *task* is retrying, or is blocked while one of its steps is."""
    if task.status is RETRYING:
        return not transitions.is_expired(state, task)
    return task.status is BLOCKED and bool(_retrying_steps(task))


def end_backoff(state: State, task: Task) -> None:
    """Do now what the timers would do for a task that `backs_off`."""
    retrying = _retrying_steps(task)
    steps.spend(state, len(retrying))
    for step in retrying:
        step_attempts.end_backoff(state, task, step)
    if task.status is RETRYING:
        transitions.make_ready(state, task)


def _retrying_steps(task: Task) -> list[Step]:
    task_steps = steps_of(task)
    return [] if task_steps is None else task_steps.retrying_steps()
