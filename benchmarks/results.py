"""A benchmark's results, and their targets."""

from __future__ import annotations

import sys
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any


@dataclass(slots=True, kw_only=True)
class Result:
    """One result of a benchmark: its value, its target (`bar`), and the underlying measurements."""

    value: float
    bar: float | None = None
    is_floor: bool = False  # True if the target is a minimum, False if it is a maximum.
    details: dict[str, Any] = field(default_factory=dict)

    def report(self) -> dict[str, Any]:
        """Return the result as a dict for JSON. Omit `bar` and `met` if there is no target."""
        shown: dict[str, Any] = {"value": round(self.value, 4)}
        if self.bar is not None:
            is_met = self.value >= self.bar if self.is_floor else self.value <= self.bar
            shown |= {"bar": round(self.bar, 4), "met": is_met}
        return shown | self.details


Results = dict[str, Result]


def say(text: str) -> None:
    """Print progress to stderr."""
    print(text, file=sys.stderr, flush=True)


def rounded(values: Iterable[float]) -> list[float]:
    return [round(value, 4) for value in values]
