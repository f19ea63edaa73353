"""Wakes a workflow whose wait is not over, because changed code may wait for something else.

Its handler replays, and blocks again if nothing has changed. A new version of the code wakes no
workflow by itself: versions are optional, and mixed during a deployment.
"""

from __future__ import annotations

from quorate.base.values.rule_versions import WAKING_FROM
from quorate.base.values.step_values import DEPENDENCY_PREFIX, signal_step
from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.commands import Refusal, Refused, too_early
from quorate.cluster.state_machine.descriptions import all_fields
from quorate.cluster.state_machine.records.pauses import is_paused_child
from quorate.cluster.state_machine.records.steps import Steps
from quorate.cluster.state_machine.records.tasks import Task, steps_of
from quorate.cluster.state_machine.registry import UPKEEP, handles
from quorate.cluster.state_machine.scope import of_task
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import leases
from quorate.cluster.state_machine.tasks.commands import Accepted, Wake
from quorate.cluster.state_machine.workflows.steps import steps, urgency


@handles(Wake, code=70, since=WAKING_FROM, traffic=UPKEEP, scope=of_task, describe=all_fields)
def wake(state: State, command: Wake) -> Accepted | Refused:
    """Wake the task, if it is a blocked workflow. Refused: TASK_ENDED."""
    if state.machine_version < WAKING_FROM:
        return too_early(state.machine_version, "waking", WAKING_FROM)
    task = lookups.named_task(state, command.task_id)
    if task is None:
        return leases.unknown(command.task_id)
    if task.status.is_final:
        return Refused(Refusal.TASK_ENDED, f"task {task.id} is {task.status}: it cannot be woken")
    if not is_wakeable(task):
        return Accepted(task.id, task.status, is_duplicate=True)
    request(state, task)
    return Accepted(task.id, task.status)


def is_wakeable(task: Task) -> bool:
    """Whether the task's handler has blocked it. No code can change a wait for dependencies."""
    task_steps = steps_of(task)
    if task_steps is None or task_steps.wait is None or is_paused_child(task):
        return False
    first_awaited = next(iter(task_steps.wait.lists))
    return not first_awaited.startswith(DEPENDENCY_PREFIX)


def request(state: State, task: Task, signal: str | None = None) -> None:
    """Wake a task for which `is_wakeable` holds. *signal* is the step that causes this."""
    state.emit_event("woken", task, detail=signal)
    urgency.mark(state, task, is_urgent=signal is not None)
    steps.wake(state, task)


def is_unexpected(state: State, task: Task, task_steps: Steps, name: str) -> bool:
    """Whether the next signal of this *name* wakes the task, although it does not wait for that.

    Further signals of the name do not, until the handler has reacted to a step at least as new.
    """
    if state.machine_version < WAKING_FROM or task_steps.wait is None or not is_wakeable(task):
        return False
    if task_steps.next_signal(name) in task_steps.wait.lists:
        return False
    count = (task_steps.signal_counts or {}).get(name, 0)
    previous = task_steps.by_name.get(signal_step(name, count))
    return previous is None or previous.position <= (task_steps.seen or 0)
