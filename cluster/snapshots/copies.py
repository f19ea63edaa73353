"""Streams a snapshot file as a backup, and saves such a stream to a file or a pipe.

The checksums are verified both when the snapshot is read and when the backup is written. A file is
renamed to its final name only when it is complete and durable.
"""

from __future__ import annotations

import asyncio
import errno
import logging
import os
import stat
from collections.abc import AsyncIterator, Iterable, Iterator
from concurrent.futures import Executor, ThreadPoolExecutor
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from typing import BinaryIO

from quorate.cluster import body_frames
from quorate.cluster.bodies.live_list import LiveList
from quorate.cluster.bodies.pack import batches
from quorate.cluster.bodies.store import FETCH_SECONDS, BodyStore
from quorate.cluster.errors import BackupIncomplete, StorageDamaged, StorageError
from quorate.cluster.raft.storage import Draft, open_draft
from quorate.cluster.snapshots.file import (
    END,
    MAGIC,
    READ_BYTES,
    FrameDamaged,
    FrameReader,
    frame,
    index_of,
)
from quorate.cluster.state_machine.payloads import Stored

logger = logging.getLogger(__name__)

_READER_SECONDS = 0.05  # How often to check whether a named pipe has a reader.


class SnapshotCopy:
    """A consistent copy of the state: one snapshot file, and the bodies that it lists."""

    def __init__(self, bodies: BodyStore, name: str, thread: Executor) -> None:
        self._bodies = bodies
        self._storage = bodies.packs.storage
        self._thread = thread
        self.name = name
        self.log_index = index_of(name)  # The last entry that it contains.

    async def parts(self) -> AsyncIterator[bytes]:
        """Yield the bytes of a backup. It lacks only bodies that all members are known to lack.

        Raises:
            StorageError: a file is damaged, and no peer could help. The bytes that were already
                yielded must be discarded.
        """
        live, start = LiveList(), MAGIC
        async for content in self.contents():
            live.feed(content)
            yield start + frame(content)
            start = b""
        wanted = (stored for stored in live.references if stored not in live.carried)
        async for part in self._with_bodies(wanted):
            yield part
        for number, manifests in live.archived.ranges.items():
            read = live.carried | await self._load([m for m in manifests if m not in live.carried])
            archived, _ = await self._bodies.on_thread(live.archived.in_range, number, read.get)
            archived = [stored for stored in archived if stored not in live.carried]
            yield frame(body_frames.pack_owed(len(archived)))
            async for part in self._with_bodies(archived):
                yield part
        if self._bodies.lost:
            logger.error("the backup lacks %d bodies that no member has", len(self._bodies.lost))
        yield END

    async def _with_bodies(self, bodies: Iterable[Stored]) -> AsyncIterator[bytes]:
        for batch in batches(bodies, READ_BYTES):
            for content in body_frames.pack_bodies((await self._load(batch)).items()):
                yield frame(content)

    async def _load(self, bodies: list[Stored]) -> dict[Stored, bytes]:
        found = await self._bodies.load(bodies, timeout_seconds=FETCH_SECONDS)
        for stored in bodies:
            if stored not in found and stored not in self._bodies.lost:
                raise StorageError(f"body {stored.number} cannot be read from any node")
        return found

    async def file_parts(self) -> AsyncIterator[bytes]:
        """Yield the file's bytes in order.

        Raises:
            StorageDamaged: the file is damaged. The bytes that were already yielded must be
                discarded.
        """
        reader, offset = FrameReader(), 0
        while part := (await self._read(reader, offset))[0]:
            offset += len(part)
            yield part

    async def contents(self) -> AsyncIterator[bytes]:
        """Yield the content of each frame.

        Raises:
            StorageDamaged: as in `file_parts`.
        """
        reader, offset = FrameReader(), 0
        while not reader.is_whole:
            part, contents = await self._read(reader, offset)
            offset += len(part)
            for content in contents:
                yield content

    async def _read(self, reader: FrameReader, offset: int) -> tuple[bytes, list[bytes]]:
        """The next bytes of the file, and the content of the frames that they complete."""

        def read() -> tuple[bytes, list[bytes]]:
            part = self._storage.read_at(self.name, offset, READ_BYTES)
            if not part:
                reader.finish()
            return part, list(reader.feed(part))

        path = self._storage.path(self.name)
        try:
            return await asyncio.get_running_loop().run_in_executor(self._thread, read)
        except FrameDamaged as error:
            raise StorageDamaged(f"{path} is {error}") from None
        except OSError as error:
            raise StorageDamaged(f"{path} cannot be read: {error.strerror}") from error


class Pipe:
    """A target that cannot take back what it was given: a pipe, a device, or an open file."""

    def __init__(self, file: BinaryIO, name: str) -> None:
        self.name = name
        self.written_bytes = 0
        self._file = file

    def write(self, part: bytes) -> None:
        """Write all of *part*. This blocks."""
        rest = memoryview(part)
        while rest:
            count = self._file.write(rest)
            if count is None:  # The file is not in blocking mode, and is full.
                raise BlockingIOError(errno.EAGAIN, os.strerror(errno.EAGAIN))
            self.written_bytes += count
            rest = rest[count:]
        self._file.flush()


@asynccontextmanager
async def opened(target: Path | BinaryIO) -> AsyncIterator[Path | Pipe]:
    """Prepare *target* for `save`, which must not replace a named pipe, a device or a link.

    For a named pipe, this waits until it has a reader.

    Raises:
        StorageError: *target* cannot be opened.
    """
    if not isinstance(target, Path):
        yield Pipe(target, str(getattr(target, "name", "the stream")))
        return
    with _explained(str(target)):
        while (found := await asyncio.to_thread(_open, target)) is None:  # noqa: ASYNC110
            await asyncio.sleep(_READER_SECONDS)
    if isinstance(found, Path):
        yield found
        return
    with found:
        yield Pipe(found, str(target))


def _open(path: Path) -> Path | BinaryIO | None:
    """Return the file to replace, the open pipe or device, or None for a pipe without a reader."""
    mode = path.stat().st_mode if path.exists() else stat.S_IFREG
    if stat.S_ISREG(mode) or stat.S_ISDIR(mode):
        return Path(os.path.realpath(path)) if path.is_symlink() else path
    try:
        # A blocking open of a pipe could not be cancelled.
        descriptor = os.open(path, os.O_WRONLY | os.O_NONBLOCK | os.O_NOCTTY)
    except OSError as error:
        if error.errno == errno.ENXIO and stat.S_ISFIFO(mode):
            return None
        raise
    os.set_blocking(descriptor, True)
    return os.fdopen(descriptor, "wb", buffering=0)


async def save(parts: AsyncIterator[bytes], target: Path | Pipe) -> int:
    """Write a backup to *target*, and return its size.

    An existing file is replaced only once the backup is complete. A pipe gets the bytes as they
    arrive, so after an error it may have got a part of the backup.

    Raises:
        BackupIncomplete: the backup was saved, but lacks bodies.
        StorageDamaged: the backup is damaged or cut short.
        StorageError: the file cannot be written, for example because the disk is full.
    """
    loop, size = asyncio.get_running_loop(), 0
    file = _BackupFile(target)
    thread = ThreadPoolExecutor(1, thread_name_prefix="backup")
    try:
        await loop.run_in_executor(thread, file.open)
        async for part in parts:
            await loop.run_in_executor(thread, file.add, part)
            size += len(part)
        await loop.run_in_executor(thread, file.commit)
    finally:
        # Clean up on the writing thread, so that this waits for any write that is still running
        # after a cancellation.
        await loop.run_in_executor(thread, file.discard)
        thread.shutdown(wait=False)
    check_bodies(file.missing_bodies)
    return size


def check_bodies(missing: int) -> None:
    """Raise `BackupIncomplete` if a backup lacks any bodies."""
    if missing:
        raise BackupIncomplete(
            f"the backup can be restored, but the data or results of some tasks were damaged when "
            f"it was made (missing bodies: {missing:,}). Keep your older backups"
        )


class _BackupFile:
    """A backup that is being checked and written. All methods block."""

    def __init__(self, target: Path | Pipe) -> None:
        self._target = target
        self._name = target.name if isinstance(target, Pipe) else str(target)
        self._reader = FrameReader()
        self._draft: Draft | None = None
        self.missing_bodies = 0

    def open(self) -> None:
        if isinstance(self._target, Pipe):
            return
        if self._target.is_dir():
            raise StorageError(f"cannot write {self._name}: it is a directory")
        with _explained(self._name):
            self._draft = open_draft(self._target.parent, prefix=f".{self._target.name[:100]}.")

    def add(self, part: bytes) -> None:
        with _explained(self._name):
            self.missing_bodies += sum(map(body_frames.owed_bodies, self._reader.feed(part)))
            if isinstance(self._target, Pipe):
                self._target.write(part)
            else:
                assert self._draft is not None, "open() was called"
                self._draft.add(part)

    def commit(self) -> None:
        with _explained(self._name):
            self._reader.finish()
            if self._draft is not None:
                self._draft.commit(self._target.name)

    def discard(self) -> None:
        if self._draft is not None:
            self._draft.discard()


@contextmanager
def _explained(name: str) -> Iterator[None]:
    try:
        yield
    except FrameDamaged as error:
        raise StorageDamaged(f"the backup is {error}") from None
    except OSError as error:
        raise StorageError(f"cannot write {name}: {error.strerror or error}") from error
