"""What the kinds of events mean for a task. Gives no verdict."""

from __future__ import annotations

from quorate.cluster.state_machine.events import Event
from quorate.cluster.state_machine.step_values import CANCEL, DEPENDENCY_PREFIX, SIGNAL_PREFIX

# After an event of these kinds, the task has no lease.
ENDS_LEASE = frozenset(
    {"completed", "failed", "cancelled", "expired", "removed"}
    | {"retrying", "snoozed", "released", "blocked", "restarted"}
)
KEEPS_STATUS = frozenset(
    {"progress", "output", "cancel_requested", "step", "warning", "woken", "debounced"}
)


def shows_steps(event: Event) -> bool:
    """Whether *event* shows that the task's handler uses steps."""
    if event.kind == "step":
        name = event.error or ""
        return name != CANCEL and not name.startswith((SIGNAL_PREFIX, DEPENDENCY_PREFIX))
    return event.kind in ("blocked", "restarted") and event.worker_id is not None
