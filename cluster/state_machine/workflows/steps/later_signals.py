"""The signals that arrived after a step. A retry from that step reuses or discards them.

The cluster does not know which signals a handler has read, so only the order of arrival counts.

A signal that a retry keeps comes before the steps that then run again, but it still answers their
first run. So its `Step.order` remembers its *place*: how many other steps came before it.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from quorate.base.values.rule_versions import DISCARDED_SIGNALS_FROM, STORED_SIGNALS_FROM
from quorate.base.values.step_values import (
    REJECTION_PREFIX,
    SIGNAL_PREFIX,
    StepKind,
    signal_of,
)
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.steps import Step, Steps
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import transitions
from quorate.cluster.state_machine.workflows.steps import step_output, steps

DISCARDED: Final = ""  # In `Steps.signal_ids`, this stands for the step of a discarded signal.


def since(task_steps: Steps, start: Step) -> list[Step]:
    """The signals from *start* on. If a signal is included, so are all newer ones of its name."""
    if start.kind is StepKind.SIGNAL:
        return [signal for signal, _ in _places(task_steps) if signal.added >= start.added]
    others = [step for step in task_steps.by_name.values() if step.kind is not StepKind.SIGNAL]
    start_place = others.index(start)
    return [signal for signal, place in _places(task_steps) if place > start_place]


def remember_places(state: State, task_steps: Steps) -> None:
    """Store the place of each signal. Call this before a retry discards steps."""
    if state.machine_version >= DISCARDED_SIGNALS_FROM:
        for signal, place in _places(task_steps):
            signal.order = place


def discard(state: State, task: Task, task_steps: Steps, signals: list[Step]) -> None:
    """Remove the *signals* that `since` has returned. New signals then reuse their numbers.

    Their ids stay known, so that a repeated delivery does not bring an old signal back.
    """
    rejections = [REJECTION_PREFIX + signal.name.removeprefix(SIGNAL_PREFIX) for signal in signals]
    saved = [task_steps.by_name[name] for name in rejections if name in task_steps.by_name]
    steps.discard(state, task, signals + saved)
    step_output.retried(transitions.run_of(state, task), signals)
    rename(state, task_steps, {signal.name: DISCARDED for signal in signals})
    counts, discarded = task_steps.signal_counts or {}, task_steps.discarded or {}
    for signal in signals:
        counts[_name_of(signal)] -= 1
    for name in rejections:  # A worker would take these for rejections of the new signals.
        if discarded.pop(name, None):
            steps.grow(state, task, task_steps, -sizes.name_bytes(name))


def rename(state: State, task_steps: Steps, names: dict[str, str]) -> None:
    """Let the ids of signals follow their new *names*. Only the newest id of a name is current."""
    ids = (task_steps.signal_ids or {}) if state.machine_version >= STORED_SIGNALS_FROM else {}
    for signal_id, name in reversed(list(ids.items())):
        ids[signal_id] = names.pop(name, name)


def _places(task_steps: Steps) -> Iterator[tuple[Step, int]]:
    """Yield each signal with its place, which is never before that of an older one of its name."""
    count = 0
    by_name: dict[str, int] = {}
    for step in task_steps.by_name.values():
        if step.kind is StepKind.SIGNAL:
            name = _name_of(step)
            by_name[name] = max(count, step.order, by_name.get(name, 0))
            yield step, by_name[name]
        else:
            count += 1


def _name_of(signal: Step) -> str:
    return signal_of(signal.name)[0]
