"""Adds durations, rates and causes to the texts of problems.

As in `kinds.py`, a summary names nothing. No text has an ordering key or a signal's name, because
these are user data.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

from quorate.cluster.state_machine.read_only.problems.endless import Skips
from quorate.cluster.state_machine.read_only.problems.history import TREND_MINUTES, Flow
from quorate.cluster.state_machine.read_only.problems.progress import (
    KEY,
    SLOTS,
    Backlog,
    LongRuns,
    Obstacle,
    SlowRuns,
    Stall,
)
from quorate.cluster.state_machine.read_only.problems.troubled_workers import Blocked
from quorate.gateway.problems.kinds import format_summary
from quorate.protocol import types
from quorate.runtime.wording import format_ms, format_number

_HELD = {
    SLOTS: "all slots of its workers",
    KEY: "the ordering key",
    "limit": "the limit {}",
    "queue": "the queue's max_concurrency",
    "tenant": "a tenant's share of the queue",
}
_LIMITS = {**_HELD, "queue": "the queue's rate or max_concurrency"}
_LIMIT_ADVICE = "More workers would not help. Raise the limit, or submit fewer tasks."
_KEY_ADVICE = "Tasks with one key run one at a time. Make them faster, or use more keys."
_OLD_RUNS_ADVICE = (
    "Find out what the running tasks wait for. A handler that waits for another task's result()"
    " keeps its slot: run that task as a child, with context.step(). If the runs are only long,"
    " start more workers."
)
_FAILING_ADVICE = "More workers would not help while most attempts fail. Look at their errors."


def add_stall(problem: types.WorkProblem, stall: Stall) -> None:
    """Say what the tasks wait for, and use a task that holds it as the problem's example."""
    worst = stall.worst
    quiet = format_ms(worst.quiet_ms)
    held = _HELD[worst.kind].format(worst.name)
    if worst.is_paused:
        problem["summary"] += f" behind a task that has been paused for {quiet}"
        problem["advice"] = "Mend the cause. After `quorate resume ID`, the others follow in order."
    elif worst.is_retrying:
        problem["summary"] += f" behind a task that has been retrying for {quiet}"
        problem["advice"] = "Mend the cause of its error, or cancel it to free the key."
    elif worst.usual_ms is not None:
        problem["summary"] += (
            f", and nothing in the way has ended or reported progress for {quiet},"
            f" while a run usually takes {format_ms(worst.usual_ms)}"
        )
    elif worst.has_runs:
        problem["summary"] += f" behind work that has run for {quiet}"
    else:
        problem["summary"] += f", and none has started for {quiet}"
        problem["advice"] = "Read the logs of the workers, and restart them."
    problem["subject"] += f"; {_holders(worst, held)}{_at(worst.place)}"
    if len(stall.obstacles) > 1:
        problem["subject"] += f", and there are {len(stall.obstacles) - 1:,} more such cases"
    if worst.holders:
        problem["task_id"] = worst.holders[0].id
    problem["key"] = worst.name if worst.kind == KEY else None


def add_long_runs(problem: types.WorkProblem, runs: LongRuns, now_ms: int) -> None:
    """Say how long the tasks have run, and compare that with recent runs if there are any."""
    ran_ms = now_ms - (runs.since_ms or 0)
    up_to = "up to " if runs.count > 1 else ""
    problem["summary"] += f" for {up_to}{format_ms(ran_ms)}"
    if format_ms(runs.quiet_ms) != format_ms(ran_ms):
        problem["summary"] += f", the last {format_ms(runs.quiet_ms)} without progress"
    if runs.longest_ms is not None:
        problem["summary"] += f", while the longest run lately took {format_ms(runs.longest_ms)}"
    _add_held_up(problem, runs)


def add_repeats(problem: types.WorkProblem, runs: LongRuns, now_ms: int) -> None:
    """Say for how long the tasks have repeated, and compare that with recent tasks."""
    problem["summary"] += f", for {format_ms(now_ms - (runs.since_ms or 0))}"
    if runs.longest_ms is not None:
        problem["summary"] += f", while the longest task lately took {format_ms(runs.longest_ms)}"
    _add_held_up(problem, runs)


def add_blocked(problem: types.WorkProblem, blocked: Blocked, worker: str) -> None:
    """Name the types, the workers, and the lines at which the handlers stand."""
    if blocked.waiting:
        problem["summary"] += f", so {format_summary('backlog', blocked.waiting)}"
    names = format_names([entry["name"] for entry in problem["types"]], problem["type_count"])
    places = format_names(place for place, _ in blocked.places.most_common())
    workers = format_names([worker], blocked.workers)
    problem["subject"] = f"{names or 'handlers'} on the worker {workers}{_at(places)}"
    if runs := blocked.awaited:
        names = format_names((f"{task.id} of {task.spec.type}" for task in runs[:3]), len(runs))
        problem["subject"] += f"; the drain waits for {names}"


def add_skips(problem: types.WorkProblem, skips: Skips) -> None:
    """Say that the schedule has submitted nothing since."""
    runs = "latest run was" if skips.count == 1 else f"latest {skips.count:,} runs were"
    problem["summary"] = f"a schedule's {runs} skipped"
    if skips.waiting:
        problem["summary"] += f", because {skips.waiting:,} runs are waiting already"


def _add_old_runs(problem: types.WorkProblem, runs: Obstacle) -> None:
    holders = _holders(runs, _HELD[SLOTS])
    problem["subject"] += f"; for {format_ms(runs.quiet_ms)}, {holders}{_at(runs.place)}"
    if runs.holders:
        problem["task_id"] = runs.holders[0].id


def _add_held_up(problem: types.WorkProblem, runs: LongRuns) -> None:
    problem["subject"] += f", such as the task {runs.task_id}{_at(runs.place)}"
    if runs.waiting:
        problem["subject"] += f"; these tasks wait for that: {format_names(runs.waiting)}"
    if runs.schedules:
        problem["subject"] += f"; the schedule {format_names(runs.schedules)} starts no other run"


def add_slow_runs(problem: types.WorkProblem, runs: SlowRuns) -> None:
    """Give the durations, and the rates of the queue."""
    now_ms, before_ms = runs.slowdown.median_ms, runs.slowdown.earlier_median_ms
    problem["summary"] += (
        f" about {format_ms(now_ms)} each, instead of {format_ms(before_ms)}; {_rates(runs.flow)}"
    )


def add_backlog(problem: types.WorkProblem, backlog: Backlog) -> None:
    """Say what the tasks wait for. Give the rates, or the expected end."""
    cause, name = backlog.cause
    if cause == SLOTS:
        problem["summary"] += " for a free slot"
    else:
        problem["summary"] += " for their ordering keys" if cause == KEY else " for a limit"
        problem["advice"] = _KEY_ADVICE if cause == KEY else _LIMIT_ADVICE
    if cause not in (SLOTS, KEY):
        problem["subject"] += f", held back by {_LIMITS[cause].format(name)}"
    if backlog.is_growing:
        problem["summary"] += f", and their number has grown for minutes; {_rates(backlog.flow)}"
    elif (ends_in_ms := backlog.flow.drained_in_ms()) is not None:
        problem["summary"] += f", and at this pace all will start within {format_ms(ends_in_ms)}"
        problem["advice"] = "If that is too late, start more workers."
    elif backlog.usual_wait_ms is not None:
        problem["summary"] += f", and that usually takes {format_ms(backlog.usual_wait_ms)}"
        problem["advice"] = "If that is too late, start more workers."
    else:
        problem["summary"] += f"; {_rates(backlog.flow)}"
    if 2 * backlog.flow.failed > backlog.flow.ended:
        problem["advice"] = _FAILING_ADVICE
    if backlog.old_runs is not None:
        _add_old_runs(problem, backlog.old_runs)
        if backlog.usual_wait_ms is None:  # Otherwise such long runs are usual.
            problem["advice"] = _OLD_RUNS_ADVICE


def format_names(names: Iterable[str], count: int | None = None) -> str:
    """Join the first three names, and say how many more there are. *count* is the total."""
    listed = list(names)
    others = (len(listed) if count is None else count) - len(listed[:3])
    return ", ".join(listed[:3]) + (f" and {others:,} more" if others > 0 else "")


def _at(place: str | None) -> str:
    return f", at {place}" if place else ""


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
    tasks = "1 task" if format_number(arrived) == "1" else f"{format_number(arrived)} tasks"
    has_just_stopped = flow.ended and flow.has_stopped
    stop = f", but none in the last {format_ms(flow.quiet_ms)}" if has_just_stopped else ""
    return (
        f"in the last {TREND_MINUTES} min, the queue got {tasks} a minute, and ended"
        f" {format_number(ended)}{stop}"
    )
