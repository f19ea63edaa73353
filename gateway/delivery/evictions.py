"""Counts, logs and explains the finished tasks that a nearly full cluster removes early."""

from __future__ import annotations

import logging
from collections.abc import Iterable

from quorate.base.values.events import Event
from quorate.cluster.state_machine.memory import disk_quota
from quorate.gateway.schema.problems import Problem

_log = logging.getLogger(__name__)

WARNING_PAUSE_MS = 60_000  # The shortest time between two warnings of a limit, in cluster time.
_EXPLAINED_SECONDS = 86_400  # For how long an eviction may be why a task is unknown.
# The limit that caused an eviction, by the `error` of its `removed` event.
_LIMITS: dict[str | None, str] = {"evicted": "memory", disk_quota.EVICTED: "disk"}


class Evictions:
    """The evictions that this node has applied since it started, by the limit that caused them."""

    def __init__(self) -> None:
        self.counts = dict.fromkeys(_LIMITS.values(), 0)
        self._warns_next_ms = dict.fromkeys(_LIMITS.values(), 0)
        self._last_ms: dict[str, int] = {}  # In cluster time.

    def ages_seconds(self, now_ms: int) -> dict[str, float]:
        """How long ago each limit last caused an eviction."""
        return {limit: max(0, now_ms - ms) / 1000 for limit, ms in self._last_ms.items()}

    def explain(self, problem: Problem, now_ms: int) -> None:
        """If *problem* is about an unknown task, name recent evictions as the likely cause."""
        ages = self.ages_seconds(now_ms) if problem.code == "task_unknown" else {}
        limit = min(ages, key=ages.__getitem__, default=None)
        if limit is not None and ages[limit] < _EXPLAINED_SECONDS:
            problem.detail = (
                f"{problem.detail.partition(': ')[0]}: it may have been removed early. The {limit} "
                "for tasks is nearly full, so the cluster has lately removed finished tasks before "
                f"their retention was over: raise --{limit}-bytes-max, or shorten the retention"
            )

    def on_event(self, removals: Iterable[Event]) -> None:
        """Count the evictions among these `removed` events."""
        newest = {}
        for event in removals:
            if limit := _LIMITS.get(event.detail):
                self.counts[limit] += 1
                newest[limit] = event
        for limit, event in newest.items():
            self._last_ms[limit] = event.time_ms
            if event.time_ms >= self._warns_next_ms[limit]:
                self._warn(limit, event)

    def _warn(self, limit: str, event: Event) -> None:
        self._warns_next_ms[limit] = event.time_ms + WARNING_PAUSE_MS
        _log.warning(
            "the %s for tasks is nearly full, so finished tasks are removed before their "
            "retention is over (%d since this node started, the last from the queue %s); raise "
            "--%s-bytes-max, or shorten the retention",
            limit,
            self.counts[limit],
            event.queue,
            limit,
        )
