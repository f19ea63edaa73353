"""Planted bugs in the statistics."""

from __future__ import annotations

from contextlib import ExitStack

from quorate.chaos.simulation.bugs.patching import constant, planted, replace
from quorate.cluster.state_machine.statistics import counting
from tests.workloads.skipped_sections import skip_sections


@planted("statistics-lost-in-snapshots", removes="a snapshot holds the statistics")
def _statistics_lost_in_snapshots(stack: ExitStack) -> None:
    skip_sections(stack, "statistics")


@planted("refusals-not-counted", removes="a refused start is counted")
def _refusals_not_counted(stack: ExitStack) -> None:
    replace(stack, counting, "start_refused", constant(None))


@planted("refusals-lost-in-snapshots", removes="a snapshot holds the counts of refused starts")
def _refusals_lost_in_snapshots(stack: ExitStack) -> None:
    skip_sections(stack, "refused_starts")
