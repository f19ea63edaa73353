"""The pace of an operation, which changes a few tasks in each *turn*, and rests in between.

The leader searches for each turn (`archived_tasks.py`), so each task is checked at its turn.
A rest counts from the turn before it. Time that was lost, as in a failover, is never made up.

Any resume or cancel also rests while the cluster has no space for its next task.
"""

from __future__ import annotations

from typing import Final

from quorate.cluster.state_machine.operations.records import Operation

TURN_MS_MIN: Final = 200  # Each turn costs two log entries.
LATENESS_MS_MAX: Final = 100  # A rest is shortened by this much for the time that its turn took.
FULL_REST_MS: Final = 1_000


def tasks_a_turn(operation: Operation) -> int:
    """How many tasks one turn may change."""
    rounded_up = -(-TURN_MS_MIN * operation.total // operation.over_ms)
    return max(1, rounded_up)


def rest(operation: Operation, changed: int, now_ms: int) -> None:
    """End a turn that has changed *changed* tasks. If that is 0, the search goes on at once."""
    if changed:
        began_ms = max(operation.due_ms, now_ms - LATENESS_MS_MAX)
        operation.due_ms = began_ms + changed * operation.over_ms // operation.total
        operation.reads_archive = False


def wait_for_space(operation: Operation, now_ms: int) -> None:
    """Rest in a full cluster. Other operations go first from now on, as they may free space."""
    operation.due_ms = now_ms + FULL_REST_MS
    operation.reads_archive = False
