"""Loads a value from files, and loads it again when one of the files changes.

If the new content cannot be loaded, the previous value stays in use and the error is logged.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Generic, TypeVar

from quorate.base.errors import ConfigurationError

T = TypeVar("T")

POLL_SECONDS = 1.0  # How often the files are checked for changes.

_log = logging.getLogger(__name__)


class WatchedFiles(Generic[T]):
    """Holds the value that *load* reads from *paths*, and reloads it when a file changes.

    *option* is the command-line option that identifies the files in log messages.
    """

    def __init__(self, option: str, paths: Sequence[Path], load: Callable[[], T]) -> None:
        """Read the files.

        Raises:
            ConfigurationError: *load* could not load the files.
        """
        self._option = option
        self._paths = tuple(paths)
        self._load = load
        # Record the state of the files before reading them. If a file changes while it is being
        # read, the next check then notices the change.
        self._state = self._stat_files()
        self.value = load()
        self.is_outdated = False  # Whether the files have changed, but cannot be loaded.
        self._listeners: list[Callable[[], None]] = []

    def on_change(self, listener: Callable[[], None]) -> None:
        """Call *listener* after each change of the value."""
        self._listeners.append(listener)

    async def watch(self) -> None:
        """Poll for changes until cancelled."""
        while True:
            await asyncio.sleep(POLL_SECONDS)
            self.refresh()

    def refresh(self) -> None:
        """Read the files again if one of them has changed."""
        state = self._stat_files()
        if state == self._state:
            return
        self._state = state
        try:
            self.value = self._load()
        except ConfigurationError as error:
            _log.error("%s; the former content is still used", error)
            self.is_outdated = True
            return
        self.is_outdated = False
        _log.info("%s was read again", self._option)
        for listener in self._listeners:
            listener()

    def _stat_files(self) -> tuple[object, ...]:
        return tuple(map(_state_of, self._paths))


def _state_of(path: Path) -> object:
    try:
        stat = path.stat()
    except OSError as error:
        return error.errno
    return stat.st_mtime_ns, stat.st_size, stat.st_ino
