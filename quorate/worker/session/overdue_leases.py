"""Decides when a worker stops the runs that the cluster calls overdue.

It never stops a run by its own clock alone, but it may put that off. The cluster counts from the
lease, so a late delivery or a frozen worker would otherwise use up the time of a healthy handler.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from quorate.worker.session.held_leases import HeldLease


class OverdueLeases:
    """Gives each run its whole timeout, plus the longest stall that it has gone through."""

    def __init__(self) -> None:
        self.tokens: set[int] = set()  # Those whose runs have not been asked to stop yet.
        self._stall_seconds: dict[int, float] = {}

    def note_stall(self, running: Iterable[int], seconds: float) -> None:
        """The worker has not run for *seconds*. Repeated stalls must not add up to no limit."""
        before = self._stall_seconds
        self._stall_seconds = {token: max(seconds, before.get(token, 0)) for token in running}

    def take_due(self, running: Mapping[int, HeldLease], now: float) -> list[int]:
        """The tokens of the runs that must stop now."""
        self.tokens &= running.keys()
        due = [token for token in sorted(self.tokens) if self._due_at(running[token]) <= now]
        self.tokens.difference_update(due)
        return due

    def _due_at(self, held: HeldLease) -> float:
        timeout: float = held.lease["timeout"]
        return held.since + timeout + self._stall_seconds.get(held.token, 0)
