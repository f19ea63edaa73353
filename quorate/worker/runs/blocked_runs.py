"""Tracks handlers that go on after a timeout or a lost lease, as Python cannot stop a thread.

Each such handler blocks a slot of its worker until it returns.
"""

from __future__ import annotations

import logging

log = logging.getLogger(__name__)


class BlockedRuns:
    """Tracks blocked slots across heartbeats, and decides when the worker should restart."""

    def __init__(self, restart_at: int | None) -> None:
        self._restart_at = restart_at  # Restart at this number of blocked slots; None: never.
        # The lease tokens of the runs that were blocked at the last heartbeat.
        self._seen: frozenset[int] = frozenset()
        # The lease tokens of the runs that were blocked at both of the last two heartbeats.
        self.lasting: frozenset[int] = frozenset()

    @property
    def is_restart_due(self) -> bool:
        """Whether so many slots are blocked that the worker should restart."""
        return self._restart_at is not None and len(self.lasting) >= self._restart_at

    def update(self, tokens: frozenset[int]) -> None:
        """Record which runs are blocked now. Call this once for each heartbeat."""
        lasting = tokens & self._seen
        if lasting - self.lasting:
            log.warning("slots blocked by handlers that do not stop: %d", len(lasting))
        self._seen, self.lasting = tokens, lasting
