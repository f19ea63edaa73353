"""What Windows lacks: forks, `exec`, and the signals that experiments need."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable

from quorate.base.errors import ConfigurationError

IS_POSIX = sys.platform != "win32"
FOR_DEVELOPMENT = "on Windows, nodes are for development only: run them on Linux in production"


def require_posix(what: str) -> None:
    """Raise `ConfigurationError` on Windows, where *what* does not work."""
    if not IS_POSIX:
        raise ConfigurationError(f"{what} needs Linux or macOS: on Windows, use Docker or WSL")


def before_fork(function: Callable[[], object]) -> None:
    """Call *function* whenever Python is about to fork."""
    if sys.platform != "win32":
        os.register_at_fork(before=function)


def after_fork(function: Callable[[], object]) -> None:
    """Call *function* in each child that Python forks."""
    if sys.platform != "win32":
        os.register_at_fork(after_in_child=function)
