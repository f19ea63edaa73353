"""The points of a crash test: their names, the choice among them, and the report.

It injects no fault: `trial.py` does. A *place* is where a fault can happen, such as `shop.py:18` or
`step:charge`. A *point* is the first, second or any other time that the handlers come to a place.
"""

from __future__ import annotations

import linecache
import shlex
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum
from itertools import groupby
from typing import NamedTuple

from quorate.runtime.wording import format_count

POINTS_MAX = 100
_NAMES_MAX = 8  # How many points a report lists by name.
_LINES_MAX = 6  # How many source lines it quotes for a fault.
_END_RANK, _COMMIT_RANK, _LINE_RANK = range(3)  # The kinds of places, most important first.
_KINDS = ("step", "task", "checkpoint", "cancel", "lost")  # Other places begin with a file.


class Untried(Enum):
    """Why a line may behave differently in a real kill, in the words of the summary."""

    CLEANUP = "cleanup ran after a crash, but a kill would skip it"
    EXIT = "a `with` block was left after a crash, but a kill would not free what it holds"
    LAMBDA = "not tried: a crash between the calls of a lambda, as it is in a `def`"
    WRITE = "not tried: a kill before a file is written and closed, which leaves it incomplete"


class Moment(Enum):
    """A moment within a line of code: the suffix of its place's name, and its words in a report."""

    STATEMENT = "", "before"
    END = ":end", "at the end of the block that begins at"
    COMMIT = ":commit", "just before a commit in"
    COMMITTED = ":committed", "just after a commit in"
    CALLBACKS = ":committed", "just after a commit, and before its callbacks, in"
    ROUND = ":round", "before a round of the comprehension at"
    STORED = ":stored", "just after Django has stored a file, in"
    LAMBDA = "", "before a lambda with several calls is made at"
    EXIT = "", "before a library's exit of the `with` block at"
    FINALLY = "", "before the `finally` block at"
    CLEANUP = "", "in the `finally` block, before"

    def __init__(self, suffix: str, words: str) -> None:
        self.suffix, self.words = suffix, words


class Call(NamedTuple):
    """A call that has just returned: the *number*-th with a point in its line."""

    number: int
    name: str

    @property
    def suffix(self) -> str:
        """The end of its place's name."""
        return f":call{self.number}"

    @property
    def words(self) -> str:
        """Its words in a report."""
        return f"just after the call of `{self.name}` in"


class Line(NamedTuple):
    """A line of the handlers' source. Points and reports name its file by *short_path*."""

    path: str
    short_path: str
    number: int

    def __str__(self) -> str:
        return f"{self.short_path}:{self.number}"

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
    def line(self) -> tuple[str, int] | None:
        """The file and the number, if the place is a line."""
        start, number, *_ = self.place.split(":")
        return None if start in _KINDS else (start, int(number))

    @classmethod
    def named(cls, name: str) -> Point:
        """The point whose text is *name*."""
        place, _, number = name.rpartition("@")
        return cls(place, int(number)) if place and number.isdecimal() else cls(name)


class Fault(NamedTuple):
    """An injected fault: its description, the line that ran last, and the line that was next."""

    what: str
    after: Line | None
    before: Line | None = None

    def __str__(self) -> str:
        after, before = self.after, self.before
        if after is None or before is None or after == before:
            line = before or after
            return self.what if line is None else f"{self.what}\n\n{line}\n{line.quoted('>')}"
        if after.path != before.path:
            return f"{self.what}\n\n{after}\n{after.quoted()}\n{before}\n{before.quoted('>')}"
        is_near = 0 < before.number - after.number < _LINES_MAX
        numbers = range(after.number, before.number) if is_near else [after.number]
        lines = [after._replace(number=number).quoted() for number in numbers]
        if before.number < after.number:
            lines.append("        and from there back to")
        return "\n".join([self.what, "", *lines, before.quoted(">")])


def skipped_cleanup(lines: Iterable[Line]) -> str:
    """The note on a failure after a crash that has skipped the cleanup in *lines*."""
    return (
        f"As in a kill, this cleanup did not run: {_places([Point(str(line)) for line in lines])}."
        " If it only resets variables, which a kill would clear, set skip_cleanup=False."
    )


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
    repeated: Sequence[Point]  # The last visits to the places that have more than three.
    broken: list[Broken] = field(default_factory=list)
    unreached: list[Point] = field(default_factory=list)
    untried: set[tuple[Untried, Line]] = field(default_factory=set)
    variables: set[str] = field(default_factory=set)  # The global ones that a run has changed.
    dead_letter: Exception | None = None  # A task's unreported error in the run without a fault.

    @classmethod
    def planned(cls, visits: Mapping[str, int], points_max: int) -> Report:
        """Choose the first, the second and the last visit to each place, in the order of *visits*.

        The choice does not depend on that order, which varies if tasks run side by side.
        """
        candidates = [
            Point(place, number)
            for place, count in visits.items()
            for number in sorted({1, min(2, count), count})
        ]
        ranked = _by_priority(candidates)
        chosen = set(ranked[:points_max])
        # With more than three visits, some between the second and the last are not tried.
        repeated = [point for point in candidates if point.number > 3]
        points = [point for point in candidates if point in chosen]
        return cls(points=points, left_out=ranked[points_max:], repeated=repeated)

    def summary(self) -> str:
        """What was tried, with a further line for each kind of thing that was not."""
        files = ", ".join(sorted({point.line[0] for point in self.points if point.line}))
        tried = format_count(self.tried, "crash", "crashes")
        parts = [f"{tried} in {files or 'no line of your code'}"]
        if self.broken:
            parts[0] += f"; it fails at {len(self.broken)}"
        if self.unreached:
            parts.append(f"{len(self.unreached)} not reached again: {_named(self.unreached)}")
        if self.left_out:
            limit = f"points_max={len(self.points)}"
            parts.append(f"{len(self.left_out)} left out by {limit}: {_named(self.left_out)}")
        if loops := [point for point in self.repeated if point in self.points]:
            parts.append(f"not tried between the second and the last visit: {_places(loops)}")
        for kind in Untried:
            lines = [Point(str(line)) for why, line in self.untried if why is kind]
            if lines:
                parts.append(f"{kind.value}: {_places(lines)}")
        if self.variables:
            names = ", ".join(sorted(self.variables))
            parts.append(f"not tried: a kill loses what a run has put in these variables: {names}")
        if self.dead_letter is not None:
            parts.append(f"even without a crash, a task fails: {self.dead_letter!r}")
        return "\n  ".join(parts)

    def failure(self, test: str) -> str:
        """The text for a *test* that a fault has broken."""
        first, *others = self.broken
        if (number := first.point.number) > 1:
            what = f"{first.fault.what} (visit {number} to that place)"
            first = first._replace(fault=first.fault._replace(what=what))
        verdict = "break it. The first:" if others else "breaks it:"
        tried = format_count(self.tried, "crash", "crashes")
        parts = [f"{len(self.broken)} of {tried} {verdict}\n{first.fault}", first.error]
        if others:
            parts.append(f"It also fails at {_listed([other.point for other in others])}")
        command = shlex.join(["pytest", test, f"--quorate-crash={first.point}"])
        return "\n\n".join([*parts, "To debug only this crash: " + command])

    @property
    def tried(self) -> int:
        """How many faults were injected."""
        return len(self.points) - len(self.unreached)


def _by_priority(points: Iterable[Point]) -> list[Point]:
    """Sort *points* so that those most likely to find a bug come first.

    First visits come before later ones. Among each, the ends of steps and tasks come first, then
    commits, then other lines. The files take turns.
    """
    groups: dict[tuple[bool, int, str], list[Point]] = defaultdict(list)
    for point in sorted(points, key=lambda point: (point.line or ("", 0), point)):
        kind, file = _END_RANK, ""
        if point.line is not None:
            kind = _COMMIT_RANK if point.place.endswith(":committed") else _LINE_RANK
            file = point.line[0]
        groups[point.number > 1, kind, file].append(point)
    ranks: dict[Point, tuple[bool, int, int, str]] = {}
    for (is_later, kind, file), group in groups.items():
        # In the order of the reversed bits, each next point halves one of the gaps in the file.
        spread = sorted(range(len(group)), key=lambda index: f"{index:032b}"[::-1])
        ranks |= {group[index]: (is_later, kind, turn, file) for turn, index in enumerate(spread)}
    return sorted(ranks, key=ranks.__getitem__)


def _named(points: Sequence[Point]) -> str:
    """Name a few *points* exactly, and many by their lines."""
    if len(points) <= _NAMES_MAX:
        return _listed(points)
    first = _places([point for point in points if point.number == 1])
    later = _places([point for point in points if point.number > 1])
    return "; ".join(filter(None, [first, later and f"later visits to {later}"]))


def _places(points: Sequence[Point]) -> str:
    """List the places of *points*, such as `step:charge, shop.py:3,4,9`."""
    names = sorted({point.place for point in points if point.line is None})
    lines = sorted({point.line for point in points if point.line is not None})
    for file, group in groupby(lines, lambda line: line[0]):
        names.append(f"{file}:{','.join(str(number) for _, number in group)}")
    return ", ".join(names)


def _listed(points: Sequence[Point]) -> str:
    more = len(points) - _NAMES_MAX
    return ", ".join(map(str, points[:_NAMES_MAX])) + (f" and {more} more" if more > 0 else "")
