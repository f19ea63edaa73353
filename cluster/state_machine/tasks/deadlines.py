"""What becomes due for tasks: starts, retries, expiries and removals.

The functions come in pairs, as a `Timer` needs them. `timers.py` decides when they are called.
"""

from __future__ import annotations

from quorate.cluster.state_machine import calendar
from quorate.cluster.state_machine.memory import disk_quota, quota
from quorate.cluster.state_machine.model import SCHEDULED, due_key, due_ms
from quorate.cluster.state_machine.records.tasks import Task, is_dead_letter
from quorate.cluster.state_machine.state import State, by_timer
from quorate.cluster.state_machine.store.records import Store
from quorate.cluster.state_machine.tasks import transitions
from quorate.cluster.state_machine.workflows.steps import urgency


def next_timer_ms(state: State) -> int | None:
    """The wall time at which the next task starts, is retried, expires or is removed."""
    _, due = _next_timer(state)
    return None if due is None else due_ms(due)


def fire_timer(state: State) -> bool:
    """Start, retry, expire or remove the task whose timer is due."""
    task, due = _next_timer(state)
    if task is None or due is None or due_ms(due) > state.now.wall_ms:
        return False
    state.last_task = task.id
    if task.is_dated and task.status is SCHEDULED:
        calendar.set_expiry(state, task)
    if task.status.is_final:
        transitions.remove(state, task)
    elif transitions.is_expired(state, task):
        transitions.expire(state, task)
    else:
        urgency.mark(state, task, is_urgent=True)
        transitions.make_ready(state, task)
    return True


def next_eviction_ms(state: State) -> int | None:
    """The current cluster time, if the last entry has not evicted enough tasks."""
    return None if quota.next_evicted(state) is None else state.now.cluster_ms


def evict(state: State) -> bool:
    """Remove an ended task because the memory or the disk is nearly full."""
    task = quota.next_evicted(state)
    # Earlier rules evict dead letters, but only after all evictable values of the store.
    if task is None or (state.of(Store).evictable.count > 0 and is_dead_letter(task)):
        return False
    state.last_task = task.id
    why = quota.EVICTED if quota.is_memory_short(state) else disk_quota.EVICTED
    transitions.remove(state, task, why=why)
    return True


def _next_timer(state: State) -> tuple[Task | None, int | None]:
    """The task whose timer is due first, and its `due_key` in wall time."""
    task, dated = state.timers.first, state.dated.first
    due = None if task is None else task.timer
    if dated is not None:
        dated_due: int = by_timer(dated) - due_key(state.calendar_offset_ms, 0)
        if due is None or dated_due < due:
            return dated, dated_due
    return task, due
