"""Waits for a change that another thread or process makes, and that no event announces."""

from __future__ import annotations

import time

TIMEOUT_SECONDS = 60


def until(condition):
    """Call *condition* until it returns a true value, and return that value."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not (value := condition()):
        assert time.monotonic() < deadline, f"timed out after {TIMEOUT_SECONDS} s"
        time.sleep(0.02)
    return value
