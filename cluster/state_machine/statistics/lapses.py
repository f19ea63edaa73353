"""Counts the *lapses* of the last hour: tasks that expired, and occurrences that got no task.

The counts are part of the state, because an expired task may be removed at once, and a node's own
counters would not outlast its restart.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

MINUTE_MS: Final = 60_000
MINUTES: Final = 60
GROUPS_MAX: Final = 200  # In one minute. Further lapses are counted only by their kind.

EXPIRED: Final = "expired_tasks"
SKIPPED: Final = "skipped_occurrences"
MISSED: Final = "missed_occurrences"


class Group(NamedTuple):
    """The fields by which lapses are counted. Beyond `GROUPS_MAX`, only the kind is set."""

    kind: str
    queue: str = ""
    type: str = ""
    schedule: str = ""


class Lapses:
    """The counts of each minute of wall time that had any, oldest first."""

    __slots__ = ("minutes",)

    def __init__(self) -> None:
        self.minutes: dict[int, dict[Group, int]] = {}

    def add(self, group: Group, count: int, now_ms: int) -> None:
        """Count lapses that happen now."""
        minute = now_ms // MINUTE_MS
        if minute not in self.minutes:
            self.minutes = {**dict(self.recent(now_ms)), minute: {}}
        counts = self.minutes[minute]
        if group not in counts and len(counts) >= GROUPS_MAX:
            group = Group(group.kind)
        counts[group] = counts.get(group, 0) + count

    def recent(self, now_ms: int) -> Iterator[tuple[int, dict[Group, int]]]:
        """The minutes that lie at least partly in the last hour, with their counts."""
        first = now_ms // MINUTE_MS - MINUTES
        return ((minute, counts) for minute, counts in self.minutes.items() if minute >= first)
