"""Planted bugs in the counts of symptoms."""

from __future__ import annotations

from contextlib import ExitStack

from quorate.chaos.simulation.bugs.patching import constant, planted, replace
from quorate.cluster.state_machine.archiving import sealing


@planted(
    "released-children-still-count",
    removes="a failed child is archived in the section of its present retention",
    profile="symptoms",
)
def _released_children_still_count(stack: ExitStack) -> None:
    replace(stack, sealing, "_is_misplaced", constant(value=False))
