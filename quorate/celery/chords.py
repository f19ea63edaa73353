"""A chord in the store: its size, and the set of members that have ended.

A member is a task of the chord's header. Every operation is safe to repeat. The last member to end
claims the chord, submits the body, and deletes the chord. If its worker dies in between, the member
is delivered again and finds its own claim.
"""

from __future__ import annotations

from quorate.celery.address import valid_name
from quorate.celery.link import Link
from quorate.celery.values import Value, Values, ttl_of

KEPT_SECONDS_MIN = 30 * 86_400  # For chords that never end. Nothing of a chord is evicted.


class Chord:
    def __init__(self, link: Link, group_id: str, expires: float | None) -> None:
        """*expires* is the time that Celery's settings give a chord, in seconds."""
        ttl = ttl_of(expires)
        self.ttl = ttl and max(ttl, KEPT_SECONDS_MIN)
        self._key = valid_name(str(group_id))
        self._chords = link.bucket("chords")
        self._ended = Values(link, f"chord.{group_id}")
        self._added = link.bucket(f"chord.{group_id}.added")

    async def set_size(self, size: int) -> None:
        """Celery calls this before it submits the last member."""
        await self._chords.put(self._key, {"size": size}, ttl=self.ttl)

    async def add_member(self, task_id: str) -> None:
        await self._added.put(valid_name(task_id), None, ttl=self.ttl)

    async def end_member(self, task_id: str, outcome: Value) -> list[Value | None] | None:
        """Store a member's first outcome. If it must submit the body, return all outcomes."""
        write = await self._ended.put(valid_name(task_id), outcome, ttl=self.ttl, final=True)
        chord = await self._chords.get(self._key)
        if chord is None or write.count < chord.value["size"]:
            return None
        size = chord.value["size"] + await self._added.count()
        if write.count < size or chord.value.get("claimed_by", task_id) != task_id:
            return None
        # Read before the claim, which fails if another member has begun to delete the chord.
        entries = [entry async for entry in self._ended.bucket.entries()]
        entries.sort(key=lambda entry: entry.version)
        outcomes = [await self._ended.assemble(entry) for entry in entries]
        claim = chord.value | {"claimed_by": task_id}
        won = await self._chords._try_put(self._key, claim, ttl=self.ttl, if_version=chord.version)
        return outcomes if won else None

    async def delete(self) -> None:
        await self._chords.delete(self._key)
        await self._ended.clear()
        await self._added.clear()
