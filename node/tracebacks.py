"""The text of an exception that ends a command. It imports nothing of Quorate."""

from __future__ import annotations

import importlib
import traceback


def traceback_text(error: BaseException) -> str:
    """Format *error*. If it comes from importing a module, leave out the calls that led there."""
    shown = traceback.TracebackException.from_exception(error)
    files = [frame.filename for frame in shown.stack]
    if importlib.__file__ in files:
        frames = shown.stack[files.index(importlib.__file__) + 1 :]
        inside = [each for each in frames if not each.filename.startswith("<frozen importlib")]
        if inside or isinstance(error, SyntaxError):  # A syntax error names its own place.
            shown.stack[:] = inside
    return "".join(shown.format()).rstrip()
