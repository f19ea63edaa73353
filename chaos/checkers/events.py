"""Classifies events by their effect on a task, for the checkers and the experiments."""

from __future__ import annotations

from quorate.base.values.events import Event
from quorate.base.values.step_values import CANCEL, DEPENDENCY_PREFIX, SIGNAL_PREFIX

# After an event of these kinds, the task has no lease.
ENDS_LEASE = frozenset(
    {"completed", "failed", "cancelled", "expired", "removed"}
    | {"retrying", "snoozed", "released", "blocked", "restarted"}
)
KEEPS_STATUS = frozenset(
    {"progress", "output", "cancel_requested", "step", "warning", "woken", "debounced", "overdue"}
)


def is_task_event(kind: str, task_id: str, event: Event) -> bool:
    """Whether *event* is of this *kind* and about this task."""
    return event.kind == kind and event.task_id == task_id


def shows_steps(event: Event) -> bool:
    """Whether *event* shows that the task's handler uses steps.

    Cancellations, signals and dependencies are stored as steps too, but no handler makes them.
    """
    if event.kind == "step":
        name = event.step or ""
        return name != CANCEL and not name.startswith((SIGNAL_PREFIX, DEPENDENCY_PREFIX))
    return event.kind in ("blocked", "restarted") and event.worker_id is not None
