"""Tables of figures over time, in bounded space.

A table counts in its *open* rows. When their time is over, they are packed as a *period* of the
first *tier*. The periods of each tier are merged into the longer ones of the next, and dropped when
they are old. A period never changes. Times are wall times, which do not follow a clock that is set.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final, NamedTuple

import msgspec

from quorate.cluster.state_machine.statistics.figures import Figures

SAMPLE_MS: Final = 10_000
OPEN_ROWS_MAX: Final = 1_000
_MINUTE: Final = 60_000
_HOUR: Final = 60 * _MINUTE
# Each table has one tier for each of these.
RANGES_MS: Final[tuple[int, ...]] = (10 * _MINUTE, _HOUR, 6 * _HOUR, 24 * _HOUR, 168 * _HOUR)
_SHORT_STEPS_MS: Final = (SAMPLE_MS, _MINUTE, 5 * _MINUTE, 30 * _MINUTE, 2 * _HOUR)
_LONG_STEPS_MS: Final = (_MINUTE, 5 * _MINUTE, 30 * _MINUTE, 2 * _HOUR, 12 * _HOUR)

# The queue, the type or tenant, and the code version. The parts that do not apply are empty.
Key = tuple[str, ...]
Rows = dict[Key, Figures]
OTHER: Final[Key] = ("", "", "")  # The sum of the rows that did not fit.

_decoder: Final = msgspec.msgpack.Decoder(list[tuple[tuple[str, str, str], list[Any]]])


class Period(NamedTuple):
    """The rows of a table for one step of time."""

    start_ms: int
    samples: int  # How many periods of the first tier it consists of.
    packed: bytes


class Table:
    """Rows by key and time."""

    __slots__ = ("bytes_max", "delay_ms", "open", "open_ms", "ranges_kept", "steps_ms", "tiers")

    def __init__(
        self, steps_ms: tuple[int, ...], *, ranges_kept: int, bytes_max: int, delay_ms: int
    ) -> None:
        self.steps_ms = steps_ms  # The length of a period, for each tier.
        self.ranges_kept = ranges_kept
        self.bytes_max = bytes_max  # Of one period, without the row `OTHER`.
        self.delay_ms = delay_ms  # Of merges, so that the tables do not all work in one entry.
        self.open: Rows = {}
        self.open_ms = 0  # When the open period began.
        self.tiers: list[list[Period]] = [[] for _ in steps_ms]

    def row(self, key: Key) -> Figures:
        """The open row in which to count for *key*."""
        found = self.open.get(key)
        if found is not None:
            return found
        return row_in(self.open, key if len(self.open) < OPEN_ROWS_MAX else OTHER)

    def advance(self, now_ms: int) -> None:
        """Close the open period if it is over, and merge and drop earlier ones."""
        start_ms = now_ms - now_ms % self.steps_ms[0]
        if start_ms > self.open_ms:
            if self.open:
                self.tiers[0].append(Period(self.open_ms, 1, self._trimmed(self.open)))
            self.open, self.open_ms = {}, start_ms
        self._merge(now_ms - self.delay_ms)
        for tier, periods in enumerate(self.tiers):
            kept_ms = now_ms - self.ranges_kept * RANGES_MS[tier] - self.steps_ms[tier]
            if tier + 1 < len(self.tiers):  # Keep what is not merged into the next tier yet.
                kept_ms = min(kept_ms, self._end_ms(tier + 1))
            # The newest period of a tier says how far the tier before it was merged.
            periods_min = 1 if tier > 0 and self.tiers[tier - 1] else 0
            while len(periods) > periods_min and periods[0].start_ms < kept_ms:
                del periods[0]

    def periods(self, tier: int) -> list[Period]:
        """The periods of *tier*, and then the shorter ones that are not merged into it yet."""
        found = self.tiers[tier].copy()
        for shorter in range(tier - 1, -1, -1):
            found += self._unmerged(shorter)
        return found

    def _end_ms(self, tier: int) -> int:
        periods = self.tiers[tier]
        return periods[-1].start_ms + self.steps_ms[tier] if periods else 0

    def _unmerged(self, tier: int) -> list[Period]:
        end_ms = self._end_ms(tier + 1)
        return [period for period in self.tiers[tier] if period.start_ms >= end_ms]

    def _merge(self, now_ms: int) -> None:
        """Make the longer periods that are over, but stop after one that took work.

        This keeps up, because `advance` adds at most one period, and a merge uses at least two.
        """
        for tier in range(1, len(self.tiers)):
            step_ms = self.steps_ms[tier]
            while unmerged := self._unmerged(tier - 1):
                start_ms = unmerged[0].start_ms // step_ms * step_ms
                if start_ms + step_ms > now_ms:
                    break
                parts = [period for period in unmerged if period.start_ms < start_ms + step_ms]
                samples = sum([period.samples for period in parts])
                if len(parts) > 1:
                    packed = self._trimmed(merged([period.packed for period in parts]))
                    self.tiers[tier].append(Period(start_ms, samples, packed))
                    return
                self.tiers[tier].append(Period(start_ms, samples, parts[0].packed))

    def _trimmed(self, rows: Rows) -> bytes:
        """Pack the most active rows that fit, and the sum of all others."""
        kept: Rows = {}
        bytes_left = self.bytes_max
        for key, row in sorted(rows.items(), key=lambda item: -item[1].activity):
            if bytes_left >= 0:
                bytes_left -= len(msgspec.msgpack.encode((key, row.plain)))
            if bytes_left >= 0:
                kept[key] = row
            else:
                row_in(kept, OTHER).add(row.plain)
        return pack(kept)


class Statistics:
    """The tables for queues, task types and tenants."""

    __slots__ = ("due_ms", "queues", "since_ms", "tables", "tenants", "types")

    def __init__(self) -> None:
        self.since_ms = 0  # When the cluster began to count.
        self.due_ms = 0  # When the next sample is due; 0 until the cluster counts.
        # Two ranges are kept, so that one can be compared with the one before it.
        self.queues = Table(_SHORT_STEPS_MS, ranges_kept=2, bytes_max=6 << 10, delay_ms=0)
        self.types = Table(_LONG_STEPS_MS, ranges_kept=1, bytes_max=96 << 10, delay_ms=10_000)
        self.tenants = Table(_LONG_STEPS_MS, ranges_kept=1, bytes_max=48 << 10, delay_ms=30_000)
        self.tables = {"queues": self.queues, "types": self.types, "tenants": self.tenants}


def row_in(rows: Rows, key: Key) -> Figures:
    """The row with this key, which is added if there is none."""
    found = rows.get(key)
    if found is None:
        found = rows[key] = Figures()
    return found


def pack(rows: Rows) -> bytes:
    """*rows* in the form of `Period.packed`."""
    return msgspec.msgpack.encode([(key, row.plain) for key, row in rows.items()])


def unpack(packed: bytes) -> list[tuple[Key, list[Any]]]:
    """The key and `Figures.plain` of each packed row."""
    rows: list[Any] = _decoder.decode(packed)
    return rows


def merged(parts: Iterable[bytes]) -> Rows:
    """The sums of the packed rows, by key."""
    rows: Rows = {}
    for packed in parts:
        for key, plain in unpack(packed):
            row_in(rows, key).add(plain)
    return rows
