"""Measures how the memory of this process grows, in a few microseconds.

Unlike `process_status.py`, it starts no program on macOS.
"""

from __future__ import annotations

import os
import sys
from mmap import PAGESIZE


class MemoryGrowth:
    """The growth since this object was created or reset. On macOS, freed memory still counts."""

    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        self._pages_before = _pages()

    def in_bytes(self) -> int:
        return (_pages() - self._pages_before) * PAGESIZE


if sys.platform == "linux":

    def _pages() -> int:
        try:
            descriptor = os.open("/proc/self/statm", os.O_RDONLY)
        except OSError:  # There is no /proc, or no free descriptor.
            return 0
        try:
            return int(os.read(descriptor, 256).split()[1])  # One short line; field 1 is resident.
        finally:
            os.close(descriptor)

elif sys.platform == "win32":
    from quorate.base.system.process_status import resident_bytes

    def _pages() -> int:
        return resident_bytes(os.getpid()) // PAGESIZE

else:
    import resource

    def _pages() -> int:
        return resource.getrusage(resource.RUSAGE_SELF).ru_minflt  # Each new page causes a fault.
