"""How long tasks of each type waited and ran, and how many attempts failed: for `/metrics`.

The counts are part of the state, so they are the same on every node and continue after a restart.
Up to `TYPES_MAX` task types are counted separately, and all further types are counted together. If
that limit is reached, a type that has not run for a day is removed.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final, NamedTuple

TYPES_MAX: Final = 100
QUIET_MS: Final = 86_400_000
# The name under which all further types are counted. No real type has this name.
OTHER: Final = "_other"
BOUNDS_MS: Final[tuple[int, ...]] = (
    5, 10, 25, 50, 100, 250, 500,
    1_000, 2_500, 5_000, 10_000, 30_000, 60_000, 300_000, 1_800_000,
)  # fmt: skip

# The sum in milliseconds, and the number of durations in each bucket. A bucket counts the durations
# that are greater than the previous bound in `BOUNDS_MS` and at most its own bound.
Plain = tuple[int, tuple[int, ...]]


class DurationsRow(NamedTuple):
    """The durations of one type, as queries and snapshots contain them."""

    type: str
    failed_ever: int
    waited: Plain
    ran: Plain


class Durations:
    """A histogram of durations in milliseconds."""

    __slots__ = ("counts", "sum_ms")

    def __init__(self, sum_ms: int = 0, counts: tuple[int, ...] = ()) -> None:
        self.sum_ms = sum_ms
        self.counts: list[int] = list(counts) or [0] * (len(BOUNDS_MS) + 1)

    def add(self, ms: int) -> None:
        """Count one duration."""
        at = 0
        for bound in BOUNDS_MS:  # In compiled code, this loop is faster than `bisect`.
            if ms <= bound:
                break
            at += 1
        self.counts[at] += 1
        self.sum_ms += ms

    @property
    def plain(self) -> Plain:
        """The values as tuples, for queries and snapshots."""
        return self.sum_ms, tuple(self.counts)


class TypeDurations:
    """The durations of the tasks of one type."""

    __slots__ = ("failed_ever", "ran", "seen", "waited")

    def __init__(self) -> None:
        self.waited = Durations()
        self.ran = Durations()  # Run times of attempts that completed or failed.
        self.failed_ever = 0
        # The number of durations when `drop_quiet` last saw a change, and the wall time of that.
        self.seen = (0, 0)


class DurationsByType:
    """The durations by task type."""

    __slots__ = ("by_type",)

    def __init__(self) -> None:
        self.by_type: dict[str, TypeDurations] = {}

    def of(self, type_: str) -> TypeDurations:
        """The durations of this type. All types without a place share one record."""
        durations = self.by_type.get(type_)
        if durations is not None:
            return durations
        name = OTHER if self._is_full() else type_
        return self.by_type.get(name) or self.by_type.setdefault(name, TypeDurations())

    def drop_quiet(self, now_ms: int) -> None:
        """If the table is full, remove the types that have not run for `QUIET_MS`.

        Call this regularly. It compares counts, so that a run does not have to record its time.
        """
        if not self._is_full():
            return
        for name, durations in list(self.by_type.items()):
            count = sum(durations.waited.counts) + sum(durations.ran.counts)
            seen_count, seen_ms = durations.seen
            if count != seen_count:
                durations.seen = count, now_ms
            elif seen_ms + QUIET_MS <= now_ms and name != OTHER:
                del self.by_type[name]

    def _is_full(self) -> bool:
        return len(self.by_type) - (OTHER in self.by_type) >= TYPES_MAX  # `OTHER` does not count.

    def rows(self) -> Iterator[DurationsRow]:
        """One record for each type, in the order in which the types first ran."""
        for name, record in self.by_type.items():
            yield DurationsRow(name, record.failed_ever, record.waited.plain, record.ran.plain)

    def stored(self) -> Iterator[tuple[Any, ...]]:
        """The rows for a snapshot. Older rules never set `seen`, and their rows lack it."""
        for row, durations in zip(self.rows(), self.by_type.values(), strict=True):
            yield (*row, *durations.seen) if durations.seen[0] else row

    def load(self, *rows: tuple[Any, ...]) -> None:
        """Add records from a snapshot."""
        for name, failed_ever, waited, ran, *seen in rows:
            durations = self.by_type[name] = TypeDurations()
            durations.seen = (seen[0], seen[1]) if seen else (0, 0)
            durations.failed_ever = failed_ever
            durations.waited, durations.ran = Durations(*waited), Durations(*ran)
