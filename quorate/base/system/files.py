"""Syncs, locks and other operations on files, on each system. All of them block."""

from __future__ import annotations

import contextlib
import errno
import os
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import BinaryIO, TypeVar

if sys.platform == "win32":
    import msvcrt

    from quorate.base.system import windows
else:
    import fcntl

T = TypeVar("T")

SOCKET_PATH_BYTES_MAX = 107 if sys.platform == "linux" else 103  # `sun_path` without its NUL.
_UNSUPPORTED = frozenset({errno.EINVAL, errno.ENOTSUP, errno.ENOTTY})
_ZEROS_BYTES = 4 << 20
_BUSY_TRIES, _BUSY_SECONDS = 100, 0.05


def sync_data(descriptor: int) -> None:
    """Return when the file's content and size are durable."""
    if sys.platform == "linux":
        os.fdatasync(descriptor)
    else:
        sync(descriptor)


def sync(descriptor: int) -> None:
    """Return when the file is durable with all its metadata."""
    if sys.platform == "darwin":
        # There, `fsync` leaves data in the disk's own cache. Apple's manual page fsync(2) says to
        # use F_FULLFSYNC instead. Some file systems support only `fsync`.
        try:
            fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)
        except OSError as error:
            if error.errno not in _UNSUPPORTED:
                raise
        else:
            return
    os.fsync(descriptor)


def sync_directory(path: Path) -> None:
    """Return when the names in the directory are durable. Windows offers no way to wait."""
    if sys.platform != "win32":
        descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
        try:
            sync(descriptor)
        finally:
            os.close(descriptor)


def lock(descriptor: int, *, is_shared: bool = False, waits: bool = False) -> None:
    """Lock the file until it is closed.

    Raises:
        BlockingIOError: another process holds the lock.
    """
    if sys.platform == "win32":
        windows.lock(descriptor, is_shared=is_shared, waits=waits)
    else:
        kind = fcntl.LOCK_SH if is_shared else fcntl.LOCK_EX
        fcntl.flock(descriptor, kind if waits else kind | fcntl.LOCK_NB)


def when_free(use: Callable[[], T]) -> T:
    """Call a function that opens, renames or deletes a file.

    Windows refuses that while a reader or a virus scanner has the file open, so this retries there.
    """
    if sys.platform == "win32":
        for _ in range(_BUSY_TRIES):
            with contextlib.suppress(PermissionError):
                return use()
            time.sleep(_BUSY_SECONDS)
    return use()


def open_append(path: Path) -> int:
    """Open or create a private file. Without `O_BINARY`, Windows would change its line ends."""
    flags = os.O_CREAT | os.O_WRONLY | os.O_APPEND | getattr(os, "O_BINARY", 0)
    return when_free(lambda: os.open(path, flags, 0o600))


def read_at(path: Path, offset: int, size: int) -> bytes:
    """Read *size* bytes, or fewer at the end of the file."""
    if sys.platform == "win32":
        with when_free(lambda: path.open("rb")) as file:
            file.seek(offset)
            return file.read(size)
    else:
        # A file object makes twice the system calls, and waits for the GIL after each.
        descriptor = os.open(path, os.O_RDONLY)
        try:
            content = part = os.pread(descriptor, size, offset)
            while part and len(content) < size:
                part = os.pread(descriptor, size - len(content), offset + len(content))
                content += part
            return content
        finally:
            os.close(descriptor)


def drop_cached(path: Path) -> None:
    """On Linux, read the file from the disk next time, and not from the page cache."""
    if sys.platform == "linux":
        with path.open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def allocate(descriptor: int, offset: int, size: int) -> None:
    """Reserve *size* bytes on disk for a file that is open for appending and ends at *offset*."""
    if sys.platform == "linux":
        os.posix_fallocate(descriptor, offset, size)
    else:
        for start in range(0, size, _ZEROS_BYTES):
            os.write(descriptor, bytes(min(_ZEROS_BYTES, size - start)))


def open_device(path: Path) -> BinaryIO:
    """Open a device or a named pipe for writing. A pipe without a reader fails with ENXIO."""
    if sys.platform == "win32":
        descriptor = os.open(path, os.O_WRONLY | os.O_BINARY)
    else:
        descriptor = os.open(path, os.O_WRONLY | os.O_NONBLOCK | os.O_NOCTTY)
        os.set_blocking(descriptor, True)
    return os.fdopen(descriptor, "wb", buffering=0)


def memory_file(name: str) -> int:
    """Return the descriptor of a new file without a path, in memory if possible."""
    # Some builds of Python for Linux, such as that of conda-forge, lack the function too.
    if create := getattr(os, "memfd_create", None):
        return int(create(name))
    with tempfile.TemporaryFile() as file:
        return os.dup(file.fileno())


def handle_of(descriptor: int) -> int:
    """The number by which a child process inherits a file or a pipe."""
    if sys.platform == "win32":
        descriptor = msvcrt.get_osfhandle(descriptor)
    return descriptor


def inherited(handle: int) -> int:
    """Undo `handle_of` in the child. Its own children do not inherit the file."""
    if sys.platform == "win32":
        handle = msvcrt.open_osfhandle(handle, 0)
    os.set_inheritable(handle, False)
    return handle


def write_unless_full(descriptor: int, line: bytes, *, timeout_seconds: float) -> None:
    """Write a line. If a full pipe or a paused terminal blocks, stop waiting after the timeout."""

    def write() -> None:
        with contextlib.suppress(OSError):
            os.write(descriptor, line)

    thread = threading.Thread(target=write, daemon=True)  # Windows can `select` only sockets.
    thread.start()
    thread.join(timeout_seconds)


def state_home() -> Path:
    """The directory in which this user's commands leave files for each other."""
    return Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state", "quorate")


def write_all(descriptor: int, content: bytes) -> None:
    """Write all of *content*, even if the system takes it in parts."""
    view = memoryview(content)
    while view:
        view = view[os.write(descriptor, view) :]
