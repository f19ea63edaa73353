"""Planted bugs in the counts of symptoms."""

from __future__ import annotations

from contextlib import ExitStack

from quorate.chaos.simulation.bugs.patching import constant, planted, replace
from quorate.cluster.state_machine.archiving import sealing
from quorate.cluster.state_machine.statistics import counting
from tests.workloads.skipped_sections import skip_sections


@planted("lapses-not-counted", removes="an occurrence without a task counts", profile="scheduled")
def _lapses_not_counted(stack: ExitStack) -> None:
    replace(stack, counting, "lapsed", constant(None))


@planted("lapses-lost-in-snapshots", removes="a snapshot holds the lapses", profile="scheduled")
def _lapses_lost_in_snapshots(stack: ExitStack) -> None:
    skip_sections(stack, "lapses")


@planted(
    "released-children-still-count",
    removes="a failed child is archived in the section of its present retention",
    profile="symptoms",
)
def _released_children_still_count(stack: ExitStack) -> None:
    replace(stack, sealing, "_is_misplaced", constant(value=False))
