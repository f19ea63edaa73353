"""Streams a snapshot file as a backup, and saves such a stream to a file.

The checksums are verified both when the snapshot is read and when the backup is written. A file is
renamed to its final name only when it is complete and durable.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import Executor, ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from quorate.cluster.errors import StorageDamaged, StorageError
from quorate.cluster.raft.storage import Draft, Storage, open_draft
from quorate.cluster.snapshots.file import READ_BYTES, FrameDamaged, FrameReader


class SnapshotCopy:
    """A consistent copy of the state: the bytes of one snapshot file."""

    def __init__(self, storage: Storage, name: str, thread: Executor) -> None:
        self._storage = storage
        self._name = name
        self._thread = thread
        self.size_bytes = storage.size(name)

    async def parts(self) -> AsyncIterator[bytes]:
        """Yield the file's bytes in order.

        Raises:
            StorageDamaged: the file is damaged. The bytes that were already yielded must be
                discarded.
        """
        loop, reader, offset = asyncio.get_running_loop(), FrameReader(), 0
        while part := await loop.run_in_executor(self._thread, self._read, reader, offset):
            offset += len(part)
            yield part

    def _read(self, reader: FrameReader, offset: int) -> bytes:
        part = self._storage.read_at(self._name, offset, READ_BYTES)
        try:
            if part:
                for _ in reader.feed(part):
                    pass
            else:
                reader.finish()
        except FrameDamaged as error:
            raise StorageDamaged(f"{self._storage.path(self._name)} is {error}") from None
        return part


async def save(parts: AsyncIterator[bytes], path: Path) -> int:
    """Write a backup to the file *path*, and return its size.

    An existing file is replaced only once the backup is complete.

    Raises:
        StorageDamaged: the backup is damaged or incomplete.
        StorageError: the file cannot be written, for example because the disk is full.
    """
    loop, size = asyncio.get_running_loop(), 0
    file = _BackupFile(path)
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
    return size


class _BackupFile:
    """A new backup file. All methods block."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._reader = FrameReader()
        self._draft: Draft | None = None

    def open(self) -> None:
        if self._path.is_dir():
            raise StorageError(f"cannot write {self._path}: it is a directory")
        with self._explained():
            self._draft = open_draft(self._path.parent, prefix=f".{self._path.name[:100]}.")

    def add(self, part: bytes) -> None:
        assert self._draft is not None, "open() was called"
        with self._explained():
            for _ in self._reader.feed(part):
                pass
            self._draft.add(part)

    def commit(self) -> None:
        assert self._draft is not None, "open() was called"
        with self._explained():
            self._reader.finish()
            self._draft.commit(self._path.name)

    def discard(self) -> None:
        if self._draft is not None:
            self._draft.discard()

    @contextmanager
    def _explained(self) -> Iterator[None]:
        try:
            yield
        except FrameDamaged as error:
            raise StorageDamaged(f"the backup is {error}") from None
        except OSError as error:
            raise StorageError(f"cannot write {self._path}: {error.strerror}") from error
