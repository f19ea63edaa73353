"""Streams a snapshot file as a backup, and verifies its checksums on the way."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Iterable
from concurrent.futures import Executor

from quorate.base.backups import body_frames
from quorate.base.backups.snapshot_frames import END, MAGIC, FrameDamaged, FrameReader, frame
from quorate.base.errors import StorageDamaged, StorageError
from quorate.base.values.payloads import Stored
from quorate.cluster.bodies.live_list import LiveList
from quorate.cluster.bodies.pack import batches
from quorate.cluster.bodies.store import FETCH_SECONDS, BodyStore
from quorate.cluster.snapshots.file import READ_BYTES, index_of

logger = logging.getLogger(__name__)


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
