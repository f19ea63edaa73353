"""Keeps revocations in the store. Celery itself has them only in the memory of running workers.

Each revoked id has a key. A caller that revokes many ids stores them as one list, which takes
effect at once. A worker later creates the keys, and deletes the list.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Sequence
from contextlib import suppress
from datetime import timedelta

from celery.worker.state import REVOKE_EXPIRES
from kombu.utils import json

from quorate.base.errors import QuorateError
from quorate.celery.address import valid_name
from quorate.celery.link import Link
from quorate.celery.messages import SENT, Envelope
from quorate.celery.values import Values
from quorate.client.errors import RequestRefused
from quorate.protocol.wire.ids import new_id, unix_ms_of, wall_ms

KEPT = timedelta(days=30)
# For how long a worker relies on the broadcasts alone, after it has found no revocations at all.
EMPTY_SECONDS = 1.0
KEYS_MAX = 100  # How many keys are created at once.
LIST_PREFIX = "_list."  # No id has a key that begins with an underscore.
LOCK_KEY = "_turn"  # A lock: only the worker that has created this key unpacks the lists.
LOCK_SECONDS = 60

log = logging.getLogger(__name__)


def revoked_by(control: Envelope) -> list[str]:
    """The ids of the tasks that a message tells all workers to revoke."""
    if control.content_type == "application/json" and not control.routing_key:
        match json.loads(control.body):
            case {"method": "revoke", "arguments": {"task_id": ids}, "destination": None} if ids:
                return list(map(str, ids if isinstance(ids, list) else [ids]))
    return []


class Revocations:
    """The ids of revoked tasks, each with the time of its revocation."""

    def __init__(self, link: Link) -> None:
        self._client = link.client
        self._values = Values(link, "revoked")
        self._bucket = self._values.bucket
        self._lists: dict[str, set[str]] = {}  # By key. A key includes the list's time.
        self._unpacking: asyncio.Task[None] | None = None
        self._counted_at = float("-inf")
        self._count = 0

    async def keep(self, task_ids: Sequence[str]) -> None:
        if len(task_ids) > KEYS_MAX:
            await self._values.put(LIST_PREFIX + new_id(), json.dumps(task_ids))
        else:
            await self._keep_all(task_ids, wall_ms())

    async def find(self, envelopes: Sequence[Envelope]) -> list[bool]:
        """Whether each message is revoked. As in Celery, an id can be used again after a while."""
        if time.monotonic() - self._counted_at > EMPTY_SECONDS:
            await self._refresh()
        if not self._count:
            return [False] * len(envelopes)
        task_ids = [envelope.task_id for envelope in envelopes]
        times = await self._times_of(task_ids)
        for key, listed in self._lists.items():
            for task_id in listed.intersection(task_ids):
                times[task_id] = max(times.get(task_id, 0), _time_of_list(key))
        return [
            task_id in times and _sent_ms(envelope) < times[task_id] + REVOKE_EXPIRES * 1000
            for task_id, envelope in zip(task_ids, envelopes, strict=True)
        ]

    async def _times_of(self, task_ids: Sequence[str]) -> dict[str, int]:
        by_key = {valid_name(task_id): task_id for task_id in task_ids}
        entries = await self._bucket.get_many(by_key)
        return {by_key[key]: entry.value for key, entry in entries.items()}

    async def _refresh(self) -> None:
        """Count the keys, read new lists, and start to unpack the lists."""
        self._count = await self._bucket.count()
        lists = {}
        if self._count:
            query = {"bucket": self._bucket.name, "prefix": LIST_PREFIX, "values": "false"}
            async for entry in self._client._all("keys", "entries", query):
                key = entry["key"]
                lists[key] = self._lists.get(key) or await self._read_list(key)
        self._lists, self._counted_at = lists, time.monotonic()
        if lists and (self._unpacking is None or self._unpacking.done()):
            self._unpacking = asyncio.create_task(self._unpack_lists())

    async def _read_list(self, key: str) -> set[str]:
        (text,) = await self._values.get_many([key])
        return set(json.loads(text or "[]"))

    async def _unpack_lists(self) -> None:
        try:
            if not await self._bucket._try_put(LOCK_KEY, None, ttl=LOCK_SECONDS, if_version=0):
                return
            for key, listed in self._lists.items():
                task_ids, at_ms = list(listed), _time_of_list(key)
                for start in range(0, len(task_ids), KEYS_MAX):
                    batch = task_ids[start : start + KEYS_MAX]
                    times = await self._times_of(batch)  # A later revocation must stay.
                    older = [task_id for task_id in batch if times.get(task_id, 0) <= at_ms]
                    await self._keep_all(older, at_ms)
                    await self._bucket.put(LOCK_KEY, None, ttl=LOCK_SECONDS)
                await self._values.delete(key)
            await self._bucket.delete(LOCK_KEY)
        except QuorateError as error:
            log.warning("a list of revoked tasks will be unpacked later: %s", error)

    async def _keep_all(self, task_ids: Sequence[str], at_ms: int) -> None:
        await asyncio.gather(*(self._keep(task_id, at_ms) for task_id in task_ids))

    async def _keep(self, task_id: str, at_ms: int) -> None:
        await self._bucket.put(valid_name(task_id), at_ms, ttl=KEPT)
        with suppress(RequestRefused):  # A countdown may be longer than the key is kept.
            if (await self._client.task(task_id))["status"] == "scheduled":
                await self._client.cancel(task_id)


def _time_of_list(key: str) -> int:
    return unix_ms_of(key.removeprefix(LIST_PREFIX)) or 0


def _sent_ms(envelope: Envelope) -> int:
    sent = envelope.properties.get(SENT)
    if not sent:
        return 0
    return unix_ms_of(sent) or 0
