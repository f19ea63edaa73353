"""Files that get their names only when they are complete and durable. All calls block."""

from __future__ import annotations

import os
import tempfile
from pathlib import Path
from typing import Protocol

from quorate.base.crash_points import reach
from quorate.base.system import files

_DRAFT_SYNC_BYTES = 1024 * 1024


class Draft(Protocol):
    """A temporary file, which gets its final name when `commit` is called."""

    def add(self, content: bytes) -> None:
        """Append *content*, which is not durable yet."""

    def commit(self, name: str) -> None:
        """Rename the file to *name*, atomically and durably."""

    def discard(self) -> None:
        """Delete the draft. Does nothing after `commit`."""


def open_draft(directory: Path, *, prefix: str = "tmp") -> Draft:
    """Start a new file in *directory*.

    Until it is committed, its name begins with *prefix* and ends with `.tmp`.

    Raises:
        OSError: the directory does not exist or is not writable.
    """
    return _Draft(directory, prefix)


class _Draft:
    def __init__(self, directory: Path, prefix: str) -> None:
        self._directory = directory
        # The descriptor becomes -1 once it is closed, and the name empty once no draft is left.
        self._descriptor, self._name = tempfile.mkstemp(".tmp", prefix, directory)
        self._unsynced = 0

    def add(self, content: bytes) -> None:
        files.write_all(self._descriptor, content)
        self._unsynced += len(content)
        if self._unsynced >= _DRAFT_SYNC_BYTES:
            # Sync in small portions: one large sync at the end would delay the syncs of the log.
            files.sync_data(self._descriptor)
            self._unsynced = 0

    def commit(self, name: str) -> None:
        reach("storage.before_draft_synced")
        files.sync(self._descriptor)
        self._close()  # Windows cannot rename an open file.
        reach("storage.before_draft_renamed")
        files.when_free(lambda: Path(self._name).replace(self._directory / name))
        reach("storage.after_draft_renamed")
        files.sync_directory(self._directory)
        self._name = ""

    def discard(self) -> None:
        self._close()
        if self._name:
            files.when_free(lambda: Path(self._name).unlink(missing_ok=True))
            self._name = ""

    def _close(self) -> None:
        descriptor, self._descriptor = self._descriptor, -1
        if descriptor >= 0:
            os.close(descriptor)
