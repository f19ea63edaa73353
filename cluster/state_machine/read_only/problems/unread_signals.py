"""Finds the workflows that wait for one signal, while they have another that nobody reads.

A signal that has only come early is not reported: other workflows of its type read that name.
"""

from __future__ import annotations

from itertools import islice
from typing import Final

from quorate.base.values.step_values import signal_of
from quorate.cluster.state_machine.model import BLOCKED
from quorate.cluster.state_machine.read_only.problems.census import (
    Problems,
    Subject,
    Tally,
    Viewpoint,
    Work,
    tally_of,
)
from quorate.cluster.state_machine.records.pauses import has_pause
from quorate.cluster.state_machine.records.tasks import Task, steps_of
from quorate.cluster.state_machine.statistics.known_signals import KnownSignals
from quorate.cluster.state_machine.workflows.steps import signal_reads

UNREAD_SIGNALS: Final = "unread_signals"

UNREAD_MS: Final = 600_000
_TASK_WORK: Final = 8


class Unread(Tally):
    """The workflows of one queue and type."""

    def __init__(self) -> None:
        super().__init__()
        self.signal = self.awaited = ""  # The names in the task `task_id`.


def count(view: Viewpoint, problems: Problems) -> Work:
    """Add a problem for each queue and type with such workflows."""
    for page in [page for page in view.state.tables.listing.pages() if page.statuses[BLOCKED]]:
        signalled = [t for t in page.tasks if t.status is BLOCKED and _has_signals(t)]
        for task in signalled:
            if view.sees(task.spec.queue) and not has_pause(task):  # It may read them later.
                _check(view, problems, task)
        yield len(page.tasks) // 2 + _TASK_WORK * len(signalled)


def _has_signals(task: Task) -> bool:
    steps = steps_of(task)
    return steps is not None and bool(steps.signal_counts)


def _check(view: Viewpoint, problems: Problems, task: Task) -> None:
    steps, spec = steps_of(task), task.spec
    assert steps is not None, "a blocked task must have steps"
    assert steps.wait is not None, "a blocked task must have a wait"
    awaited = signal_reads.signals_among(islice(steps.wait.lists, signal_reads.NAMES_MAX))
    for step in signal_reads.unread(task, steps, each_max=1) if awaited else ():
        name, _ = signal_of(step.name)
        is_old = view.wall_ms - step.created_ms >= UNREAD_MS
        if is_old and not view.state.of(KnownSignals).has(spec.type, name, view.wall_ms):
            tally = tally_of(problems, Subject(UNREAD_SIGNALS, spec.queue, spec.type), Unread)
            tally.add(task, 1, step.created_ms)
            if tally.task_id == task.id:
                tally.signal, tally.awaited = name, awaited[0]
            return
