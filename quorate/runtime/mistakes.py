"""Helps to report an application's mistakes: warns at the caller's line, and suggests names."""

from __future__ import annotations

import sys
import warnings
from collections.abc import Iterable

_SKIPPED = ("quorate.", "weakref")  # The modules between a program and a warning.


def suggestion(unknown: Iterable[str], known: Iterable[str]) -> str:
    """Return text to append to an error, such as `. Did you mean 'priority'?`. It may be empty."""
    from difflib import get_close_matches  # noqa: PLC0415 - A correct program never needs it.

    names = list(known)
    matches = [
        repr(match)
        for name in sorted(unknown)
        for match in get_close_matches(name, names, n=1, cutoff=0.7)
    ]
    return f". Did you mean {' and '.join(matches)}?" if matches else ""


def warn(message: str, category: type[Warning] = UserWarning) -> None:
    """Warn at the nearest line outside Quorate."""
    level, frame = 2, sys._getframe(1)
    while frame.f_back is not None and frame.f_globals.get("__name__", "").startswith(_SKIPPED):
        level, frame = level + 1, frame.f_back
    warnings.warn(message, category, stacklevel=level)
