"""Moves a node's bodies from its memory to packs, and reads them from packs and from peers.

A body that is in no pack yet is in the log or in the newest snapshot, so no request waits for a
pack to be written. `collector.py` deletes and repairs packs.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Sequence
from concurrent.futures import Executor
from typing import NamedTuple, TypeVar

from quorate.base.errors import StorageError
from quorate.base.values.payloads import Stored
from quorate.cluster.bodies.live_list import LiveList
from quorate.cluster.bodies.manifests import Read
from quorate.cluster.bodies.memory import RecentBodies
from quorate.cluster.bodies.pack import References, batches
from quorate.cluster.bodies.packs import Packs
from quorate.cluster.bodies.peers import Peers, RunInBackground
from quorate.cluster.host import Host
from quorate.cluster.raft.driver import Driver
from quorate.cluster.state_machine.machine import StateMachine

logger = logging.getLogger(__name__)

T = TypeVar("T")

BEHIND_PACKS = 4  # With more unwritten packs than this, the log waits while they are written.
UNWRITTEN_BYTES_MAX = 256 * 1024 * 1024  # With more, a failed write stops the node.
FETCH_SECONDS = 30.0  # How long a repair, a backup or a transfer waits for each reply of a peer.
PAUSE_SECONDS = 0.25  # Before silent peers are asked again.
WRITE_PAUSE_SECONDS = 1.0  # After a failed write.


class Shortfall(NamedTuple):
    """The bodies that are still missing, and the peers that may have them but did not answer."""

    bodies: set[Stored]
    silent: set[str]
    restored: int = 0  # How many other bodies were lacking, and are stored now.


class BodyStore:
    """The bodies of one node."""

    def __init__(
        self,
        memory: RecentBodies,
        packs: Packs,
        *,
        pack_bytes: int,
        host: Host,
        driver: Driver,
        machine: StateMachine,
        log_thread: Executor,
        run: RunInBackground,
    ) -> None:
        self.memory = memory
        self.packs = packs
        self.pack_bytes = pack_bytes
        self.peers = Peers(driver, machine, read=self._read, run=run)
        self.deleting = asyncio.Lock()  # The collector holds it while it deletes.
        self.keepers = 0  # How many callers are in `keeping_packs`, or wait for it.
        self.lost: set[Stored] = set()  # Live bodies that no member had at the last repair.
        # For each range, the manifests whose bodies are known to be here. Damage resets this.
        self.checked: dict[int, set[Stored]] = {}
        self.on_missed: Callable[[], None] = lambda: None  # Called if a read misses a body.
        self.free_space: Callable[[LiveList], Awaitable[None]] | None = None  # See `Collector`.
        self.repair: Callable[[], Awaitable[None]] | None = None  # See `Collector`.
        self._run = run
        self._loop = asyncio.get_running_loop()
        self._log_thread = log_thread
        self._reader, self._writer = host.open_log_thread(), host.open_log_thread()
        self._is_writing = False
        memory.on_added = self._consider_writing
        self._consider_writing()  # The snapshot may have carried many.

    def close(self) -> None:
        """End the threads. All background tasks must have ended."""
        self._reader.shutdown()
        self._writer.shutdown()

    @contextlib.asynccontextmanager
    async def keeping_packs(self) -> AsyncIterator[None]:
        """Pause the collector after its current pack.

        A whole collection can take minutes, and the cluster may need this node for its quorum.
        """
        self.keepers += 1
        try:
            async with self.deleting:
                yield
        finally:
            self.keepers -= 1

    async def load(
        self, bodies: Sequence[Stored], /, *, timeout_seconds: float
    ) -> dict[Stored, bytes]:
        """Read *bodies*, and leave out those that no member has or sends within the time limit."""
        found = await self._read(bodies)
        until = self._loop.time() + timeout_seconds
        while missing := [stored for stored in bodies if stored not in found]:
            # One frozen peer must leave time to ask another.
            fetched = await self.peers.fetch(missing, timeout_seconds=timeout_seconds / 3)
            found |= fetched.bodies
            is_final = len(fetched.bodies) == len(missing) or not fetched.silent
            if is_final or self._loop.time() + PAUSE_SECONDS >= until:
                break
            await asyncio.sleep(PAUSE_SECONDS)
        for stored, content in found.items():
            self.memory.cache(stored, content)
        return found

    async def are_lost(self, bodies: Sequence[Stored], /, *, timeout_seconds: float) -> bool:
        """Whether no member has *bodies*. For newly found damage, this waits for a repair."""
        if self.repair is not None and not self.lost.issuperset(bodies):
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(timeout_seconds):
                    await self.repair()
        return self.lost.issuperset(bodies)

    async def receive(self, live: LiveList, sender: str) -> Shortfall:
        """Like `complete`, for a snapshot that is about to replace this node's state.

        The disk may be too small for the bodies of both states. In that case, this first deletes
        the bodies that the new snapshot does not list. The caller must be in `keeping_packs`.
        """
        try:
            return await self.complete(live, first=sender)
        except OSError as error:
            if error.errno != errno.ENOSPC or self.free_space is None:
                raise
        await self.free_space(live)
        return await self.complete(live, first=sender)

    async def complete(self, live: LiveList, *, first: str | None = None) -> Shortfall:
        """Store in packs what a snapshot needs and does not carry. *first* is the preferred peer.

        *first* is given only for a received snapshot, whose sender it is. Then `checked` is not
        trusted or filled, and the search stops as soon as that peer is silent.

        Raises:
            OSError: a pack cannot be written.
        """
        shortfall = await self._complete(live.references, live, Shortfall(set(), set()), first)
        if first is not None or shortfall.restored or self.packs.damaged:
            self.checked.clear()
        ranges, read = live.archived.ranges, self.reader_for(live)
        self.checked = {number: done for number, done in self.checked.items() if number in ranges}
        for number, manifests in ranges.items():
            if first in shortfall.silent or self.checked.get(number, set()).issuperset(manifests):
                continue
            bodies, is_whole = await self.on_thread(live.archived.in_range, number, read)
            shortfall = await self._complete(References.of(bodies), live, shortfall, first)
            if is_whole and first is None and shortfall.bodies.isdisjoint(bodies):
                self.checked[number] = set(manifests)
        return shortfall

    def reader_for(self, live: LiveList) -> Read:
        """A blocking function that reads a body of the snapshot from this node."""
        return lambda stored: (
            live.carried.get(stored)
            or self.memory.get(stored)
            or self.packs.read([stored]).get(stored)
        )

    async def _complete(
        self, wanted: References, live: LiveList, shortfall: Shortfall, first: str | None
    ) -> Shortfall:
        """Write those of *wanted* that no pack has. Return *shortfall* with the outcome added."""
        # Note these before the search: they may be written during it, and then seem to be lacking.
        waiting = live.carried.keys() & self.memory.waiting.keys()
        unpacked = await self.on_thread(self.packs.lacking, wanted)
        lacking = (stored for stored in unpacked if stored not in waiting)
        for batch in batches(self._not_carried(lacking, live), self.pack_bytes):
            found = await self._read_here(batch)
            missing = [stored for stored in batch if stored not in found]
            fetched = await self.peers.fetch(missing, timeout_seconds=FETCH_SECONDS, first=first)
            await self.on_thread(self.packs.write, found | fetched.bodies)
            restored = shortfall.restored + len(found) + len(fetched.bodies)
            shortfall = shortfall._replace(restored=restored)
            if len(fetched.bodies) < len(missing):
                shortfall.bodies.update(body for body in missing if body not in fetched.bodies)
                shortfall.silent.update(fetched.silent)
            if first in shortfall.silent:
                break
        return shortfall

    async def on_thread(self, work: Callable[..., T], *arguments: object) -> T:
        """Do blocking work for which no request waits."""
        return await self._loop.run_in_executor(self._writer, work, *arguments)

    def _not_carried(self, lacking: Iterable[Stored], live: LiveList) -> Iterator[Stored]:
        """Yield the bodies that the snapshot does not carry, and hold the others as unwritten."""
        for stored in lacking:
            if stored in live.carried:
                self.memory.add(stored, live.carried[stored])
            else:
                yield stored

    async def _read(self, bodies: Sequence[Stored]) -> dict[Stored, bytes]:
        """Read from this node. If a body is missing and not known as lost, also start a repair."""
        found = await self._read_here(bodies)
        if any(stored not in found and stored not in self.lost for stored in bodies):
            self.checked.clear()
            self.on_missed()
        return found

    async def _read_here(self, bodies: Sequence[Stored]) -> dict[Stored, bytes]:
        found = {stored: content for stored in bodies if (content := self.memory.get(stored))}
        if cold := [stored for stored in bodies if stored not in found]:
            found |= await self._loop.run_in_executor(self._reader, self.packs.read, cold)
        return found

    def _consider_writing(self) -> None:
        if self.memory.waiting_bytes >= self.pack_bytes and not self._is_writing:
            self._is_writing = True
            self._run(self._write_all())

    async def _write_all(self) -> None:
        while self.memory.waiting_bytes >= self.pack_bytes:
            try:
                await self._write_oldest()
            except OSError as error:
                problem = f"cannot write a pack to {self.packs.storage.path('')}: {error}"
                if self.memory.waiting_bytes > UNWRITTEN_BYTES_MAX:
                    raise StorageError(problem) from error
                logger.warning("%s", problem)
                await asyncio.sleep(WRITE_PAUSE_SECONDS)
        self._is_writing = False

    async def _write_oldest(self) -> None:
        await self.write(next(batches(self.memory.waiting, self.pack_bytes)))

    async def write(self, unwritten: Iterable[Stored]) -> None:
        """Move these bodies from the memory to a pack. Raises `OSError`."""
        bodies = {stored: self.memory.waiting[stored] for stored in unwritten}
        is_behind = self.memory.waiting_bytes > BEHIND_PACKS * self.pack_bytes
        # Using the log's thread holds up new entries, so that the packs can catch up.
        thread = self._log_thread if is_behind else self._writer
        await self._loop.run_in_executor(thread, self.packs.write_new, bodies)
        # Until now, a snapshot had to carry them.
        for stored, content in bodies.items():
            self.memory.release(stored)
            self.memory.cache(stored, content)
