"""Durable files for the log and the snapshots.

All calls block, so an event loop must run them on another thread. A failed fsync is never retried:
it may have dropped dirty pages, so a second fsync could succeed without writing them (Rebello et
al., "Can Applications Recover from fsync Failures?", USENIX ATC 2020).
"""

from __future__ import annotations

import contextlib
import os
import zlib
from collections.abc import Callable
from pathlib import Path
from typing import Protocol, Self

from quorate.base.crash_points import reach
from quorate.base.drafts import Draft, open_draft
from quorate.base.errors import StorageError
from quorate.base.system import files
from quorate.base.system.volumes import describe_error

# Holds disk space for a node whose disk is full (`node/reserve.py`). It is named like a draft,
# so it is removed at each start.
RESERVE_FILE = "reserve.tmp"


class AppendFile(Protocol):
    """A file that is only appended to."""

    def append(self, content: bytes) -> None:
        """Append *content* and return when it is durable."""

    def close(self) -> None:
        """Close the file."""


class Files(Protocol):
    """A directory of named files that can be read."""

    def names(self) -> list[str]:
        """The sorted file names, excluding uncommitted temporary files (drafts)."""

    def read(self, name: str) -> bytes:
        """The content of *name*."""

    def size(self, name: str) -> int:
        """The size of *name* in bytes."""

    def read_at(self, name: str, offset: int, size: int) -> bytes:
        """Up to *size* bytes of *name* from *offset* on; empty at the end of the file."""

    def path(self, name: str) -> str:
        """Where the file *name* is, for use in messages."""


class Storage(Files, Protocol):
    """A node's data directory. The simulator's implementation adds torn writes and bit rot."""

    def open_append(self, name: str) -> AppendFile:
        """Open *name* for appending. If it is new, its directory entry is made durable."""

    def open_draft(self) -> Draft:
        """Start a new file."""

    def remove(self, name: str) -> None:
        """Delete *name* durably. It is not an error if the file is missing."""

    def drop_cached(self, name: str) -> None:
        """Ask the system to read *name* from the disk next time, and not from its page cache."""

    def close(self) -> None:
        """Unlock the directory for other processes."""


def write_file(storage: Storage, name: str, content: bytes) -> None:
    """Write *content* to the file *name*, atomically and durably."""
    draft = storage.open_draft()
    try:
        draft.add(content)
        draft.commit(name)
    finally:
        draft.discard()


def with_checksum(body: bytes) -> bytes:
    """The content of a small file: the CRC of *body*, and *body*."""
    return zlib.crc32(body).to_bytes(4, "little") + body


def body_of(content: bytes) -> bytes | None:
    """Undo `with_checksum`. Return None if *content* is damaged."""
    body = content[4:]
    return body if with_checksum(body) == content else None


class _RealFiles:
    def __init__(self, path: Path) -> None:
        self._path = path

    def names(self) -> list[str]:
        with os.scandir(self._path) as entries:  # Avoids a system call for each file.
            names = [entry.name for entry in entries if entry.is_file()]
        return sorted(name for name in names if name != "lock" and not name.endswith(".tmp"))

    def read(self, name: str) -> bytes:
        return files.when_free((self._path / name).read_bytes)

    def size(self, name: str) -> int:
        return (self._path / name).stat().st_size

    def read_at(self, name: str, offset: int, size: int) -> bytes:
        return files.read_at(self._path / name, offset, size)

    def path(self, name: str) -> str:
        return str(self._path / name)


class ReadOnlyDirectory(_RealFiles):
    """The data directory of a stopped node. Inside the context, no node can start with it."""

    def __enter__(self) -> Self:
        """Raises `StorageError` if a node is using the directory."""
        with contextlib.ExitStack() as stack, contextlib.suppress(FileNotFoundError):
            self._stack = stack  # Without a lock file, there is nothing to hold.
            lock = stack.enter_context((self._path / "lock").open("rb"))
            try:
                files.lock(lock.fileno(), is_shared=True)
            except BlockingIOError:
                raise StorageError(
                    f"data directory {self._path} is in use by a node. Stop that node first"
                ) from None
            self._stack = stack.pop_all()  # Keep the lock until `__exit__`.
        return self

    def __exit__(self, *_exception: object) -> None:
        self._stack.close()


class Directory(_RealFiles):
    """A real directory, locked against other processes while it is open.

    *sync* makes appended data durable. A caller can pass a function that also times the sync.
    """

    def __init__(self, path: Path, *, sync: Callable[[int], None] = files.sync_data) -> None:
        super().__init__(path)
        self._sync = sync
        try:
            created = [parent for parent in path.parents if not parent.exists()]
            path.mkdir(parents=True, exist_ok=True)
            for directory in (path, *created):
                files.sync_directory(directory.parent)
            self._lock = os.open(path / "lock", os.O_CREAT | os.O_RDWR, 0o600)
        except OSError as error:
            reason = describe_error(error, own_directory=path)
            raise StorageError(f"cannot use data directory {path}: {reason}") from error
        try:
            files.lock(self._lock)
        except OSError as error:
            os.close(self._lock)
            raise StorageError(
                f"data directory {path} is in use by another process. "
                "Stop that process, or give this node another directory"
            ) from error
        for draft in path.glob("*.tmp"):  # Temporary files left behind by a killed process.
            files.when_free(draft.unlink)

    def open_append(self, name: str) -> AppendFile:
        target = self._path / name
        is_new = not target.exists()
        file = _File(files.open_append(target), self._sync)
        if is_new:
            reach("storage.file_created")
            files.sync_directory(self._path)
        return file

    def open_draft(self) -> Draft:
        return open_draft(self._path)

    def remove(self, name: str) -> None:
        files.when_free(lambda: (self._path / name).unlink(missing_ok=True))
        reach("storage.file_removed")
        files.sync_directory(self._path)

    def drop_cached(self, name: str) -> None:
        files.drop_cached(self._path / name)

    def close(self) -> None:
        os.close(self._lock)


class _File:
    def __init__(self, descriptor: int, sync: Callable[[int], None]) -> None:
        self._descriptor = descriptor
        self._sync = sync

    def append(self, content: bytes) -> None:
        files.write_all(self._descriptor, content)
        reach("storage.before_sync")
        self._sync(self._descriptor)

    def close(self) -> None:
        os.close(self._descriptor)
