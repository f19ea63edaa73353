"""Where each value in the output of a task with steps comes from.

Such a task keeps its output across runs. `workflows/steps/step_output.py` uses these records to
replace only the values of steps that run again. A *source* is the code that has emitted a value.
Each replacement begins a new *epoch*, and a *cut* says how many values it has left unchanged.
"""

from __future__ import annotations

from array import array
from typing import Any, Final, NamedTuple

SOURCES_MAX: Final = 2_000  # The values of older sources name no step, and are never replaced.
CUTS_MAX: Final = 8  # A reader that has missed more replacements starts from the beginning.
_SOURCE_BYTES: Final = 300
_NUMBER_BYTES: Final = 8


class Source(NamedTuple):
    """What has emitted a value: a step in one run, the handler between two steps, or a child."""

    step: str | None  # None for the handler itself.
    run: int  # The task's `deliveries`.
    # For the handler itself: how many steps had ended. For a child: the number of its source.
    position: int
    child: int | None = None  # The `Task.number` of a child that has forwarded the value.

    @property
    def plain(self) -> tuple[Any, ...]:
        """The fields, for a snapshot. Older releases do not know `child`."""
        return self[:3] if self.child is None else self


_FORGOTTEN: Final = Source(None, 0, 0)


class Sources:
    """The sources of a stream's values. Each source has a number, counted from 0."""

    def __init__(self, epoch: int) -> None:
        self.epoch = epoch  # The lease that began the stream, or replaced values last.
        # For recent epochs before that: each epoch, and how many values its end has left unchanged.
        self.cuts: tuple[tuple[int, int], ...] = ()
        self.emitted = 0  # How many values the handler itself has emitted since its last restart.
        self.settled = 0  # The sources before this number are from before that restart.
        # Set by a retry: what the handler itself has emitted from this position on is outdated.
        self.outdated_from: int | None = None
        self.count = 0  # How many sources there have been, so also the next number.
        self.by_number: dict[int, Source] = {}  # The newest `SOURCES_MAX` at most, oldest first.
        self.firsts: dict[int, int] = {}  # The number of each source's first value.
        self.of_values = array("Q")  # The source of each value that is kept.
        self._numbers: dict[Source, int] = {}
        self._size = 0

    @property
    def size(self) -> int:
        """The bytes that these records take."""
        return 2 * _SOURCE_BYTES + self._size + _NUMBER_BYTES * len(self.of_values)

    def extend(self, source: Source, first: int, count: int) -> None:
        """Record the source of *count* new values, the first of which has the number *first*."""
        number = self._numbers.get(source)
        if number is None:
            number = self.count
            self.count += 1
            self._add(number, source, first)
        self.of_values.extend(array("Q", [number]) * count)
        if source.step is None:
            self.emitted += count

    def number_of(self, source: Source) -> int:
        """The number of *source*; -1 if it is unknown or forgotten."""
        return self._numbers.get(source, -1)

    def read(self, at: int, count: int) -> tuple[Source, ...]:
        """The sources of *count* kept values, from the index *at* on."""
        numbers = self.of_values[at : at + count]
        return tuple([self.by_number.get(number, _FORGOTTEN) for number in numbers])

    def unchanged_since(self, epoch: int) -> int:
        """How many values are the same as in an earlier *epoch*."""
        if epoch not in dict(self.cuts):
            return 0
        return min([count for cut_epoch, count in self.cuts if cut_epoch >= epoch])

    def forget(self, number: int) -> None:
        """Remove a source."""
        source = self.by_number.pop(number)
        del self.firsts[number], self._numbers[source]
        self._size -= _bytes_of(source)

    def _add(self, number: int, source: Source, first: int) -> None:
        self.by_number[number] = source
        self.firsts[number] = first
        self._numbers[source] = number
        self._size += _bytes_of(source)
        if len(self.by_number) > SOURCES_MAX:
            self.forget(next(iter(self.by_number)))

    @property
    def plain(self) -> tuple[Any, ...]:
        """The fields, for a snapshot."""
        rows = [(at, self.firsts[at], *source.plain) for at, source in self.by_number.items()]
        numbers = self.emitted, self.settled, self.outdated_from, self.count
        return self.epoch, self.cuts, numbers, tuple(rows), tuple(self.of_values)

    @classmethod
    def of_plain(cls, values: tuple[Any, ...]) -> Sources:
        """The inverse of `plain`."""
        epoch, cuts, numbers, rows, of_values = values
        sources = cls(epoch)
        sources.cuts = cuts
        sources.emitted, sources.settled, sources.outdated_from, sources.count = numbers
        for number, first, *source in rows:
            sources._add(number, Source(*source), first)
        sources.of_values.extend(of_values)
        return sources


def _bytes_of(source: Source) -> int:
    return _SOURCE_BYTES + len((source.step or "").encode())
