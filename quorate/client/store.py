"""The client's methods for the store: the cluster's keys and values, grouped in buckets."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any

from quorate.base.values.constants import KEY_CHARACTERS_MAX, PAYLOAD_BYTES_MAX
from quorate.client.blocking_methods import blocking, iterating
from quorate.client.calls import PAGE_LIMIT, Calls
from quorate.client.errors import WriteConflict
from quorate.client.following import WAIT_SECONDS
from quorate.conversion.sizes import Oversized, check_size
from quorate.protocol import types
from quorate.protocol.wire.ids import new_id
from quorate.protocol.wire.timestamps import Duration, as_datetime, in_seconds, seconds_to_wait

if TYPE_CHECKING:
    from quorate.client.portal import Portal
    from quorate.client.sendable import Sendable

# A write is not repeated for longer, because the cluster remembers its id for a minute.
WRITE_PATIENCE_SECONDS = 45.0


@dataclass(frozen=True, slots=True)
class Entry:
    """A key of the store. A watch reports a missing key with version 0 and the value None.

    Attributes:
        key: the key's name.
        value: its value, as JSON data or bytes.
        version: each put gets a higher one than all puts before.
        expires_at: when its `ttl` ends, or None.
        evictable: whether it may be deleted early when space is short.
        final: whether it can be replaced only with `if_version`.
    """

    key: str
    value: Any
    version: int
    expires_at: datetime | None
    evictable: bool
    final: bool


@dataclass(frozen=True, slots=True)
class Written:
    """The outcome of a put. Its truth value is `stored`.

    Attributes:
        stored: True, except in a workflow's step that has saved a conflict as its result.
        version: the key's version.
        count: how many keys the bucket has.
        value: the key's value.
    """

    stored: bool
    version: int
    count: int
    value: Any

    def __bool__(self) -> bool:
        return self.stored


class Buckets(Calls):
    """Operations on the store."""

    def bucket(self, name: str) -> Bucket:
        """Return a bucket of the store. Sends no request: a bucket exists while it has keys.

        Args:
            name: the bucket's name, which follows the rules for that of a queue.
        """
        return Bucket(self, name)

    async def buckets(self) -> list[types.Bucket]:
        """Return the `name`, `count` and `bytes` of every bucket, sorted by name."""
        return [bucket async for bucket in self._all("buckets", "buckets", {})]


class Bucket:
    """Keys and their values. A write takes effect once, even if the client has to repeat it."""

    def __init__(self, client: Calls, name: str) -> None:
        self._client = client
        self.name = name

    def __repr__(self) -> str:
        return f"<Bucket {self.name}>"

    async def put(
        self,
        key: str,
        value: Sendable,
        *,
        ttl: float | timedelta | None = None,
        if_version: int | None = None,
        evictable: bool = False,
        final: bool = False,
        linger: bool = False,
    ) -> Written:
        """Store a value. To take a lock, use `Client.lock`.

        Args:
            key: a text of 1 to 256 characters.
            value: anything that a task's data may be, up to 1 MiB.
            ttl: the key is deleted after this time. By default, it is kept for ever.
            if_version: store the value only if the key has this version; 0 means a missing key.
            evictable: the value may be deleted early when space is short.
            final: the value can be replaced only with *if_version*.
            linger: a busy node may hold the write for up to 10 ms, to commit it together with
                another.

        Raises:
            TypeError: the key is not a text, or the value cannot be serialized.
            WriteConflict: the key does not have *if_version*, or its value is final.
            ClusterFull: there is no space for the value.

        Examples:
            ```python
            cursors = client.bucket("cursors")
            first = await cursors.put("orders", {"after": 0})
            await cursors.put("orders", {"after": 100}, if_version=first.version)
            ```
        """
        options = {"evictable": evictable, "final": final, "linger": linger}
        outcome = await self._try_put(key, value, ttl=ttl, if_version=if_version, **options)
        if not outcome.stored:
            raise self._conflict(key, if_version, outcome.version, outcome.value)
        return outcome

    async def delete(self, key: str, *, if_version: int | None = None) -> bool:
        """Delete a key. Returns False if it was missing already.

        Args:
            key: the key's name.
            if_version: delete the key only if it has this version; 0 means a missing key.

        Raises:
            WriteConflict: the key does not have *if_version*.
        """
        if (was_deleted := await self._try_delete(key, if_version)) or if_version is None:
            return was_deleted
        if entry := await self.get(key):
            raise self._conflict(key, if_version, entry.version, entry.value)
        if if_version:
            raise self._conflict(key, if_version, 0, None)
        return False

    async def clear(self) -> None:
        """Delete all keys, up to 1,000 at a time."""
        while (await self._write("clear_bucket"))["count"]:
            pass

    async def get(self, key: str, *, wait: Duration = 0) -> Entry | None:
        """Return a key, or None if it still does not exist after *wait* seconds.

        Args:
            key: the key's name.
            wait: how long to wait for a missing key.
        """
        return next(iter(await self.changes({_checked(key): 0}, wait=wait)), None)

    async def get_many(self, keys: Iterable[str]) -> dict[str, Entry]:
        """Return those of *keys* that exist. Up to 1,000 keys and 4 MiB are read atomically.

        Args:
            keys: the keys' names.

        Raises:
            TypeError: *keys* is one text, and not a list of them.
        """
        if isinstance(keys, str):
            raise TypeError(f"keys must be a list of keys, not the text {keys[:64]!r}")
        missing = dict.fromkeys(map(_checked, keys), 0)
        return {entry.key: entry for entry in await self.changes(missing)}

    async def entries(self, prefix: str = "") -> AsyncGenerator[Entry, None]:
        """Yield the bucket's entries, sorted by key.

        Args:
            prefix: only the keys that begin with this text.
        """
        filters = {"bucket": self.name, "prefix": prefix}
        async for entry in self._client._all("keys", "entries", filters):
            yield _entry_of(entry)

    async def count(self) -> int:
        """Return the number of keys."""
        reply = await self._client.call("read_keys", {"bucket": self.name, "keys": {}})
        return int(reply["count"])

    async def watch(self, key: str, /, *keys: str) -> AsyncGenerator[Entry, None]:
        """Yield each key as it is now, and again when it has changed, without an end.

        Of several quick changes, only the last may appear.

        Args:
            key: the key's name.
            *keys: further keys to watch.
        """
        known: dict[str, int | None] = dict.fromkeys(map(_checked, (key, *keys)))
        while True:
            for entry in await self.changes(known, wait=WAIT_SECONDS):
                known[entry.key] = entry.version
                yield entry

    async def changes(self, known: Mapping[str, int | None], *, wait: Duration = 0) -> list[Entry]:
        """Return the keys that do not have the *known* versions.

        Args:
            known: the version of each key: 0 for a missing key, or None to get it in any case.
            wait: how long to wait if no key differs.
        """
        pairs = [(_checked(key), version) for key, version in known.items()]
        now = asyncio.get_running_loop().time
        parts = [dict(pairs[at : at + PAGE_LIMIT]) for at in range(0, len(pairs), PAGE_LIMIT)]
        until = now() + seconds_to_wait("wait", wait)
        while True:
            found = await self._read_parts(parts, min(max(until - now(), 0), WAIT_SECONDS))
            if found or not parts or not now() < until:
                return found

    async def _read_parts(self, parts: list[dict[str, int | None]], wait: float) -> list[Entry]:
        if len(parts) == 1:
            return await self._read(parts[0], wait)
        # All parts are read first, so that a busy one cannot hide the changes of the others.
        found = [entry for part in parts for entry in await self._read(part, 0)]
        if found or not wait or not parts:
            return found
        polls = [asyncio.create_task(self._read(part, wait)) for part in parts]
        try:
            done, _ = await asyncio.wait(polls, return_when=asyncio.FIRST_COMPLETED)
            return [entry for poll in done for entry in poll.result()]
        finally:
            for poll in polls:
                poll.cancel()
            await asyncio.gather(*polls, return_exceptions=True)

    async def _read(self, known: Mapping[str, int | None], wait: float) -> list[Entry]:
        found: dict[str, Entry] = {}
        while True:
            body = {"bucket": self.name, "keys": known}
            reply = await self._client.call("read_keys", body, wait=0 if found else wait)
            found |= {entry["key"]: _entry_of(entry) for entry in reply["entries"]}
            if not reply["more"]:
                return list(found.values())
            known = {key: version for key, version in known.items() if key not in found}

    async def _try_put(
        self, key: str, value: Sendable, *, ttl: float | timedelta | None = None, **options: object
    ) -> Written:
        """Like `put`, for callers that expect conflicts. A conflict has the key's present state."""
        check_size(value, PAYLOAD_BYTES_MAX)
        fields = {"key": _checked(key), "value": value, "ttl": in_seconds(ttl), **options}
        reply = await self._write("put_key", **fields)
        return Written(reply["stored"], reply["version"], reply["count"], reply.get("value", value))

    async def _try_delete(self, key: str, if_version: int | None) -> bool:
        reply = await self._write("delete_key", key=_checked(key), if_version=if_version)
        return bool(reply["deleted"])

    def _conflict(self, key: str, expected: int | None, version: int, value: Any) -> WriteConflict:
        if expected is None:
            why = f"is final: to replace it, give its version {version}"
        else:
            why = f"has version {version}, not {expected}" if version else "is missing"
        message = f"nothing was changed, because the key {key!r} in {self.name} {why}"
        return WriteConflict(message, version, value)

    async def _write(self, name: str, **fields: object) -> Any:
        caller = self._client._caller
        patience = min(caller.patience_seconds, WRITE_PATIENCE_SECONDS)
        body = {"bucket": self.name, "id": new_id(), **fields}
        return (await caller.call(name, body, patience_seconds=patience)).value


class BlockingBucket:
    """`Bucket` with blocking methods."""

    def __init__(self, original: Bucket, portal: Portal, client: object) -> None:
        self._original = original
        self._portal = portal
        self._client = client  # Keeps the client alive, because freeing it closes the portal.
        self.name = original.name

    def __repr__(self) -> str:
        return repr(self._original)

    put = blocking(Bucket.put)
    delete = blocking(Bucket.delete)
    clear = blocking(Bucket.clear)
    get = blocking(Bucket.get)
    get_many = blocking(Bucket.get_many)
    entries = iterating(Bucket.entries)
    count = blocking(Bucket.count)
    watch = iterating(Bucket.watch)
    changes = blocking(Bucket.changes)


def _checked(key: object) -> str:
    if not isinstance(key, str):
        raise TypeError(f"a key must be a text, not {key!r:.64}")
    if len(key) > PAYLOAD_BYTES_MAX:  # A node refuses a shorter one, and explains all rules.
        raise Oversized(f"the key has {len(key):,} characters, the limit is {KEY_CHARACTERS_MAX}")
    return key


def _entry_of(entry: types.StoreEntry) -> Entry:
    return Entry(
        entry["key"],
        entry["value"],
        entry["version"],
        as_datetime(entry["expires_at"]),
        entry["evictable"],
        entry["final"],
    )
