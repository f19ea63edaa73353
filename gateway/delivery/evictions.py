"""Counts and logs the finished tasks that are removed early because a quota is nearly used up."""

from __future__ import annotations

import logging
from collections.abc import Iterable

from quorate.cluster.state_machine.events import Event
from quorate.cluster.state_machine.memory import disk_quota

_log = logging.getLogger(__name__)

WARNING_PAUSE_MS = 60_000  # The shortest time between two warnings of a limit, in cluster time.
# The limit that caused an eviction, by the `error` of its `removed` event.
_LIMITS: dict[str | None, str] = {"evicted": "memory", disk_quota.EVICTED: "disk"}


class Evictions:
    """The evictions that this node has applied since it started, by the limit that caused them."""

    def __init__(self) -> None:
        self.counts = dict.fromkeys(_LIMITS.values(), 0)
        self._warns_next_ms = dict.fromkeys(_LIMITS.values(), 0)

    def on_event(self, removals: Iterable[Event]) -> None:
        """Count the evictions among these `removed` events."""
        newest = {}
        for event in removals:
            if limit := _LIMITS.get(event.error):
                self.counts[limit] += 1
                newest[limit] = event
        for limit, event in newest.items():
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
