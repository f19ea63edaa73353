"""Finds the queues in which more and more workflows wait for the limits of their steps.

Such workflows are not pending, so the statistics lack them. Each node compares its own counts.
"""

from __future__ import annotations

from collections.abc import Generator
from typing import Final

from quorate.cluster.state_machine.read_only.problems import history
from quorate.cluster.state_machine.read_only.problems.census import (
    CHUNK,
    Problems,
    Subject,
    Viewpoint,
    Work,
    chunks,
)
from quorate.cluster.state_machine.read_only.problems.observations import Observations
from quorate.cluster.state_machine.read_only.problems.progress import BACKLOG, BACKLOG_MS, Backlog
from quorate.cluster.state_machine.statistics.lapses import MINUTE_MS
from quorate.cluster.state_machine.statistics.records import SAMPLE_MS
from quorate.cluster.state_machine.workflows.records import Workflows
from quorate.cluster.state_machine.workflows.steps import step_limits

_KEPT_MS: Final = (history.TREND_MINUTES + 1) * MINUTE_MS
_STEP_WORK: Final = 4


class StepBacklog(Backlog):
    """The workflows of a queue that have a step in the line of a limit."""


def observe(
    view: Viewpoint, observations: Observations
) -> Generator[int, None, dict[str, StepBacklog]]:
    """Count these workflows in all queues, whatever the reader may see, and remember the counts."""
    state, backlogs = view.state, dict[str, StepBacklog]()
    counted: dict[int, None] = {}  # The numbers of tasks. Each counts once, whatever its steps.
    for steps in chunks(list(state.of(Workflows).backoffs)):
        for step in steps:
            task, attempts = step.owner, step.attempts
            if not (task and attempts and attempts.waits_for_limit) or task.number in counted:
                continue
            if not state.flow.missing_of(attempts.limits):  # That is a problem of its own.
                counted[task.number] = None
                if task.spec.queue not in backlogs:
                    backlogs[task.spec.queue] = StepBacklog()
                backlog = backlogs[task.spec.queue]
                backlog.add(task, 1, max(step.created_ms, attempts.ended_ms))
                backlog.causes[step_limits.longest_line(state, task, attempts).key[:2]] += 1
        yield _STEP_WORK * CHUNK
    kept = {ms: by for ms, by in observations.limited.items() if view.cluster_ms - ms < _KEPT_MS}
    counts = {queue: backlog.count for queue, backlog in backlogs.items()}
    observations.limited = {view.cluster_ms - view.cluster_ms % SAMPLE_MS: counts} | kept
    return backlogs


def judge(
    view: Viewpoint, problems: Problems, observations: Observations, found: dict[str, StepBacklog]
) -> Work:
    """Report those that grow. A queue has only one backlog, so growing pending tasks come first."""
    counts = {
        queue: backlog.count
        for queue, backlog in found.items()
        if view.sees(queue) and view.wall_ms - (backlog.since_ms or 0) >= BACKLOG_MS
    }
    flows = yield from history.read_flows(view, counts)
    for queue, flow in flows.items():
        limited = observations.limited.items()
        flow.samples = {view.cluster_ms - ms: by.get(queue, 0) for ms, by in limited}
        pending = problems.get(Subject(BACKLOG, queue))
        if flow.has_grown and not (isinstance(pending, Backlog) and pending.is_growing):
            backlog = problems[Subject(BACKLOG, queue)] = found[queue]
            backlog.flow, backlog.is_growing = flow, True
        yield len(limited)
