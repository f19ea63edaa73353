"""The time range that a response of `/statistics` covers, divided into steps of equal length."""

from __future__ import annotations

from typing import NamedTuple, get_args

from quorate.protocol import types
from quorate.protocol.wire import timestamps

RANGES: tuple[types.Range, ...] = get_args(types.Range)  # The names of `RANGES_MS`.


class Window(NamedTuple):
    """The step in progress, and the whole steps of a range before it. Times are wall times."""

    name: types.Range
    range_ms: int
    step_ms: int
    now_ms: int
    calendar_offset_ms: int

    @property
    def steps(self) -> int:
        return self.range_ms // self.step_ms + 1

    @property
    def start_ms(self) -> int:
        return self.now_ms - self.now_ms % self.step_ms - self.range_ms

    def step_of(self, time_ms: int) -> int:
        """The index of the step with this time; negative before the first."""
        return (time_ms - self.start_ms) // self.step_ms

    def format_time(self, time_ms: int) -> str:
        """The date of a wall time."""
        return timestamps.format_ms(time_ms + self.calendar_offset_ms)

    def serialize(self, counted_since_ms: int) -> types.Window:
        return {
            "range": self.name,
            "since": self.format_time(self.start_ms),
            "until": self.format_time(self.now_ms),
            "step_seconds": self.step_ms // 1000,
            "counted_since": self.format_time(counted_since_ms),
        }
