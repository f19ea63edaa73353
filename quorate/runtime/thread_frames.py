"""The current frame of each thread. Reading them must not deadlock the process.

In Python 3.11, `sys._current_frames` may collect garbage while it holds the interpreter's list of
threads. If the collection needs that list, or lets a thread run that does, the whole process hangs
(CPython's issue 106883). Debian 12 has a version with this bug.
"""

from __future__ import annotations

import gc
import operator
import sys
from collections.abc import Callable
from types import FrameType
from typing import Any


def current_frames() -> dict[int, FrameType]:
    """The innermost frame of each thread, by the thread's id."""
    if sys.version_info >= (3, 12):  # An allocation no longer starts a collection.
        return sys._current_frames()
    restore = gc.enable if gc.isenabled() else gc.disable
    calls: list[Callable[[], Any]] = [gc.disable, sys._current_frames, restore]
    # `map` runs no bytecode between the calls, so no other thread sees the collector turned off.
    _, frames, _ = map(operator.call, calls)
    return dict(frames)
