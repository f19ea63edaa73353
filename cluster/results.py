"""Types of the replica's interface: consistency levels and results. No logic."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum
from typing import Generic, TypeVar

OUT_OF_SERVICE = "this node is out of service, and `quorate cluster` says why: use another node"

R = TypeVar("R")
A = TypeVar("A")


class Consistency(StrEnum):
    """Whether a read must see all earlier writes, or may see an older state."""

    LINEARIZABLE = "linearizable"
    STALE = "stale"


@dataclass(slots=True)  # A frozen class would take three times as long to create.
class Committed(Generic[R]):
    """The reply to a command, and the log index and term of the entry that contained it."""

    reply: R
    index: int
    term: int


@dataclass(slots=True)
class QueryResult(Generic[A]):
    """A query's value, the log index of the state that was read, and the node's current term."""

    value: A
    index: int
    term: int
    # How long ago the node last heard from the leader: 0 on the leader itself, infinity if never.
    staleness_seconds: float
