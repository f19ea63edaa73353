"""Faults as data: what happens, and when. A list of faults can be printed, shrunk and replayed.

The step that undoes a fault is a separate item in the list. A fault's target is either a node name
or `leader`, which means the node that is the leader when the fault starts.
"""

from __future__ import annotations

from typing import NamedTuple

LEADER = "leader"

Argument = str | float


class Fault(NamedTuple):
    """One fault, at a given time."""

    at: float  # Seconds.
    kind: str  # A name in `injector.KINDS`.
    args: tuple[Argument, ...] = ()

    def __str__(self) -> str:
        return " ".join([f"{self.at:.3f} s", self.kind, *map(_format_argument, self.args)])


def _format_argument(argument: Argument) -> str:
    return argument if isinstance(argument, str) else f"{argument:g}"
