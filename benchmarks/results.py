"""Types for the replica benchmark: workload sizes, results and targets."""

from __future__ import annotations

import sys
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, field
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple


@dataclass(frozen=True, slots=True, kw_only=True)
class Effort:
    """Workload sizes and repeat counts. The benchmark's targets apply to the default values."""

    repeats: int = 5
    appends: int = 500
    singles: int = 1_000
    outstanding: int = 30_000
    batches: int = 40
    million_batches: int = 1_000  # Each batch has a thousand tasks.
    kills: int = 30
    rounds: int = 5  # Repetitions of the frozen-leader and isolated-leader measurements.
    away_seconds: float = 20.0
    idle_seconds: float = 10.0
    minutes: float = 10.0
    profile: Path | None = None  # Directory for profiles; profiling makes the results invalid.


QUICK = Effort(
    repeats=1,
    appends=50,
    singles=20,
    outstanding=500,
    batches=2,
    million_batches=2,
    kills=1,
    rounds=1,
    away_seconds=1.0,
    idle_seconds=0.5,
    minutes=0.02,
)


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


class Measurement(NamedTuple):
    """One measurement: `run` measures a state machine and returns a result for each of `keys`."""

    keys: tuple[str, ...]
    run: Callable[[str, Effort], Awaitable[Results]]


def say(text: str) -> None:
    """Print progress to stderr."""
    print(text, file=sys.stderr, flush=True)


def median_of(loads: list[dict[str, Any]], name: str, bar: float | None = None) -> Result:
    middle = sorted(loads, key=lambda load: load[name])[len(loads) // 2]
    details = {
        "repeats": rounded(load[name] for load in loads),
        "p50_ms": round(middle["p50_ms"], 3),
        "p99_ms": round(middle["p99_ms"], 3),
        "cpu_seconds_per_1000": middle["cpu_seconds_per_1000"],
        "errors": middle["errors"],
    }
    return Result(value=median(load[name] for load in loads), bar=bar, details=details)


def worst_of(took: list[float], bar: float) -> Result:
    details = {"median": round(median(took), 4), "rounds": rounded(took)}
    return Result(value=max(took), bar=bar, details=details)


def rounded(values: Iterable[float]) -> list[float]:
    return [round(value, 4) for value in values]
