"""Decides when a node rewrites its files, so that deleted tasks leave even an idle disk.

In each round, the node begins a new log segment, takes a snapshot, deletes all dead bodies, and
deletes the log from before the previous round. So a deleted task is gone after two rounds.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from quorate.cluster.bodies.peers import Run
from quorate.cluster.raft.engine import Engine

ROUNDS = 3  # Within the promised time. The third is the margin for the work itself.


class Eraser:
    """Asks for a snapshot at intervals, unless nothing has happened since everything was erased."""

    def __init__(
        self, engine: Engine, *, seconds: float, new_segment: Callable[[], Awaitable[int]], run: Run
    ) -> None:
        self._engine = engine
        self._round_seconds = seconds / ROUNDS
        self._new_segment = new_segment
        self._run = run
        self._loop = asyncio.get_running_loop()
        self._next_at = self._loop.time() + self._round_seconds
        self._task: asyncio.Task[None] | None = None
        self._segment_index = 0  # The entry with which the last round's segment began.
        self.keep_from = 0  # The log before this entry must go.
        self.erased_index = 0  # The log before this entry has gone.
        self.wants_snapshot = False

    def look(self) -> None:
        """Begin a round if one is due. Called often."""
        if self._loop.time() >= self._next_at and (self._task is None or self._task.done()):
            self._next_at = self._loop.time() + self._round_seconds
            if self.erased_index < self._engine.applied_index:
                self._task = self._run(self._begin_round())

    async def _begin_round(self) -> None:
        index = await self._new_segment()
        # The first round keeps nothing, because a restart may have interrupted earlier rounds.
        self.keep_from, self._segment_index = self._segment_index or index, index
        self.wants_snapshot = True
