"""Adds durations and rates to the texts of stalls, long runs, slow runs and backlogs.

As in `kinds.py`, a summary names nothing. No text has an ordering key, because that is user data.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

from quorate.cluster.state_machine.problems.history import TREND_MINUTES, Flow
from quorate.cluster.state_machine.problems.progress import (
    KEY,
    SLOTS,
    Backlog,
    LongRuns,
    Obstacle,
    SlowRuns,
    Stall,
)
from quorate.protocol import types

_UNITS = (("days", 86_400_000), ("h", 3_600_000), ("min", 60_000))
_HELD = {
    SLOTS: "all slots of its workers",
    KEY: "the ordering key",
    "limit": "the limit {}",
    "queue": "the queue's max_concurrency",
    "tenant": "a tenant's share of the queue",
}


def add_stall(problem: types.WorkProblem, stall: Stall) -> None:
    """Say what the tasks wait for, and use a task that holds it as the problem's example."""
    worst = stall.worst
    quiet = _duration(worst.quiet_ms)
    held = _HELD[worst.kind].format(worst.name)
    if worst.is_retrying:
        problem["summary"] += f" behind a task that has been retrying for {quiet}"
        problem["advice"] = "Mend the cause of its error, or cancel it to free the key."
    elif worst.usual_ms is not None:
        problem["summary"] += (
            f", and nothing in the way has ended or reported progress for {quiet},"
            f" while a run usually takes {_duration(worst.usual_ms)}"
        )
    elif worst.has_runs:
        problem["summary"] += f" behind work that has run for {quiet}"
    else:
        problem["summary"] += f", and none has started for {quiet}"
        problem["advice"] = "Read the logs of the workers, and restart them."
    problem["subject"] += f"; {_holders(worst, held)}"
    if len(stall.obstacles) > 1:
        problem["subject"] += f", and there are {len(stall.obstacles) - 1:,} more such cases"
    if worst.holders:
        problem["task_id"] = worst.holders[0].id
    problem["key"] = worst.name if worst.kind == KEY else None


def add_long_runs(problem: types.WorkProblem, runs: LongRuns, now_ms: int) -> None:
    """Say how long the tasks have run, and compare that with recent runs if there are any."""
    ran_ms = now_ms - (runs.since_ms or 0)
    up_to = "up to " if runs.count > 1 else ""
    problem["summary"] += f" for {up_to}{_duration(ran_ms)}"
    if _duration(runs.quiet_ms) != _duration(ran_ms):
        problem["summary"] += f", the last {_duration(runs.quiet_ms)} without progress"
    if runs.longest_ms is not None:
        problem["summary"] += f", while the longest run lately took {_duration(runs.longest_ms)}"
    problem["subject"] += f", such as the task {runs.task_id}"
    if runs.waiting:
        problem["subject"] += f"; these tasks wait for that: {format_names(runs.waiting)}"
    if runs.schedules:
        problem["subject"] += f"; the schedule {format_names(runs.schedules)} starts no other run"


def add_slow_runs(problem: types.WorkProblem, runs: SlowRuns) -> None:
    """Give the durations, and the rates of the queue."""
    now_ms, before_ms = runs.slowdown.median_ms, runs.slowdown.earlier_median_ms
    problem["summary"] += (
        f" about {_duration(now_ms)} each, instead of {_duration(before_ms)}; {_rates(runs.flow)}"
    )


def add_backlog(problem: types.WorkProblem, backlog: Backlog) -> None:
    """Give the rates, or the expected end."""
    if backlog.is_growing:
        problem["summary"] += f", and their number has grown for minutes; {_rates(backlog.flow)}"
    elif (ends_in_ms := backlog.flow.drained_in_ms()) is not None:
        problem["summary"] += f", and at this pace all will start within {_duration(ends_in_ms)}"
        problem["advice"] = "If that is too late, start more workers."
    elif backlog.usual_wait_ms is not None:
        problem["summary"] += f", and that usually takes {_duration(backlog.usual_wait_ms)}"
        problem["advice"] = "If that is too late, start more workers."
    else:
        problem["summary"] += f"; {_rates(backlog.flow)}"


def format_names(names: Iterable[str], count: int | None = None) -> str:
    """Join the first three names, and say how many more there are. *count* is the total."""
    listed = list(names)
    others = (len(listed) if count is None else count) - len(listed[:3])
    return ", ".join(listed[:3]) + (f" and {others:,} more" if others > 0 else "")


def _holders(obstacle: Obstacle, held: str) -> str:
    tasks = obstacle.holders
    if not obstacle.has_runs:
        return "its workers are connected, but blocked or not asking for tasks"
    if not tasks:
        return f"tasks of other queues hold {held}"
    by_type = Counter(task.spec.type for task in tasks)
    names = format_names(name for name, _ in by_type.most_common())
    if len(tasks) == 1:
        return f"the task {tasks[0].id} of {names} holds {held}"
    return f"{len(tasks):,} running tasks of {names} hold {held}"


def _rates(flow: Flow) -> str:
    arrived = max(0, flow.ended + flow.growth) / TREND_MINUTES
    ended = flow.ended / TREND_MINUTES
    tasks = "1 task" if _format_number(arrived) == "1" else f"{_format_number(arrived)} tasks"
    has_just_stopped = flow.ended and flow.has_stopped
    stop = f", but none in the last {_duration(flow.quiet_ms)}" if has_just_stopped else ""
    return (
        f"in the last {TREND_MINUTES} min, the queue got {tasks} a minute, and ended"
        f" {_format_number(ended)}{stop}"
    )


def _format_number(value: float) -> str:
    return f"{value:,.0f}" if value >= 10 else f"{value:.2g}"


def _duration(ms: int) -> str:
    for unit, unit_ms in _UNITS:
        if ms >= 2 * unit_ms:
            return f"{ms // unit_ms:,} {unit}"
    return f"{_format_number(ms / 1000)} s" if ms >= 1000 else f"{ms} ms"
