"""Where a backup is written: a file, a pipe, or another implementation of `Target`.

Targets do not look at the bytes; `saving.save` checks them. All their methods block.
"""

from __future__ import annotations

import asyncio
import errno
import os
import stat
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from typing import BinaryIO, Protocol

from quorate.base.drafts import open_draft
from quorate.base.errors import StorageError
from quorate.base.system.files import open_device
from quorate.base.system.volumes import describe_error

_READER_SECONDS = 0.05  # How often to check whether a named pipe has a reader.
_DRAFT_NAME_BYTES = 200  # File systems allow 255, and a draft's name has a random end.


class Writing(Protocol):
    """One attempt to write a backup. Its methods raise `OSError` or `StorageError`."""

    def add(self, part: bytes) -> None:
        """Append *part*."""

    def commit(self) -> int:
        """Make the backup durable and give it its name. Return how many bytes were stored."""

    def discard(self) -> None:
        """Delete what was written, if that is possible. Does nothing after `commit`."""


class Target(ABC):
    """The place of one backup."""

    name: str  # For messages.

    @abstractmethod
    def begin(self) -> Writing:
        """Start an attempt."""

    @abstractmethod
    def is_taken(self) -> bool:
        """Whether a commit may replace something."""

    @property
    def sent_bytes(self) -> int:
        """How many bytes were sent irrevocably. Unless this is 0, no new attempt may begin."""
        return 0


class File(Target):
    """A regular file. It is replaced only at the commit."""

    def __init__(self, path: Path, *, is_in_own_directory: bool = False) -> None:
        self.name = str(path)
        self._path = path
        self._own_directory = path.parent if is_in_own_directory else None

    def begin(self) -> Writing:
        if self._path.is_dir():
            raise StorageError(f"cannot write {self.name}: it is a directory")
        with write_errors(self.name, own_directory=self._own_directory):
            return _FileWriting(self._path)

    def is_taken(self) -> bool:
        return self._path.exists()


class Pipe(Target):
    """A target that cannot take back what it was given: a pipe, a device, or an open file."""

    def __init__(self, file: BinaryIO, name: str) -> None:
        self.name = name
        self._file = file
        self._sent_bytes = 0

    def begin(self) -> Writing:
        return self

    def is_taken(self) -> bool:
        return False

    @property
    def sent_bytes(self) -> int:
        return self._sent_bytes

    def add(self, part: bytes) -> None:
        rest = memoryview(part)
        while rest:
            count = self._file.write(rest)
            if count is None:  # The file is not in blocking mode, and is full.
                raise BlockingIOError(errno.EAGAIN, os.strerror(errno.EAGAIN))
            self._sent_bytes += count
            rest = rest[count:]
        self._file.flush()

    def commit(self) -> int:
        return self._sent_bytes

    def discard(self) -> None:
        """Do nothing, because the reader has the bytes already."""


@asynccontextmanager
async def opened(target: Path | BinaryIO | Target) -> AsyncIterator[Target]:
    """Provide the target for a path or an open file. Pipes, devices and links are not replaced.

    For a named pipe, this waits until it has a reader.

    Raises:
        StorageError: *target* cannot be opened.
    """
    if isinstance(target, Target):
        yield target
        return
    if not isinstance(target, Path):
        yield Pipe(target, str(getattr(target, "name", "the stream")))
        return
    with write_errors(str(target)):
        while (destination := await asyncio.to_thread(_open, target)) is None:  # noqa: ASYNC110
            await asyncio.sleep(_READER_SECONDS)
    if isinstance(destination, Path):
        yield File(destination)
        return
    with destination:
        yield Pipe(destination, str(target))


@contextmanager
def write_errors(name: str, *, own_directory: Path | None = None) -> Iterator[None]:
    """Turn an `OSError` into a `StorageError` that names the target."""
    try:
        yield
    except OSError as error:
        reason = describe_error(error, own_directory=own_directory)
        raise StorageError(f"cannot write {name}: {reason}") from error


def _open(path: Path) -> Path | BinaryIO | None:
    """Return the file to replace, the open pipe or device, or None for a pipe without a reader."""
    mode = path.stat().st_mode if path.exists() else stat.S_IFREG
    if stat.S_ISREG(mode) or stat.S_ISDIR(mode):
        return Path(os.path.realpath(path)) if path.is_symlink() else path
    try:
        # A blocking open of a pipe could not be cancelled.
        return open_device(path)
    except OSError as error:
        if error.errno == errno.ENXIO and stat.S_ISFIFO(mode):
            return None
        raise


class _FileWriting:
    """Writes `.NAME.RANDOM.tmp` beside the file."""

    def __init__(self, path: Path) -> None:
        start = os.fsencode(path.name)[:_DRAFT_NAME_BYTES].decode(errors="ignore")
        self._draft = open_draft(path.parent, prefix=f".{start}.")
        self._name = path.name
        self._size = 0

    def add(self, part: bytes) -> None:
        self._draft.add(part)
        self._size += len(part)

    def commit(self) -> int:
        self._draft.commit(self._name)
        return self._size

    def discard(self) -> None:
        self._draft.discard()
