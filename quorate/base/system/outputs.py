"""Standard output and error that are missing, or have no reader, on each system."""

from __future__ import annotations

import errno
import os
import sys
from typing import TextIO

if sys.platform == "win32":
    from quorate.base.system import windows


def open_null(number: int) -> TextIO:
    """Return a stream that discards the missing output 1 or 2. Child processes inherit it."""
    stream = os.fdopen(os.open(os.devnull, os.O_WRONLY), "w", errors="replace")
    os.set_inheritable(stream.fileno(), True)
    if sys.platform == "win32":
        windows.set_standard_handle(number, stream.fileno())
    return stream


def write(stream: TextIO, text: str) -> None:
    """Write and flush. A pipe without a reader raises `BrokenPipeError` on each system."""
    try:
        stream.write(text)  # One write, because several threads may print at once.
        stream.flush()
    except OSError as error:
        if sys.platform == "win32" and error.errno == errno.EINVAL:
            raise BrokenPipeError(errno.EPIPE, os.strerror(errno.EPIPE)) from error
        raise
