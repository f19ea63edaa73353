"""Clocks that nobody can set, not even a test that freezes the time."""

from __future__ import annotations

import sys
import time
from functools import partial

if sys.platform == "win32":
    # freezegun replaces these functions in all modules, but does not look into a `partial`.
    monotonic_seconds = partial(time.perf_counter)
    _uptime_ns = partial(time.monotonic_ns)
else:
    monotonic_seconds = partial(time.clock_gettime, time.CLOCK_MONOTONIC)

    def _uptime_ns() -> int:
        # Only Linux has CLOCK_BOOTTIME. On macOS, CLOCK_MONOTONIC includes sleep.
        return time.clock_gettime_ns(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))


def uptime_ms() -> int:
    """Milliseconds by a clock that runs on while the host sleeps."""
    return _uptime_ns() // 1_000_000
