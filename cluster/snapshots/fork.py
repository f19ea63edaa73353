"""Limits the CPU time of the forked child that writes a snapshot."""

from __future__ import annotations

import mmap
import os
import time

PACED_SHARE = 0.25  # The fraction of one CPU core that a throttled child process may use.
UNPACED_SECONDS = 0.25  # A child may use this much CPU time before throttling begins.
_POLL_SECONDS = 0.02


class Pace:
    """Throttles a child process until the parent needs the result.

    Giving the child a low scheduling priority is not enough, because priorities do not apply
    between processes in different sessions or containers. The child also competes for CPU caches
    and the disk. And every memory page that it reads is copied, because Python writes reference
    counts to the page.
    """

    def __init__(self) -> None:
        self._parent = os.getpid()
        self._started = time.monotonic()
        self._is_urgent = mmap.mmap(-1, 1)  # Parent and child share this byte.

    def hurry(self) -> None:
        """In the parent: let the child continue at full speed."""
        self._is_urgent[0] = 1

    def pause(self) -> None:
        """Sleep while the child process is over its CPU budget. Does nothing in the parent."""
        while self.is_over_budget(time.process_time()):
            time.sleep(_POLL_SECONDS)

    def is_over_budget(self, cpu_seconds: float) -> bool:
        """Whether this process must pause after it has used *cpu_seconds*."""
        if self._is_urgent[0] or os.getpid() == self._parent:
            return False
        return cpu_seconds > UNPACED_SECONDS + (time.monotonic() - self._started) * PACED_SHARE
