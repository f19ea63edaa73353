"""Finds and repairs damaged files while the node runs, so that the disk is intact at a restart.

Only the repair of a pack (a file of large values) needs another node: see `bodies/collector.py`.
The state is in memory, so a damaged snapshot is simply replaced by a new one. A damaged log segment
is deleted after a new snapshot and a new segment have replaced everything in it. Until a repair is
complete, the node would refuse to start.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Coroutine
from concurrent.futures import Executor
from contextlib import AbstractAsyncContextManager
from functools import partial
from typing import Any, Protocol

from quorate.base.errors import StorageError
from quorate.cluster.bodies.store import BodyStore
from quorate.cluster.raft import disk_records, identity
from quorate.cluster.raft.driver import Driver
from quorate.cluster.raft.segments import Checksum
from quorate.cluster.raft.storage import Storage, body_of
from quorate.cluster.snapshots import file
from quorate.cluster.snapshots.copies import SnapshotCopy

logger = logging.getLogger(__name__)

BYTES_PER_SECOND = 20 * 1024 * 1024  # How fast files are read, so that the log's syncs stay fast.
PACK_BYTES_MAX = 1 << 30  # How much of the packs one round reads. The next round continues.


class Owner(Protocol):
    """The node's snapshots: see `compaction.Snapshots`."""

    bodies: BodyStore

    def collect(self) -> None: ...
    def kept(self, index: int) -> AbstractAsyncContextManager[SnapshotCopy]: ...

    async def cut_before(self, index: int) -> None: ...

    def run(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]: ...


class Scrubber:
    """Reads all files of the data directory at intervals, and repairs those that are damaged."""

    def __init__(
        self, owner: Owner, driver: Driver, storage: Storage, thread: Executor, seconds: float
    ) -> None:
        self._owner = owner
        self._driver = driver
        self._engine = driver.engine
        self._log = driver.engine.log
        self._storage = storage
        self._thread = thread
        self._seconds = seconds
        self._loop = asyncio.get_running_loop()
        self._next_at = self._loop.time() + seconds
        self._task: asyncio.Task[None] | None = None
        self._last_pack = ""  # The name of the pack that was checked last; empty before the first.
        self.damage_found = 0  # How many damaged files were found since the node started.

    def poll(self) -> None:
        """Begin to check the files if that is due. Called often."""
        if self._loop.time() >= self._next_at and (self._task is None or self._task.done()):
            self._next_at = self._loop.time() + self._seconds
            self._task = self._owner.run(self._scrub())

    def hurry(self) -> None:
        """Check the files as soon as possible, because one of them could not be read."""
        self._next_at = self._loop.time()

    def found(self, what: object) -> None:
        """Count and log that a file is damaged."""
        self.damage_found += 1
        logger.warning("%s. The node repairs this; check the disk", what)

    async def _scrub(self) -> None:
        steps = self._check_small_files, self._check_log, self._check_snapshot, self._check_packs
        for step in steps:
            try:
                await step()
            except (StorageError, OSError) as error:
                logger.error("cannot repair the data directory: %s", error)  # noqa: TRY400

    async def _check_small_files(self) -> None:
        storage, memory = self._storage, self._engine.memory
        if not await self._on_thread(lambda: self._has_checksum(identity.FILE)):
            self.found(f"{storage.path(identity.FILE)} is damaged")
            correct = identity.Identity(memory.node_id, memory.incarnation)
            await self._on_thread(lambda: identity.write(storage, correct))
        if not await self._on_thread(lambda: self._has_checksum(disk_records.FILE)):
            self.found(f"{storage.path(disk_records.FILE)} is damaged")
            memory.is_changed = True  # This makes the node write the file again.

    def _has_checksum(self, name: str) -> bool:
        try:
            self._storage.drop_cached(name)
            return body_of(self._storage.read(name)) is not None
        except OSError:
            return False

    async def _check_log(self) -> None:
        for name, expected in list(self._log.checksums.items()):
            # A segment that is no longer listed was deleted while it was read.
            if not await self._is_intact(name, expected) and name in self._log.checksums:
                self.found(f"{self._storage.path(name)} is damaged")
                await self._replace_log()
                return

    async def _is_intact(self, name: str, expected: Checksum) -> bool:
        """Compare the first `expected.size` bytes. The segment may grow while it is read."""
        actual = Checksum()

        def read_next() -> Checksum:
            size = min(file.READ_BYTES, expected.size - actual.size)
            return actual.extended(self._storage.read_at(name, actual.size, size))

        try:
            await self._on_thread(lambda: self._storage.drop_cached(name))
            while (extended := await self._on_thread(read_next)) != actual:
                await asyncio.sleep((extended.size - actual.size) / BYTES_PER_SECOND)
                actual = extended
        except OSError:
            return False
        return actual == expected

    async def _replace_log(self) -> None:
        """Replace all segments by a new one and a snapshot."""
        await self._owner.cut_before(await self.new_segment())
        logger.info("the log is repaired")

    async def new_segment(self) -> int:
        """Begin a segment, and return the entry from which the log needs no earlier segment."""
        index = self._engine.applied_index
        segment = self._log.restate(index)
        self._driver.wake()
        ticked = asyncio.Event()
        # Wait until the new segment has been written: only then does it have a checksum.
        while not any(name >= segment for name in list(self._log.checksums)):
            ticked.clear()
            self._driver.after_tick(ticked.set)
            await ticked.wait()
        self._log.supersede(segment, index)
        return index

    async def _check_packs(self) -> None:
        packs = self._owner.bodies.packs
        all_packs = packs.all
        if all_packs and not self._last_pack:
            # Begin anywhere, so that a node which often restarts reaches all packs.
            self._last_pack = all_packs[self._engine.applied_index % len(all_packs)].name
        size = 0
        # The packs after `_last_pack` come first.
        for pack in sorted(all_packs, key=lambda pack: pack.name <= self._last_pack):
            if size >= PACK_BYTES_MAX:
                break
            await self._on_thread(partial(packs.check, pack))
            await asyncio.sleep(pack.size / BYTES_PER_SECOND)
            self._last_pack = pack.name
            size += pack.size
        self._owner.collect()

    async def _check_snapshot(self) -> None:
        """Read the newest snapshot. If it is damaged or missing, `kept` takes another one."""
        if self._log.first_index <= 1 and not file.names(self._storage):
            return  # The log is complete, so no snapshot is needed.
        try:
            await self._read_snapshot()
        except StorageError:  # `kept` has noted the damage, so this call gets a new snapshot.
            await self._read_snapshot()

    async def _read_snapshot(self) -> None:
        async with self._owner.kept(self._log.first_index) as copy:
            await self._on_thread(lambda: self._storage.drop_cached(copy.name))
            async for part in copy.file_parts():
                await asyncio.sleep(len(part) / BYTES_PER_SECOND)

    async def _on_thread(self, work: Callable[[], Any]) -> Any:
        return await self._loop.run_in_executor(self._thread, work)
