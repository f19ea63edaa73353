"""Durable files for the log and the snapshots.

All calls block, so an event loop must run them on another thread. A failed fsync is never retried:
it may have dropped dirty pages, so a second fsync could succeed without writing them (Rebello et
al., "Can Applications Recover from fsync Failures?", USENIX ATC 2020).
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import sys
import tempfile
import zlib
from collections.abc import Callable
from pathlib import Path
from typing import Protocol, Self

from quorate.cluster.crash_points import reach
from quorate.cluster.errors import StorageError

# Holds disk space for a node whose disk is full (`node/reserve.py`). It is named like a draft,
# so it is removed at each start, also by released versions.
RESERVE_FILE = "reserve.tmp"
_DRAFT_SYNC_BYTES = 1024 * 1024
# macOS has no `fdatasync`, and its `fsync` leaves data in the disk's own cache. Apple's manual page
# fsync(2) says to use F_FULLFSYNC instead. Some file systems support only `fsync`.
_FULL_SYNC: int | None = getattr(fcntl, "F_FULLFSYNC", None)
_UNSUPPORTED = frozenset({errno.EINVAL, errno.ENOTSUP, errno.ENOTTY})


class AppendFile(Protocol):
    """A file that is only appended to."""

    def append(self, content: bytes) -> None:
        """Append *content* and return when it is durable."""

    def close(self) -> None:
        """Close the file."""


class Draft(Protocol):
    """A temporary file, which gets its final name when `commit` is called."""

    def add(self, content: bytes) -> None:
        """Append *content*, which is not durable yet."""

    def commit(self, name: str) -> None:
        """Rename the file to *name*, atomically and durably."""

    def discard(self) -> None:
        """Delete the draft. Does nothing after `commit`."""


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


def sync_data(descriptor: int) -> None:
    """Return when the file's content and size are durable."""
    if _FULL_SYNC is None:
        os.fdatasync(descriptor)
    else:
        _sync_fully(descriptor, _FULL_SYNC)


def sync(descriptor: int) -> None:
    """Return when the file or directory is durable with all its metadata."""
    if _FULL_SYNC is None:
        os.fsync(descriptor)
    else:
        _sync_fully(descriptor, _FULL_SYNC)


def open_draft(directory: Path, *, prefix: str = "tmp") -> Draft:
    """Start a new file in any directory, not necessarily a node's data directory.

    Until it is committed, its name begins with *prefix* and ends with `.tmp`.

    Raises:
        OSError: the directory does not exist or is not writable.
    """
    return _Draft(directory, prefix)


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
        with os.scandir(self._path) as entries:  # It needs no system call for each file.
            names = [entry.name for entry in entries if entry.is_file()]
        return sorted(name for name in names if name != "lock" and not name.endswith(".tmp"))

    def read(self, name: str) -> bytes:
        return (self._path / name).read_bytes()

    def size(self, name: str) -> int:
        return (self._path / name).stat().st_size

    def read_at(self, name: str, offset: int, size: int) -> bytes:
        # A file object makes twice the system calls, and waits for the GIL after each.
        descriptor = os.open(self._path / name, os.O_RDONLY)
        try:
            content = part = os.pread(descriptor, size, offset)
            while part and len(content) < size:
                part = os.pread(descriptor, size - len(content), offset + len(content))
                content += part
            return content
        finally:
            os.close(descriptor)

    def path(self, name: str) -> str:
        return str(self._path / name)


class ReadOnlyDirectory(_RealFiles):
    """The data directory of a stopped node. Inside the context, no node can start with it."""

    def __enter__(self) -> Self:
        """Raises `StorageError` if a node is using the directory."""
        with contextlib.ExitStack() as stack, contextlib.suppress(FileNotFoundError):
            self._stack = stack
            lock = stack.enter_context((self._path / "lock").open("rb"))
            try:
                fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
            except BlockingIOError:
                raise StorageError(
                    f"data directory {self._path} is in use by a node. Stop that node first"
                ) from None
            self._stack = stack.pop_all()
        return self

    def __exit__(self, *_exception: object) -> None:
        self._stack.close()


class Directory(_RealFiles):
    """A real directory, locked against other processes while it is open.

    *sync* makes appended data durable. A caller can pass a function that also measures how long it
    takes.
    """

    def __init__(self, path: Path, *, sync: Callable[[int], None] = sync_data) -> None:
        super().__init__(path)
        self._sync = sync
        try:
            made = [each for each in path.parents if not each.exists()]
            path.mkdir(parents=True, exist_ok=True)
            for each in (path, *made):
                _sync_directory(each.parent)
            self._lock = os.open(path / "lock", os.O_CREAT | os.O_RDWR | os.O_CLOEXEC, 0o600)
        except OSError as error:
            raise StorageError(f"cannot use data directory {path}: {error.strerror}") from error
        try:
            fcntl.flock(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError as error:
            os.close(self._lock)
            raise StorageError(
                f"data directory {path} is in use by another process. "
                "Stop that process, or give this node another directory"
            ) from error
        for draft in path.glob("*.tmp"):  # Temporary files left behind by a killed process.
            draft.unlink()

    def open_append(self, name: str) -> AppendFile:
        target = self._path / name
        is_new = not target.exists()
        flags = os.O_CREAT | os.O_WRONLY | os.O_APPEND | os.O_CLOEXEC
        file = _File(os.open(target, flags, 0o600), self._sync)
        if is_new:
            reach("storage.file_created")
            _sync_directory(self._path)
        return file

    def open_draft(self) -> Draft:
        return _Draft(self._path)

    def remove(self, name: str) -> None:
        (self._path / name).unlink(missing_ok=True)
        reach("storage.file_removed")
        _sync_directory(self._path)

    def drop_cached(self, name: str) -> None:
        if sys.platform == "linux":
            with (self._path / name).open("rb") as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

    def close(self) -> None:
        os.close(self._lock)


class _Draft:
    def __init__(self, directory: Path, prefix: str = "tmp") -> None:
        self._directory = directory
        self._descriptor, self._name = tempfile.mkstemp(".tmp", prefix, directory)
        self._unsynced = 0

    def add(self, content: bytes) -> None:
        _write_all(self._descriptor, content)
        self._unsynced += len(content)
        if self._unsynced >= _DRAFT_SYNC_BYTES:
            # Sync in small portions: one large sync at the end would delay the syncs of the log.
            sync_data(self._descriptor)
            self._unsynced = 0

    def commit(self, name: str) -> None:
        reach("storage.before_draft_synced")
        sync(self._descriptor)
        reach("storage.before_draft_renamed")
        Path(self._name).replace(self._directory / name)
        reach("storage.after_draft_renamed")
        _sync_directory(self._directory)
        self._name = ""

    def discard(self) -> None:
        if self._descriptor >= 0:
            os.close(self._descriptor)
            self._descriptor = -1
        if self._name:
            Path(self._name).unlink(missing_ok=True)
            self._name = ""


class _File:
    def __init__(self, descriptor: int, sync: Callable[[int], None]) -> None:
        self._descriptor = descriptor
        self._sync = sync

    def append(self, content: bytes) -> None:
        _write_all(self._descriptor, content)
        reach("storage.before_sync")
        self._sync(self._descriptor)

    def close(self) -> None:
        os.close(self._descriptor)


def _sync_fully(descriptor: int, request: int) -> None:
    try:
        fcntl.fcntl(descriptor, request)
    except OSError as error:
        if error.errno not in _UNSUPPORTED:
            raise
        os.fsync(descriptor)


def _sync_directory(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        sync(descriptor)
    finally:
        os.close(descriptor)


def _write_all(descriptor: int, content: bytes) -> None:
    view = memoryview(content)
    while view:
        view = view[os.write(descriptor, view) :]
