"""Planted bugs in the handling of preferred leaders."""

from __future__ import annotations

from contextlib import ExitStack
from typing import Any

from quorate.chaos.simulation.bugs.patching import constant, planted, replace
from quorate.cluster.replication import priorities
from quorate.cluster.replication.priorities import Priorities

_PREFERRED = "preferred-leader"


@planted(
    "preference-ignored",
    removes="the leadership returns to a node with a higher priority",
    profile=_PREFERRED,
)
def _preference_ignored(stack: ExitStack) -> None:
    replace(stack, Priorities, "_is_preferred", constant(False))


@planted(
    "equals-take-turns",
    removes="a leader does not give way to a node with the same priority",
    profile=_PREFERRED,
)
def _equals_take_turns(stack: ExitStack) -> None:
    def is_preferred(self: Any, peer: str) -> bool:
        return bool(self._offers[peer].priority >= self._priority)

    replace(stack, Priorities, "_is_preferred", lambda _original: is_preferred)


@planted(
    "heirs-untried",
    removes="a preferred node leads only after it has been steady for a while",
    profile=_PREFERRED,
)
def _heirs_untried(stack: ExitStack) -> None:
    replace(stack, priorities, "STEADY_SECONDS", lambda _original: 0)


@planted(
    "setbacks-forgotten",
    removes="a preferred node that keeps failing has to wait longer each time",
    profile=_PREFERRED,
)
def _setbacks_forgotten(stack: ExitStack) -> None:
    replace(stack, priorities, "SETBACK_FACTOR", lambda _original: 1)
