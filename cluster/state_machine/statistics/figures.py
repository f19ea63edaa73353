"""The rows of the statistics. Rows can be added up, over time as well as over names."""

from __future__ import annotations

from typing import Any, Final

# Histograms have 8 buckets for each doubling of the duration, and are exact below 16 ms.
_BUCKETS: Final = 8
_REFUSED: Final = 12  # The place of `refused_starts` in `plain`, which version 4 lacks.
_REPEATED: Final = 13  # The place of `repeated_ms`, which version 10 lacks.

Histogram = dict[int, int]  # The number of durations in each bucket that has any.


def bucket_of(ms: int) -> int:
    """The bucket of a duration."""
    doublings = 0
    while ms >= 2 * _BUCKETS:
        ms >>= 1
        doublings += 1
    return doublings * _BUCKETS + ms


def percentile_ms(histogram: Histogram, percent: int) -> int:
    """The middle of the bucket with this percentile, which is at most 1/16 off. 0 if empty."""
    left = sum(histogram.values()) * percent
    for bucket in sorted(histogram):
        left -= histogram[bucket] * 100
        if left <= 0:
            # Invert `bucket_of` to get the bucket's lower bound, and add half of its width.
            doublings = max(0, bucket // _BUCKETS - 1)
            return ((bucket - doublings * _BUCKETS) << doublings) + (1 << doublings) // 2
    return 0


class Figures:
    """One row: the counts and durations of a queue, a type or a tenant in one period."""

    __slots__ = (
        "busy_ms",
        "completed",
        "failed",
        "failed_attempts",
        "first_ms",
        "last_ms",
        "oldest_ms",
        "ran",
        "refused_starts",
        "repeated_ms",
        "running",
        "submitted",
        "waited",
        "waiting",
    )

    def __init__(self) -> None:
        self.completed = self.failed = self.failed_attempts = 0
        # Only for queues. `waiting` and `running` are sums of samples, `oldest_ms` is the highest.
        self.submitted = self.waiting = self.running = self.oldest_ms = 0
        # Only for types and tenants: the sum of the run times, and the wall times at which the
        # first and the last attempt ended. A refused start has such a time too.
        self.busy_ms = self.first_ms = self.last_ms = 0
        self.refused_starts = 0
        self.repeated_ms = 0  # Only for types: the highest value of `repeats.longest_ms`.
        self.waited: Histogram = {}
        self.ran: Histogram = {}

    @property
    def attempts(self) -> int:
        """How many runs have completed or failed."""
        return self.completed + self.failed_attempts

    @property
    def activity(self) -> int:
        """Ranks rows, if not all of them can be kept or shown."""
        ended = self.attempts + self.failed + self.refused_starts
        return ended + self.submitted + self.waiting + self.running

    @property
    def plain(self) -> list[Any]:
        """The values in their stored order, by which `add` and `add_counts` index them."""
        values = [
            self.completed, self.failed, self.failed_attempts,
            self.submitted, self.waiting, self.running, self.oldest_ms,
            self.busy_ms, self.first_ms, self.last_ms, self.waited, self.ran,
        ]  # fmt: skip
        if self.repeated_ms:
            return [*values, self.refused_starts, self.repeated_ms]
        return [*values, self.refused_starts] if self.refused_starts else values

    def count_attempt(self, *, has_failed: bool) -> None:
        """Count an attempt that has ended."""
        if has_failed:
            self.failed_attempts += 1
        else:
            self.completed += 1

    def count_refusal(self, now_ms: int) -> None:
        """Count a start that a worker has refused."""
        self.first_ms = self.first_ms or now_ms
        self.last_ms = now_ms
        self.refused_starts += 1

    def time_attempt(self, now_ms: int, waited_ms: int, ran_ms: int) -> None:
        """Add the durations of an attempt that has ended."""
        self.first_ms = self.first_ms or now_ms
        self.last_ms = now_ms
        self.busy_ms += ran_ms
        bucket = bucket_of(waited_ms)
        self.waited[bucket] = self.waited.get(bucket, 0) + 1
        bucket = bucket_of(ran_ms)
        self.ran[bucket] = self.ran.get(bucket, 0) + 1

    def add(self, plain: list[Any]) -> None:
        """Add the values of another row."""
        self.add_counts(plain)
        first_ms, last_ms, waited, ran = plain[8], plain[9], plain[10], plain[11]
        if ran or len(plain) > _REFUSED:  # Only a row with an attempt or a refusal has dates.
            self.first_ms = min(self.first_ms or first_ms, first_ms)
            self.last_ms = max(self.last_ms, last_ms)
            _add(self.waited, waited)
            _add(self.ran, ran)

    def add_counts(self, plain: list[Any]) -> None:
        """Like `add`, but faster, because it leaves out the histograms and the dates."""
        self.completed += plain[0]
        self.failed += plain[1]
        self.failed_attempts += plain[2]
        self.submitted += plain[3]
        self.waiting += plain[4]
        self.running += plain[5]
        self.oldest_ms = max(self.oldest_ms, plain[6])
        self.busy_ms += plain[7]
        if len(plain) > _REFUSED:
            self.refused_starts += plain[_REFUSED]
        if len(plain) > _REPEATED:
            self.repeated_ms = max(self.repeated_ms, plain[_REPEATED])


def _add(total: Histogram, more: Histogram) -> None:
    if not total:
        total.update(more)
        return
    for bucket, count in more.items():
        total[bucket] = total.get(bucket, 0) + count
