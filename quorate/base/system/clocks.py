"""Clocks that nobody can set, not even a test that freezes the time."""

from __future__ import annotations

import sys
import time
from functools import partial

if sys.platform == "win32":
    # freezegun replaces these functions in all modules, but does not look into a `partial`.
    monotonic_seconds = partial(time.perf_counter)
    uptime_seconds = partial(time.monotonic)
else:
    monotonic_seconds = partial(time.clock_gettime, time.CLOCK_MONOTONIC)
    # Only Linux has CLOCK_BOOTTIME. On macOS, CLOCK_MONOTONIC includes sleep.
    _UPTIME = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)
    uptime_seconds = partial(time.clock_gettime, _UPTIME)


def uptime_ms() -> int:
    """Milliseconds by a clock that runs on while the host sleeps."""
    return int(uptime_seconds() * 1000)
