"""Stores serialized values of any size. A large value is split into parts under further keys."""

from __future__ import annotations

from typing import Any

from quorate.base.values.constants import TTL_SECONDS_MAX
from quorate.celery.link import Link
from quorate.client.store import Entry, Written
from quorate.protocol.wire.ids import new_id

PART_BYTES = 1_000_000
TTL_SECONDS_MIN = 0.001

Value = str | bytes


def ttl_of(expires: float | str | None) -> float | None:
    """The `ttl` for one of Celery's expiry settings. Beyond the store's limit, a key has none."""
    seconds = float(expires or 0)
    return max(seconds, TTL_SECONDS_MIN) if 0 < seconds <= TTL_SECONDS_MAX else None


class Values:
    """A bucket whose entries hold either a value, or the list of the keys of its parts."""

    def __init__(self, link: Link, name: str) -> None:
        self.bucket = link.bucket(name)
        self._parts = link.bucket("parts")

    async def put(self, key: str, value: Value, **options: Any) -> Written:
        """Store *value*, with the options of `Bucket.put`. A final value stays without an error."""
        content = value.encode() if isinstance(value, str) else value
        if len(content) <= PART_BYTES:
            return await self.bucket._try_put(key, value, **options)
        starts = {new_id(): start for start in range(0, len(content), PART_BYTES)}
        for part, start in starts.items():
            await self._parts.put(part, content[start : start + PART_BYTES], **options)
        return await self.bucket._try_put(key, list(starts), **options)

    async def get_many(self, keys: list[str]) -> list[Value | None]:
        entries = await self.bucket.get_many(keys)
        return [await self.assemble(entries[key]) if key in entries else None for key in keys]

    async def assemble(self, entry: Entry) -> Value | None:
        """The value of *entry*, or None if any of it is gone."""
        value: Value | list[str] | None = entry.value
        if not isinstance(value, list):
            return value
        parts = await self._parts.get_many(value)
        return b"".join(parts[key].value for key in value) if len(parts) == len(value) else None

    async def delete(self, key: str) -> None:
        if entry := await self.bucket.get(key):
            await self.bucket.delete(key)
            await self._delete_parts(entry)

    async def clear(self) -> None:
        async for entry in self.bucket.entries():
            await self._delete_parts(entry)
        await self.bucket.clear()

    async def _delete_parts(self, entry: Entry) -> None:
        if isinstance(entry.value, list):
            for key in entry.value:
                await self._parts.delete(key)
