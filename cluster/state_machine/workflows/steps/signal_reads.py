"""Records which signals a workflow has read, for its page and for the list of problems.

Workers report that when a run suspends or completes, since the fourth version of replays.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Final

from quorate.base.values.rule_versions import DIAGNOSES_FROM
from quorate.base.values.step_values import (
    FOURTH_REPLAY,
    SIGNAL_PREFIX,
    signal_step,
)
from quorate.cluster.state_machine.model import BLOCKED, COMPLETED, PENDING
from quorate.cluster.state_machine.records.steps import Step, Steps
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.statistics.known_signals import KnownSignals

NAMES_MAX: Final = 16  # Nothing is recorded for a task with more names. This bounds its memory.


def record(
    state: State,
    task: Task,
    steps: Steps,
    read: tuple[tuple[str, int], ...],
    until: tuple[tuple[str, ...], ...] = (),
) -> None:
    """Note the end of a run, which has *read* so many signals and waits *until* these steps."""
    if state.machine_version < DIAGNOSES_FROM:
        return
    names = [name for name, count in read[-NAMES_MAX:] if count]
    for step_names in until[:NAMES_MAX]:
        names += signals_among(step_names[:NAMES_MAX])
    for name in names:
        state.of(KnownSignals).add(task.spec.type, name, state.now.wall_ms)
    is_reported = task.spec.plain.replay >= FOURTH_REPLAY and len(read) <= NAMES_MAX
    steps.read = read if is_reported else None


def signals_among(step_names: Iterable[str]) -> list[str]:
    """The names of the signals that some of these steps stand for."""
    signals = [name for name in step_names if name.startswith(SIGNAL_PREFIX)]
    return [name[len(SIGNAL_PREFIX) :].partition("#")[0] for name in signals]


def unread(task: Task, steps: Steps, *, each_max: int) -> Iterator[Step]:
    """The oldest *each_max* signals of each name that are known to be unread.

    Nothing is known while the handler runs, nor after it has failed.
    """
    has_run = task.run is not None and task.run.deliveries > 0
    is_known = steps.read is not None and task.status in (BLOCKED, PENDING, COMPLETED)
    if steps.signal_counts and (is_known or not has_run):
        read = dict(steps.read or ())
        for name, count in islice(steps.signal_counts.items(), NAMES_MAX):
            first = read.get(name, 0) + 1
            numbers = range(first, min(count + 1, first + each_max))
            # Messages that were handed over to a next task are counted, but have no steps.
            yield from filter(None, [steps.by_name.get(signal_step(name, n)) for n in numbers])
