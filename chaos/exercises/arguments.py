"""The arguments of a student's function. The files in `starters/` explain each field.

These are copies. A function may assign to them, as the paper's rules do, but that changes no node.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import groupby


@dataclass(slots=True)
class Voter:
    """A node that is asked for its vote."""

    voted_for: str | None
    last_index: int
    last_term: int


@dataclass(slots=True)
class Candidate:
    """A node that asks for a vote."""

    name: str
    last_index: int
    last_term: int


@dataclass(slots=True)
class Follower:
    """A node that is asked to append entries."""

    term: int
    last_index: int
    term_at: Callable[[int], int | None] = field(repr=False)


@dataclass(slots=True)
class Request:
    """A request to append entries. One without any serves as a heartbeat."""

    term: int
    previous_index: int
    previous_term: int


@dataclass(slots=True)
class Leader:
    """A leader, and what it knows about the logs of all members."""

    term: int
    stored: dict[str, int]


@dataclass(slots=True)
class Entry:
    """An entry of the leader's log that is not committed yet."""

    index: int
    term: int


class Terms(list[int]):
    """The terms of some entries. A long list is printed briefly, as in `[0, 0] + [1] * 40`."""

    def __repr__(self) -> str:
        runs = [list(run) for _, run in groupby(self)]
        parts = (f"{run[:1]} * {len(run)}" if len(run) > 2 else str(run) for run in runs)
        return " + ".join(parts) or "[]"


@dataclass(slots=True)
class FollowerLog:
    """The part of a follower's state that a request may change."""

    log: list[int]
    commit_index: int


@dataclass(slots=True)
class AppendEntries:
    """A request of the current leader, with its entries."""

    previous_index: int
    previous_term: int
    entries: list[int]
    commit_index: int
