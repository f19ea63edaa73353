"""Streams a snapshot file as a backup, and saves such a stream to a target.

The checksums are verified both when the snapshot is read and when the backup is written. A file is
renamed to its final name only when it is complete and durable.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Iterable, Iterator
from concurrent.futures import Executor
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from quorate.base.errors import BackupDiscarded, BackupIncomplete, StorageDamaged, StorageError
from quorate.base.values.payloads import Stored
from quorate.cluster import body_frames
from quorate.cluster.bodies.live_list import LiveList
from quorate.cluster.bodies.pack import batches
from quorate.cluster.bodies.store import FETCH_SECONDS, BodyStore
from quorate.cluster.daemon_thread import DaemonThread
from quorate.cluster.snapshots.file import (
    END,
    MAGIC,
    READ_BYTES,
    FrameDamaged,
    FrameReader,
    frame,
    index_of,
)
from quorate.cluster.snapshots.targets import File, Target, Writing, write_errors

logger = logging.getLogger(__name__)

DISCARD_SECONDS = 5.0  # How long to wait for the cleanup of a target that hangs.


class SnapshotCopy:
    """A consistent copy of the state: one snapshot file, and the bodies that it lists."""

    def __init__(self, bodies: BodyStore, name: str, thread: Executor) -> None:
        self._bodies = bodies
        self._storage = bodies.packs.storage
        self._thread = thread
        self.name = name
        self.log_index = index_of(name)  # The last entry that the snapshot contains.

    async def parts(self) -> AsyncIterator[bytes]:
        """Yield the bytes of a backup. It lacks only bodies that all members are known to lack.

        Raises:
            StorageError: a file is damaged, and no peer could help. The bytes that were already
                yielded must be discarded.
        """
        live = LiveList()
        start = MAGIC
        async for content in self.contents():
            live.feed(content)
            yield start + frame(content)
            start = b""
        remaining = (stored for stored in live.references if stored not in live.carried)
        async for part in self._with_bodies(remaining):
            yield part
        # The snapshot does not list the bodies of archived tasks: the blocks' manifests do. They
        # follow one range of body numbers at a time, each after a frame that announces their count.
        for number, manifests in live.archived.ranges.items():
            to_load = [manifest for manifest in manifests if manifest not in live.carried]
            loaded = live.carried | await self._load(to_load)
            archived, _ = await self._bodies.on_thread(live.archived.in_range, number, loaded.get)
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
        loaded = await self._bodies.load(bodies, timeout_seconds=FETCH_SECONDS)
        unread = [stored for stored in bodies if stored not in loaded]
        if not await self._bodies.are_lost(unread, timeout_seconds=FETCH_SECONDS):
            raise StorageError(f"body {unread[0].number} cannot be read from any node")
        return loaded

    async def file_parts(self) -> AsyncIterator[bytes]:
        """Yield the file's bytes in order.

        Raises:
            StorageDamaged: the file is damaged. The bytes that were already yielded must be
                discarded.
        """
        reader, offset = FrameReader(), 0
        while True:
            part, _ = await self._read(reader, offset)
            if not part:
                return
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


async def save(
    parts: AsyncIterator[bytes], target: Path | Target, *, must_be_whole: bool = False
) -> int:
    """Write a backup to *target*, and return its size there.

    An existing file is replaced only by a backup that is complete and has all bodies. A pipe gets
    the bytes as they arrive, so after an error it may have received a part of the backup.

    Raises:
        BackupIncomplete: the backup was saved, but lacks bodies.
        BackupDiscarded: the backup lacks bodies, and *must_be_whole* is true or the target exists.
        StorageDamaged: the backup is damaged or cut short.
        StorageError: the file cannot be written, for example because the disk is full.
    """
    file = _BackupFile(File(target) if isinstance(target, Path) else target)
    with DaemonThread("backup") as thread:
        try:
            await thread.call(file.open)
            async for part in parts:
                await thread.call(file.add, part)
            size = await thread.call(partial(file.commit, must_be_whole=must_be_whole))
        finally:
            # Clean up on the writing thread, after any write that a cancellation has left running.
            await asyncio.wait([thread.call(file.discard)], timeout=DISCARD_SECONDS)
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

    def __init__(self, target: Target) -> None:
        self._target = target
        self._reader = FrameReader()
        self._writing: Writing | None = None
        self.missing_bodies = 0

    def open(self) -> None:
        with self._translate_errors():
            self._writing = self._target.begin()

    def add(self, part: bytes) -> None:
        assert self._writing is not None, "open() was called"
        with self._translate_errors():
            self.missing_bodies += sum(map(body_frames.owed_bodies, self._reader.feed(part)))
            self._writing.add(part)

    def commit(self, *, must_be_whole: bool) -> int:
        assert self._writing is not None, "open() was called"
        with self._translate_errors():
            self._reader.finish()
            if self.missing_bodies and (must_be_whole or self._target.is_taken()):
                raise BackupDiscarded(
                    f"{self._target.name} was not replaced, because the data or results of some "
                    f"tasks are damaged (missing bodies: {self.missing_bodies:,}). Keep it, and "
                    "save the new backup under another name"
                )
            return self._writing.commit()

    def discard(self) -> None:
        if self._writing is not None:
            self._writing.discard()

    @contextmanager
    def _translate_errors(self) -> Iterator[None]:
        try:
            with write_errors(self._target.name):
                yield
        except FrameDamaged as error:
            raise StorageDamaged(f"the backup is {error}") from None
