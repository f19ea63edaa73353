"""Makes a node's packs agree with its snapshots: deletes dead bodies, and fetches missing ones.

References are not counted. No command revives a dead body, so the state can refer only to bodies
that its last snapshot or that snapshot's manifests list, and to newer bodies. All other bodies are
dead, unless an older snapshot that is still being read lists them.
"""

from __future__ import annotations

import asyncio
import copy
import logging
from collections.abc import Awaitable, Callable, Collection, Sequence

from quorate.base.errors import StorageError
from quorate.base.values.payloads import Stored, digest_of, pack_reference
from quorate.cluster.bodies.live_list import LiveList
from quorate.cluster.bodies.pack import Pack, References, batches, size_of
from quorate.cluster.bodies.peers import RunInBackground
from quorate.cluster.bodies.store import FETCH_SECONDS, BodyStore, Shortfall

logger = logging.getLogger(__name__)

DEAD_SHARE_MAX = 1 / 3  # A pack with more dead bytes is rewritten. The disk quota relies on this.
SMALL_SHARE = 1 / 4  # Neighbours that are smaller than this share of a full pack are merged.
PAUSE_SECONDS = 0.5  # Between two collections.


class Collector:
    """Runs a round of collection and repair after each snapshot, and when a read misses a body."""

    def __init__(
        self,
        store: BodyStore,
        *,
        read_lists: Callable[[], Awaitable[list[LiveList]]],
        take_snapshot: Callable[[], Awaitable[object]],
        on_damage: Callable[[str], None],
        run: RunInBackground,
    ) -> None:
        self._store = store
        self._packs = store.packs
        self._read_lists = read_lists  # The live lists of all snapshots, the oldest first.
        self._take_snapshot = take_snapshot
        self._on_damage = on_damage
        self._run = run
        self._is_due = self._is_running = False
        self._next_round = asyncio.Event()  # Set when the next round has ended.
        # While there are any, no pack may keep a dead body. It is a count, so that a round can
        # subtract those that it began with, and leave later requests to the next round.
        self._erasures_due = 0
        self._reported: set[Pack] = set()  # The damaged packs that `on_damage` knows of.
        # A cache of each pack's `_liveness_digest` and live share. The digest rarely changes.
        self._live_shares: dict[Pack, tuple[bytes, float]] = {}
        self._is_uncertain = False  # Set if a manifest was unreadable, so bodies were kept.
        self.missing: set[Stored] = set()  # The live bodies that the last repair could not get.
        store.on_missed = self.start
        store.free_space = self._free_space
        store.repair = self._repair

    def start(self, *, erases: bool = False) -> None:
        """Collect soon. With *erases*, leave no dead body, even in a pack that is mostly live."""
        self._is_due = True
        if erases:
            self._erasures_due += 1
        if not self._is_running:
            self._is_running = True
            self._run(self._work())

    async def erase(self) -> bool:
        """Delete all dead bodies. Return whether none is left, and no older snapshot either."""
        self._erasures_due += 1
        await self._repair()
        return not self._erasures_due and not self._packs.damaged

    async def _repair(self) -> None:
        """Wait for a round that begins after all the damage that has been found so far."""
        next_round = self._next_round
        self.start()
        await next_round.wait()

    async def _free_space(self, newer: LiveList) -> None:
        """Delete what a newer snapshot does not list, although this node's state still needs it.

        That snapshot is committed, so these bodies are dead on the leader. If the transfer fails,
        this node lacks only data of removed tasks, until it has caught up.
        """
        store = self._store
        live = copy.copy(newer)  # The copy also carries the manifests for one pack at a time.
        logger.warning("the disk is full; deleting the data of tasks that the cluster has removed")
        for pack in self._packs.all:
            # The new manifests may not be on this disk yet.
            manifests = newer.archived.near(pack.first, pack.last)
            unread = [manifest for manifest in manifests if manifest not in newer.carried]
            fetched = await store.load(unread, timeout_seconds=FETCH_SECONDS)
            live.carried = newer.carried | fetched
            kept = await store.on_thread(self._to_move, pack, [live], 0)  # Allow no dead bytes.
            if kept == []:
                await store.on_thread(self._packs.remove, pack)
            elif kept is not None:
                await self._rewrite([(pack, kept)])

    async def _work(self) -> None:
        while self._is_due:
            self._is_due = False
            this_round, self._next_round = self._next_round, asyncio.Event()
            try:
                await self._collect_and_repair()
            except (StorageError, OSError) as error:
                logger.warning("cannot delete or repair packs: %s", error)
            this_round.set()
            await asyncio.sleep(PAUSE_SECONDS)
        self._is_running = False

    async def _collect_and_repair(self) -> None:
        if self._report_damage():
            await self._rescue_carried()
            await self._take_snapshot()  # The damaged bodies may be newer than the last one.
        shortfall = await self._collect()
        if not shortfall.bodies <= self.missing:
            await self._take_snapshot()  # The peers may have deleted them because they are dead.
            shortfall = await self._collect()
        if not shortfall.bodies <= self.missing:
            logger.error(
                "the data of tasks is missing: %d bodies are damaged on this node, and %s",
                len(shortfall.bodies),
                f"{min(shortfall.silent)} does not answer"
                if shortfall.silent
                else "no member has them",
            )
        if self._packs.damaged - self._reported:  # This round has found more damage.
            self._is_due = True
        self.missing = shortfall.bodies
        # While a peer is silent, it may have the bodies, so no further body counts as lost.
        self._store.lost = self._store.lost & self.missing if shortfall.silent else self.missing

    async def _rescue_carried(self) -> None:
        """Hold in memory the bodies of which only a snapshot has an intact copy.

        The next snapshot then carries them again.
        """
        for live in await self._read_lists():
            intact = await self._store.on_thread(self._packs.read, live.carried)
            for stored, content in live.carried.items():
                if stored not in intact:
                    self._store.memory.add(stored, content)

    def _report_damage(self) -> bool:
        """Report the newly damaged packs, and return whether there are any."""
        before, self._reported = self._reported, self._packs.damaged.copy()
        for pack in sorted(self._reported - before):
            self._on_damage(f"{self._packs.storage.path(pack.name)} is damaged or missing")
        return not self._reported <= before

    async def _collect(self) -> Shortfall:
        """Delete dead bodies, then fetch the missing ones. Return what is still missing."""
        erasures = self._erasures_due
        lists = await self._sweep(dead_share_max=0 if erasures else DEAD_SHARE_MAX)
        if not lists:
            return Shortfall(set(), set())
        # An older snapshot or an unreadable manifest may have kept dead bodies.
        if len(lists) == 1 and not self._is_uncertain:
            self._erasures_due -= erasures
        was_damage_known = bool(self._packs.damaged or self.missing)
        shortfall = await self._store.complete(lists[-1])
        if shortfall.restored and not was_damage_known:  # A pack vanished while the node was down.
            directory = self._packs.storage.path("")
            self._on_damage(f"{shortfall.restored} bodies are missing in {directory}")
        async with self._store.deleting:
            await self._store.on_thread(self._remove_replaced, lists[-1])
        await self._write_overtaken(lists[-1])
        return shortfall

    async def _sweep(self, *, dead_share_max: float) -> list[LiveList]:
        """Delete dead bodies, and return the live lists against which all packs were checked.

        After a pause for `keeping_packs` this starts again, because there may be a new snapshot.
        """
        while True:
            async with self._store.deleting:
                lists = await self._read_lists()
                if not lists:
                    return lists
                # Drop the cached shares of deleted packs, and all that may rest on a guess.
                valid = set() if self._is_uncertain else self._live_shares.keys() & self._packs.all
                self._live_shares = {pack: self._live_shares[pack] for pack in valid}
                self._is_uncertain = False
                await self._release_dead(lists)
                await self._delete_dead(lists, dead_share_max=dead_share_max)
                if not self._store.keepers:
                    return lists

    async def _write_overtaken(self, live: LiveList) -> None:
        """Write the bodies that are older than a written manifest, as after a transfer or a repair.

        A snapshot reads no pack, so it would carry these bodies even when they are dead.
        """
        waiting = self._store.memory.waiting
        numbers = [stored.number for stored in waiting] or [0]
        manifests = live.archived.near(min(numbers), max(numbers))
        newest = max((body.number for body in manifests if body not in waiting), default=0)
        overtaken = [stored for stored in waiting if stored.number < newest]
        for batch in batches(overtaken, self._store.pack_bytes):
            await self._store.write(stored for stored in batch if stored in waiting)

    async def _release_dead(self, lists: Sequence[LiveList]) -> None:
        waiting = list(self._store.memory.waiting)
        needed = set(await self._store.on_thread(self._kept, waiting, lists))
        for stored in waiting:
            if stored not in needed:
                self._store.memory.release(stored)

    async def _delete_dead(self, lists: Sequence[LiveList], *, dead_share_max: float) -> None:
        """Rewrite the packs that need it. Only neighbours are merged, so ranges rarely overlap."""
        store = self._store
        group: list[tuple[Pack, list[Stored]]] = []
        size = 0
        for pack in self._packs.all:
            if store.keepers:
                return
            kept = await store.on_thread(self._to_move, pack, lists, dead_share_max)
            if kept == []:  # This must work on a full disk too.
                await store.on_thread(self._packs.remove, pack)
                continue
            if kept is None or size + size_of(kept) > store.pack_bytes:
                await self._rewrite(group)
                group, size = [], 0
            if kept is not None:
                group.append((pack, kept))
                size += size_of(kept)
        await self._rewrite(group)

    def _to_move(
        self, pack: Pack, lists: Sequence[LiveList], dead_share_max: float
    ) -> list[Stored] | None:
        """The bodies to keep if *pack* should be replaced. None: leave it; empty: delete it."""
        may_stay = pack.size >= SMALL_SHARE * self._store.pack_bytes
        if may_stay and pack.holds_exactly(lists[-1].references.between(pack.first, pack.last)):
            return None
        digest = _liveness_digest(pack, lists)
        cached_digest, live_share = self._live_shares.get(pack, (b"", 0.0))
        if may_stay and cached_digest == digest and live_share >= 1 - dead_share_max:
            return None
        bodies = list(self._packs.references(pack) or ())
        kept = self._kept(bodies, lists)
        if not bodies or pack in self._packs.damaged:  # See `_remove_replaced`.
            return None
        live_share = size_of(kept) / size_of(bodies)
        self._live_shares[pack] = digest, live_share
        return None if may_stay and live_share >= 1 - dead_share_max else kept

    def _kept(self, bodies: Collection[Stored], lists: Sequence[LiveList]) -> list[Stored]:
        """Those of *bodies* that are live.

        If a manifest is unreadable, all count as live, and `_is_uncertain` is set.
        """
        needed = set(_needed(bodies, lists))
        numbers = [stored.number for stored in bodies if stored not in needed]
        if not numbers:
            return list(bodies)
        for live in lists:
            read = self._store.reader_for(live)
            archived, is_whole = live.archived.between(min(numbers), max(numbers), read)
            needed.update(archived if is_whole else bodies)
            self._is_uncertain |= not is_whole
        return [stored for stored in bodies if stored in needed]

    async def _rewrite(self, group: list[tuple[Pack, list[Stored]]]) -> None:
        """Replace the packs of *group* by one, unless it is a single pack without dead bodies."""

        def rewrite() -> None:
            pack, kept = group[0]
            if len(group) > 1 or len(kept) < len(self._packs.references(pack) or ()):
                self._packs.rewrite(group)

        try:
            if group:
                await self._store.on_thread(rewrite)
        except OSError as error:
            logger.warning("cannot rewrite a pack: %s", error)
            if self._erasures_due:  # The dead bodies remain, so the next round must erase again.
                self._erasures_due += 1

    def _remove_replaced(self, live: LiveList) -> None:
        """Delete each damaged pack once the live bodies of its range are in other files."""
        for pack in sorted(self._packs.damaged & self._reported):
            read = self._store.reader_for(live)
            archived, is_whole = live.archived.between(pack.first, pack.last, read)
            lacking = [
                *self._packs.lacking(live.references.between(pack.first, pack.last)),
                *self._packs.lacking(References.of(archived)),
            ]
            # The next snapshot carries a body again only if it is still unwritten.
            waiting = self._store.memory.waiting
            is_replaced = all(body in live.carried and body in waiting for body in lacking)
            if is_replaced and is_whole and pack.last <= live.newest_body:
                self._packs.remove(pack)


def _liveness_digest(pack: Pack, lists: Sequence[LiveList]) -> bytes:
    """A digest of everything that decides which bodies of *pack* are live."""
    parts = [min(lists[-1].newest_body, pack.last).to_bytes(8)]
    for live in lists:
        parts.append(live.references.between(pack.first, pack.last).raw)
        parts += map(pack_reference, live.archived.near(pack.first, pack.last))
    return digest_of(b"".join(parts))


def _needed(bodies: Collection[Stored], lists: Sequence[LiveList]) -> list[Stored]:
    """The *bodies* that a live list names, or that are newer than the last snapshot."""
    numbers = [stored.number for stored in bodies] or [0]
    first, last = min(numbers), max(numbers)
    listed = {stored for live in lists for stored in live.references.between(first, last)}
    return [body for body in bodies if body.number > lists[-1].newest_body or body in listed]
