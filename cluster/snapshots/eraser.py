"""Decides when a node rewrites its files, so that deleted tasks disappear even from an idle disk.

The node works in *rounds*. In each round, it begins a new log segment, takes a snapshot, deletes
all dead bodies (large values that nothing refers to), and deletes the log from before the previous
round. So a deleted task is gone after two rounds.

The *erasure* of a tenant sets `Operations.erase_before` to a log index. A round then begins at
once, and keeps none of the earlier log. The same happens after the rules were raised, so that no
entry of the older rules stays on the disk.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from quorate.cluster.bodies.peers import RunInBackground
from quorate.cluster.raft.engine import Engine

ROUNDS = 3  # Per `erase_seconds`. Two are needed, and the third is a margin for the work itself.
RETRY_SECONDS = 30.0  # An erasure starts another round if the log is not cut after this long.
PAUSE_SECONDS = 2.0  # The wait before retrying body files that a snapshot's reader still needed.


class Eraser:
    """Asks for a snapshot at intervals, unless nothing has happened since everything was erased."""

    def __init__(
        self,
        engine: Engine,
        *,
        seconds: float,
        new_segment: Callable[[], Awaitable[int]],
        erase_bodies: Callable[[], Awaitable[bool]],
        run: RunInBackground,
    ) -> None:
        self._engine = engine
        self._round_seconds = seconds / ROUNDS
        self._new_segment = new_segment
        self._erase_bodies = erase_bodies
        self._run = run
        self._loop = asyncio.get_running_loop()
        self._next_at = self._loop.time() + self._round_seconds
        self._task: asyncio.Task[None] | None = None
        self._segment_index = 0  # The entry with which the last round's segment began.
        self.keep_from = 0  # The log before this entry must be deleted.
        self._erased_index = 0  # The log before this entry has been deleted.
        self._cut_index = 0  # The segment files before this entry have been deleted.
        self._retry_at = 0.0
        self.erased_before = 0  # The newest `erase_before` that is done. It is not persisted.
        self.wants_snapshot = False
        self.raised_index = 0  # The entry that has last raised the rules of existing data.

    def poll(self, erase_before: int) -> None:
        """Begin a round if one is due. Called often, with `Operations.erase_before`."""
        erase_before = max(erase_before, self.raised_index)
        now = self._loop.time()
        if self._task is not None and not self._task.done():
            return
        if now >= self._next_at:
            self._next_at = now + self._round_seconds
            if self._erased_index < self._engine.applied_index:
                self._task = self._run(self._begin_round(keeps_last=True))
        elif self.erased_before < erase_before <= self._engine.applied_index:
            if self._cut_index >= erase_before:
                self._task = self._run(self._finish(erase_before))
            elif self.keep_from < erase_before or now >= self._retry_at:
                self._task = self._run(self._begin_round(keeps_last=False))

    def snapshot_taken(self, keep_from: int) -> None:
        """Note that a round's snapshot is durable, and that the log was cut as far as possible."""
        self._erased_index = min(keep_from, self._engine.log.first_index)
        if self._erased_index == keep_from:  # Otherwise older segments were kept for a follower.
            self._cut_index = keep_from

    async def _begin_round(self, *, keeps_last: bool) -> None:
        index = await self._new_segment()
        # The first round keeps nothing, because a restart may have interrupted earlier rounds.
        self.keep_from = self._segment_index if keeps_last and self._segment_index else index
        self._segment_index, self._retry_at = index, self._loop.time() + RETRY_SECONDS
        self.wants_snapshot = True

    async def _finish(self, erase_before: int) -> None:
        # The first collection can miss a pack that is being written.
        if await self._erase_bodies() and await self._erase_bodies():
            self.erased_before = erase_before
        else:
            await asyncio.sleep(PAUSE_SECONDS)
