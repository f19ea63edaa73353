"""Histograms of durations."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator
from operator import sub

BOUNDS_SECONDS = (
    *(0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05),
    *(0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0),
)


class Distribution:
    """A histogram of durations. Only one thread at a time may add to it; any thread may read."""

    __slots__ = ("_counts", "sum_seconds")

    def __init__(self) -> None:
        self._counts = [0] * (len(BOUNDS_SECONDS) + 1)
        self.sum_seconds = 0.0

    def add(self, seconds: float) -> None:
        """Count one duration."""
        self._counts[bisect_left(BOUNDS_SECONDS, seconds)] += 1
        self.sum_seconds += seconds

    def copy(self) -> Distribution:
        """The durations so far."""
        return self.since(Distribution())

    def since(self, earlier: Distribution) -> Distribution:
        """The durations added since *earlier*, which is an older copy of this histogram."""
        later = Distribution()
        later._counts = list(map(sub, self._counts, earlier._counts))
        later.sum_seconds = self.sum_seconds - earlier.sum_seconds
        return later

    @property
    def count(self) -> int:
        """The number of durations."""
        return sum(self._counts)

    def percentile(self, share: float) -> float | None:
        """Return the lowest bucket bound that covers at least this *share* of the durations.

        Returns None if there are no durations. The result never exceeds the highest finite bound.
        """
        if not self.count:
            return None
        found = next(bound for bound, count in self.up_to() if count >= share * self.count)
        return min(found, BOUNDS_SECONDS[-1])

    def up_to(self) -> Iterator[tuple[float, int]]:
        """Yield each bucket's upper bound and cumulative count. The last bound is infinite."""
        total = 0
        for bound, count in zip((*BOUNDS_SECONDS, float("inf")), self._counts, strict=True):
            total += count
            yield bound, total
