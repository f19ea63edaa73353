"""Planted bugs in the statistics."""

from __future__ import annotations

from contextlib import ExitStack

from quorate.chaos.simulation.bugs.patching import planted, skip_sections


@planted("statistics-lost-in-snapshots", removes="a snapshot holds the statistics")
def _statistics_lost_in_snapshots(stack: ExitStack) -> None:
    skip_sections(stack, "statistics")
