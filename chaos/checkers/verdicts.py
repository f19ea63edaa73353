"""A verdict: a checker's result for a run.

A verdict is `held`, `broken` or `inconclusive`. A `broken` verdict includes the smallest
counterexample that was found. `inconclusive` never counts as a pass. `quorate chaos` uses the
numbers of `Status` as its exit statuses.
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import IntEnum
from typing import Any, NamedTuple

WITNESSES_MAX = 10


class Status(IntEnum):
    """The three possible results."""

    HELD = 0
    BROKEN = 1
    INCONCLUSIVE = 2

    @property
    def word(self) -> str:
        """The status as shown to people."""
        return self.name.lower()


class Verdict(NamedTuple):
    """One checker's result for one run."""

    status: Status
    checked: int  # How many items were checked. A `held` verdict needs at least one.
    why: str = ""
    witness: tuple[Any, ...] = ()  # The fewest requests or events that justify the verdict.

    def as_json(self) -> dict[str, Any]:
        """The verdict as `--json` prints it, without the witness."""
        return {"status": self.status.word, "checked": self.checked, "why": self.why}


def held(checked: int, why: str = "") -> Verdict:
    """Return the verdict that the checker found no violation."""
    return Verdict(Status.HELD, checked, why)


def broken(checked: int, why: str, *witness: Any) -> Verdict:
    """Return the verdict that the checker found a violation. *witness* is the counterexample."""
    return Verdict(Status.BROKEN, checked, why, witness[:WITNESSES_MAX])


def inconclusive(checked: int, why: str, *witness: Any) -> Verdict:
    """Return the verdict that the run does not show whether the checked guarantee holds."""
    return Verdict(Status.INCONCLUSIVE, checked, why, witness[:WITNESSES_MAX])


def worst(verdicts: Iterable[Verdict]) -> Status:
    """Return the worst status of these verdicts. `broken` is worse than `inconclusive`."""
    statuses = {verdict.status for verdict in verdicts}
    for status in (Status.BROKEN, Status.INCONCLUSIVE):
        if status in statuses:
            return status
    return Status.HELD if statuses else Status.INCONCLUSIVE
