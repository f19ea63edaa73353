"""Measures for how long a task *repeats*: it snoozes or is interrupted, and uses no attempt."""

from __future__ import annotations

from typing import Final

from quorate.base.values.step_values import StepKind
from quorate.cluster.state_machine import event_history
from quorate.cluster.state_machine.records.tasks import Task, TaskRun

_FUNCTION: Final = StepKind.FUNCTION
_STEPS_MAX: Final = 64  # Only a workflow's newest steps are examined.


def of_task(task: Task, run: TaskRun, wall_offset_ms: int) -> list[int]:
    """The wall times of the task's repeats since its last step, the newest first.

    *wall_offset_ms* turns a cluster time into a wall time.
    """
    cluster_times, is_cut = event_history.newest_row(run.timeline)
    times = [time_ms + wall_offset_ms for time_ms in cluster_times]
    began_ms = max(task.created.wall_ms, task.run_at_ms or 0)
    if run.steps is not None and run.steps.changes:
        step = run.steps.changes[-1]
        began_ms = step.finished_ms or step.created_ms
    times = [time_ms for time_ms in times if time_ms >= began_ms]
    if is_cut and times:  # Assume that the dropped entries came at the same pace.
        dropped = event_history.dropped(run.timeline)
        dropped_ms = (times[0] - times[-1]) * dropped // (event_history.ENTRIES_MAX - 1)
        times.append(max(began_ms, times[-1] - dropped_ms))
    return times


def longest_ms(task: Task, run: TaskRun, wall_ms: int, cluster_ms: int) -> int:
    """For how long a task that completes now has repeated, itself or in one of its steps."""
    times = of_task(task, run, wall_ms - cluster_ms) if run.deliveries > 1 else []
    longest = wall_ms - times[-1] if times else 0
    if run.steps is not None:
        for step in run.steps.changes[-_STEPS_MAX:]:
            # A function that needs only one attempt is usually stored when it ends.
            if step.kind is _FUNCTION and step.finished_ms is not None:
                longest = max(longest, step.finished_ms - step.created_ms)
    return longest
