"""Counts and logs the finished tasks that are removed early because the memory is nearly full."""

from __future__ import annotations

import logging
from collections.abc import Iterable

from quorate.cluster.state_machine.events import Event

_log = logging.getLogger(__name__)

WARNING_PAUSE_MS = 60_000  # The shortest time between two warnings, in cluster time.


class Evictions:
    """The evictions that this node has applied since it started."""

    def __init__(self) -> None:
        self.count = 0
        self._warns_next_ms = 0

    def on_event(self, removals: Iterable[Event]) -> None:
        """Count the evictions among these `removed` events."""
        evicted = [event for event in removals if event.error == "evicted"]
        self.count += len(evicted)
        if not evicted or evicted[-1].time_ms < self._warns_next_ms:
            return
        self._warns_next_ms = evicted[-1].time_ms + WARNING_PAUSE_MS
        _log.warning(
            "the memory for tasks is nearly full, so finished tasks are removed before their "
            "retention is over (%d since this node started); raise --memory-bytes-max, or "
            "shorten the retention",
            self.count,
        )
