"""The request history of simulated clients: one row per attempt, timed by the virtual clock.

An attempt has the outcome `fail` only if it certainly had no effect. After a timeout or a broken
connection, the outcome is `info`, which means unknown.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any

from quorate.chaos.checkers.evidence import FunctionCall, StepResult


class Outcome(StrEnum):
    """What a client knows about the result of an attempt."""

    OPEN = "open"  # No reply yet.
    OK = "ok"
    FAIL = "fail"
    INFO = "info"


class RequestKind(StrEnum):
    """The kind of request."""

    WRITE = "write"
    READ = "read"  # Linearizable.
    STALE = "stale"  # Read from the local state of the node, which must have applied `min_index`.


@dataclass(slots=True)
class Attempt:
    """One request to one node."""

    process: str
    kind: RequestKind
    node: str
    request: Any  # The command or the query.
    # Identifies a write in the log, if its command has a field for the tag. Empty for a read.
    tag: str
    invoked: float
    min_index: int = 0
    returned: float = float("inf")
    outcome: Outcome = Outcome.OPEN
    value: Any = None
    index: int = 0
    term: int = 0
    lacks_bodies: bool = False  # Whether the node said that it could not read a body.
    may_skip_tasks: bool = False  # Whether a part of the archive may have counted as lost.


@dataclass(slots=True)
class History:
    """All attempts, in the order in which they started, and what handlers did with steps."""

    attempts: list[Attempt] = field(default_factory=list)
    calls: list[FunctionCall] = field(default_factory=list)
    results: list[StepResult] = field(default_factory=list)

    def count(self, outcome: Outcome, *kinds: RequestKind) -> int:
        """Count the attempts with *outcome*. If *kinds* are given, count only such requests."""
        return sum(
            row.outcome is outcome and (not kinds or row.kind in kinds) for row in self.attempts
        )
