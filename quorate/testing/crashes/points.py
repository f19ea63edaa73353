"""The points of a crash test: their names, the choice among them, and the report.

It injects no fault: `trial.py` does. A *place* is where a fault can happen, such as `shop.py:18` or
`step:charge`. A *point* is the first, second or any other time that the handlers come to a place.
"""

from __future__ import annotations

import linecache
import re
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

POINTS_MAX = 100
_NAMES_SHOWN = 8
_LINES_SHOWN = 6
_KINDS = ("step", "task", "checkpoint", "cancel", "lost")  # Other places begin with a file.


class Line(NamedTuple):
    """A line of the handlers' source. *shown* is the short form of its *path*."""

    path: str
    shown: str
    number: int

    def __str__(self) -> str:
        return f"{self.shown}:{self.number}"

    def quoted(self, mark: str = " ") -> str:
        """The line with its number, as the report shows it."""
        return f" {mark} {self.number:>3}  {linecache.getline(self.path, self.number).rstrip()}"


class Point(NamedTuple):
    """The *number*-th time that the handlers come to *place*."""

    place: str
    number: int = 1

    def __str__(self) -> str:
        return self.place if self.number == 1 else f"{self.place}@{self.number}"

    @property
    def file(self) -> str | None:
        """The file, if the place is a line."""
        start = self.place.partition(":")[0]
        return None if start in _KINDS else start

    @classmethod
    def named(cls, name: str) -> Point:
        """The point whose text is *name*."""
        place, _, number = name.rpartition("@")
        return cls(place, int(number)) if place and number.isdecimal() else cls(name)


class Fault(NamedTuple):
    """What has happened at a point, with the line that has run last and the one that was next."""

    what: str
    after: Line | None
    before: Line | None = None

    def __str__(self) -> str:
        after, before = self.after, self.before
        if after is None or before is None:
            line = before or after
            return self.what if line is None else f"{self.what}\n\n{line}\n{line.quoted('>')}"
        if after.path != before.path:
            return f"{self.what}\n\n{after}\n{after.quoted()}\n{before}\n{before.quoted('>')}"
        is_near = 0 < before.number - after.number < _LINES_SHOWN
        numbers = range(after.number, before.number) if is_near else [after.number]
        lines = [after._replace(number=each).quoted() for each in numbers]
        return "\n".join([self.what, "", *lines, before.quoted(">")])


class Broken(NamedTuple):
    """A run of the test that has failed because of a fault."""

    point: Point
    fault: Fault
    error: str


@dataclass
class Report:
    """The results of all runs of one test."""

    points: Sequence[Point]
    left_out: Sequence[Point]
    broken: list[Broken] = field(default_factory=list)
    unreached: list[Point] = field(default_factory=list)

    @classmethod
    def planned(cls, visits: Mapping[str, int], points_max: int) -> Report:
        """Choose the first, the second and the last visit to each place, in the order of *visits*.

        The choice does not depend on that order, which varies if tasks run side by side.
        """
        found = [
            Point(place, number)
            for place, count in visits.items()
            for number in sorted({1, min(2, count), count})
        ]
        by_worth = sorted(found, key=_rank)
        chosen = set(by_worth[:points_max])
        return cls([each for each in found if each in chosen], by_worth[points_max:])

    def summary(self) -> str:
        """What was tried, and what was not."""
        files = ", ".join(sorted({each.file for each in self.points if each.file}))
        parts = [_crashes(self.tried) + (f" in {files}" if files else "")]
        if self.broken:
            parts.append(f"it fails at {len(self.broken)}")
        if self.unreached:
            parts.append(f"{len(self.unreached)} not reached again: {_listed(self.unreached)}")
        if self.left_out:
            limit = f"points_max={len(self.points)}"
            parts.append(f"{len(self.left_out)} left out by {limit}: {_listed(self.left_out)}")
        return "; ".join(parts)

    def failure(self, test: str) -> str:
        """The text for a *test* that a fault has broken."""
        first, *others = self.broken
        if (number := first.point.number) > 1:
            what = f"{first.fault.what} (visit {number} to that place)"
            first = first._replace(fault=first.fault._replace(what=what))
        verdict = "break it. The first:" if others else "breaks it:"
        parts = [
            f"{len(self.broken)} of {_crashes(self.tried)} {verdict}\n{first.fault}",
            first.error,
            *([f"It also fails at {_listed([each.point for each in others])}"] if others else []),
            "To debug only this crash: "
            + shlex.join(["pytest", test, f"--quorate-crash={first.point}"]),
        ]
        return "\n\n".join(parts)

    @property
    def tried(self) -> int:
        """How many faults have happened."""
        return len(self.points) - len(self.unreached)


def _rank(point: Point) -> tuple[bool, bool, str]:
    """Each place gets a point before any gets two. The ends of steps and tasks find most."""
    is_line = point.file is not None
    return point.number > 1, is_line, re.sub(r"\d+", lambda n: n[0].zfill(9), str(point))


def _crashes(count: int) -> str:
    return "1 crash" if count == 1 else f"{count} crashes"


def _listed(points: Sequence[Point]) -> str:
    more = len(points) - _NAMES_SHOWN
    return ", ".join(map(str, points[:_NAMES_SHOWN])) + (f" and {more} more" if more > 0 else "")
