"""Waits for changes of results. A long poll names all its keys, so large groups need care."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from itertools import islice

from quorate.celery.link import OUTAGES
from quorate.celery.values import Value, Values

WATCHED_MAX = 100  # Tasks end roughly in order, so only the first keys are watched all the time.
READ_ALL_SECONDS = 1.0  # How often all keys are read.
PAUSE_SECONDS_PER_KEY = 0.0005  # Between two polls, so that a poll finds several results.
LATE_SECONDS = 2.0  # How much longer than its wait a poll may hold up the caller.


class Watch:
    """The keys that one caller waits for. The caller deletes finished keys from `versions`."""

    def __init__(self, values: Values, keys: Iterable[str]) -> None:
        self.versions = dict.fromkeys(keys, 0)  # The last version seen; 0 for a missing key.
        self._values = values
        self._all_at = 0.0  # When all keys are read again.
        self._next_at = 0.0  # When the next poll may begin.
        self._polling: asyncio.Task[list[tuple[str, Value | None]]] | None = None

    async def changes(self, seconds: float) -> list[tuple[str, Value | None]]:
        """Wait about *seconds* for new values. A slow poll goes on until the next call."""
        polling = self._polling = self._polling or asyncio.create_task(self._poll(seconds))
        await asyncio.wait([polling], timeout=seconds + LATE_SECONDS)
        if not polling.done():
            return []
        self._polling = None
        return polling.result()

    async def _poll(self, seconds: float) -> list[tuple[str, Value | None]]:
        now = asyncio.get_running_loop().time
        if now() < self._next_at:
            await asyncio.sleep(self._next_at - now())
        reads_all = len(self.versions) > WATCHED_MAX and now() >= self._all_at
        watched = dict(islice(self.versions.items(), None if reads_all else WATCHED_MAX))
        with suppress(*OUTAGES):
            entries = await self._values.bucket.changes(watched, wait=0 if reads_all else seconds)
            changed = [(entry.key, await self._values.assemble(entry)) for entry in entries]
            self.versions.update((entry.key, entry.version) for entry in entries)
            if reads_all:
                self._all_at = now() + READ_ALL_SECONDS
            unchanged = min(len(watched) - len(changed), WATCHED_MAX)
            self._next_at = now() + PAUSE_SECONDS_PER_KEY * unchanged
            return changed
        return []  # During an outage. The caller polls again.
