"""Planted bugs in the way that nodes store, send, repair and delete large bodies."""

from __future__ import annotations

from contextlib import ExitStack
from typing import Any

from quorate.base.values import payloads
from quorate.base.values.payloads import Stored
from quorate.chaos.simulation.bugs.patching import constant, planted, replace, wrap
from quorate.cluster import codec
from quorate.cluster.bodies import collector, pack
from quorate.cluster.bodies.live_list import LiveList
from quorate.cluster.bodies.memory import RecentBodies
from quorate.cluster.bodies.store import BodyStore
from quorate.cluster.snapshots.copies import SnapshotCopy
from quorate.cluster.snapshots.eraser import Eraser
from quorate.cluster.snapshots.receiver import SnapshotReceiver
from quorate.cluster.state_machine.bodies import Reader
from quorate.cluster.state_machine.state import State

_PROFILE = "bodies"


@planted("bodies-cut-short", removes="a query returns the whole body", profile=_PROFILE)
def _bodies_cut_short(stack: ExitStack) -> None:
    def make(original: Any) -> Any:
        return lambda self, stored: original(self, stored)[: payloads.INLINE_BYTES_MAX]

    replace(stack, Reader, "_find", make)


@planted("entries-read-bodies", removes="applying an entry reads no body", profile=_PROFILE)
def _entries_read_bodies(stack: ExitStack) -> None:
    def store(original: Any, self: State, content: bytes) -> Any:
        body = original(self, content)
        if isinstance(body, Stored):
            self.bodies.get(body)
        return body

    wrap(stack, State, "store", store)


@planted(
    "unwritten-bodies-left-out",
    removes="a snapshot carries the bodies that are in no pack",
    profile="restored-bodies",
)
def _unwritten_bodies_left_out(stack: ExitStack) -> None:
    replace(stack, codec, "_unwritten", constant(()))


@planted(
    "bodies-released-early", removes="a body is unwritten until it is durable", profile=_PROFILE
)
def _bodies_released_early(stack: ExitStack) -> None:
    async def write_oldest(self: BodyStore) -> None:
        bodies = dict(self.memory.waiting)
        for stored in bodies:
            self.memory.release(stored)
        await self.on_thread(self.packs.write, bodies)

    replace(stack, BodyStore, "_write_oldest", lambda _original: write_oldest)


@planted("new-bodies-collected", removes="bodies after the snapshot are live", profile=_PROFILE)
def _new_bodies_collected(stack: ExitStack) -> None:
    def make(original: Any) -> Any:
        return lambda bodies, lists: [
            body for body in original(bodies, lists) if body.number <= lists[-1].newest_body
        ]

    replace(stack, collector, "_needed", make)


@planted("copied-bodies-collected", removes="a running backup keeps its bodies", profile=_PROFILE)
def _copied_bodies_collected(stack: ExitStack) -> None:
    wrap(stack, collector, "_needed", lambda original, bodies, lists: original(bodies, lists[-1:]))


@planted("bodies-not-fetched", removes="a follower fetches a snapshot's bodies", profile=_PROFILE)
def _bodies_not_fetched(stack: ExitStack) -> None:
    replace(stack, SnapshotReceiver, "_fetch_bodies", lambda _original: _do_nothing)


@planted("bodies-not-verified", removes="each read checks the body's digest", profile=_PROFILE)
def _bodies_not_verified(stack: ExitStack) -> None:
    replace(stack, pack, "is_intact", constant(value=True))


@planted("packs-not-repaired", removes="a node fetches the bodies it has lost", profile=_PROFILE)
def _packs_not_repaired(stack: ExitStack) -> None:
    """Give repairs an empty list of bodies. Snapshot transfers, which pass `first`, still work."""

    def make(original: Any) -> Any:
        return lambda self, live, first=None: original(
            self, live if first else LiveList(), first=first
        )

    replace(stack, BodyStore, "complete", make)


@planted("backups-without-packs", removes="a backup carries all bodies", profile=_PROFILE)
def _backups_without_packs(stack: ExitStack) -> None:
    replace(stack, SnapshotCopy, "parts", lambda _original: SnapshotCopy.file_parts)


@planted("dead-packs-kept", removes="dead bodies leave the packs", profile=_PROFILE)
def _dead_packs_kept(stack: ExitStack) -> None:
    replace(stack, collector.Collector, "_delete_dead", lambda _original: _do_nothing)


@planted("idle-nodes-erase-nothing", removes="deleted data leaves in time", profile=_PROFILE)
def _idle_nodes_erase_nothing(stack: ExitStack) -> None:
    replace(stack, Eraser, "poll", constant(None))


@planted("packs-never-written", removes="new bodies move to packs", profile=_PROFILE)
def _packs_never_written(stack: ExitStack) -> None:
    replace(stack, BodyStore, "_consider_writing", constant(None))


@planted("cache-without-limit", removes="the cache drops its oldest bodies", profile=_PROFILE)
def _cache_without_limit(stack: ExitStack) -> None:
    def cache(self: RecentBodies, stored: Stored, content: bytes) -> None:
        self._cache[stored] = content

    replace(stack, RecentBodies, "cache", lambda _original: cache)


async def _do_nothing(*_args: object, **_kwargs: object) -> None:
    pass
