"""How many tasks waited in each queue during the last hour, in steps of two minutes.

Each step keeps only the queues with the most waiting tasks, which limits the size to some 10 KB.
"""

from __future__ import annotations

from collections.abc import Mapping
from heapq import nlargest
from typing import Any

from quorate.protocol import types
from quorate.protocol.wire import timestamps

STEP_MS = 120_000
STEPS_MAX = 30
QUEUES_MAX = 100


class QueueHistory:
    """For each step, the highest number of tasks that waited in each queue."""

    def __init__(self) -> None:
        self._steps: dict[int, dict[str, int]] = {}

    def add(self, time_ms: int, waiting: Mapping[str, int]) -> None:
        """Record how many tasks wait in each queue, and forget what is older than an hour."""
        number = time_ms // STEP_MS
        step = self._steps.get(number, {})
        highest = {name: max(count, step.get(name, 0)) for name, count in waiting.items() if count}
        self._steps[number] = _largest(step | highest)
        for old in [key for key in self._steps if key <= number - STEPS_MAX]:
            del self._steps[old]

    def adopt(self, other: Mapping[str, Any]) -> None:
        """Fill the gaps in this node's history from another node's history.

        Raises:
            KeyError, TypeError, ValueError: the argument is not in the format of `serialize`.
        """
        end = timestamps.parse(other["until"])
        if end is None:
            raise ValueError(f"{other['until']!r} is not a time")
        first = end // STEP_MS - STEPS_MAX
        steps: dict[int, dict[str, int]] = {}
        for name, counts in other["waiting"].items():
            for number, count in enumerate(counts[-STEPS_MAX:], start=first):
                if count is not None:
                    steps.setdefault(number, {})[str(name)] = int(count)
        self._steps = {number: _largest(step) for number, step in steps.items()} | self._steps

    def serialize(self, now_ms: int) -> types.QueueHistory:
        """The history as the API describes it. Steps without data are null."""
        last = now_ms // STEP_MS
        steps = [self._steps.get(number) for number in range(last - STEPS_MAX + 1, last + 1)]
        highest: dict[str, int] = {}
        for step in steps:
            for name, count in (step or {}).items():
                highest[name] = max(count, highest.get(name, 0))
        return {
            "until": timestamps.format_ms((last + 1) * STEP_MS),
            "step_seconds": STEP_MS // 1000,
            "waiting": {name: [_count(step, name) for step in steps] for name in _largest(highest)},
        }


def _count(step: Mapping[str, int] | None, name: str) -> int | None:
    if step is None:
        return None
    # A step stores at most `QUEUES_MAX` queues. If it has that many, a queue that is missing from
    # it may still have had waiting tasks, so that queue's count is unknown.
    return step.get(name, 0 if len(step) < QUEUES_MAX else None)


def _largest(waiting: dict[str, int]) -> dict[str, int]:
    if len(waiting) <= QUEUES_MAX:
        return waiting
    return {name: waiting[name] for name in nlargest(QUEUES_MAX, waiting, key=waiting.__getitem__)}
