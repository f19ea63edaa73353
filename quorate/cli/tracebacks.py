"""The text of an exception that ends a command. It imports nothing of Quorate."""

from __future__ import annotations

import importlib
import traceback


def traceback_text(error: BaseException) -> str:
    """Format *error*. If it comes from importing a module, leave out the calls that led there."""
    summary = traceback.TracebackException.from_exception(error)
    files = [frame.filename for frame in summary.stack]
    if importlib.__file__ in files:
        frames = summary.stack[files.index(importlib.__file__) + 1 :]
        inside = [frame for frame in frames if not frame.filename.startswith("<frozen importlib")]
        if inside or isinstance(error, SyntaxError):  # A syntax error names its own place.
            summary.stack[:] = inside
    return "".join(summary.format()).rstrip()
