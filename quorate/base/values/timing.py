"""When a schedule is due, as plain data. `schedule_times.py` computes the times."""

from __future__ import annotations

from typing import NamedTuple


class Timing(NamedTuple):
    """When a schedule is due: `cron` or `every_ms`. The leader interprets it."""

    cron: tuple[str, ...] = ()
    # Intervals count from `starts_at_ms`, or from the Unix epoch if that is not set.
    every_ms: int | None = None
    timezone: str = "UTC"
    starts_at_ms: int | None = None
    ends_at_ms: int | None = None
    # Whether the interval counts days in `timezone`. Before rules 11, intervals ignored the zone.
    counts_local_days: bool = False
