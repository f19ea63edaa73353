"""Keeps revocations in the store. Celery itself has them only in the memory of running workers."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from contextlib import suppress
from datetime import timedelta

from celery.worker.state import REVOKE_EXPIRES
from kombu.utils import json

from quorate.celery.address import valid_name
from quorate.celery.link import Link
from quorate.celery.messages import SENT, Envelope
from quorate.gateway.client.errors import RequestRefused
from quorate.gateway.wire.ids import unix_ms_of, wall_ms

KEPT = timedelta(days=30)
# For how long a worker relies on the broadcasts alone, after it has found no revocations at all.
EMPTY_SECONDS = 1.0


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
        self._bucket = link.bucket("revoked")
        self._counted_at = float("-inf")
        self._count = 0

    async def keep(self, task_ids: Sequence[str]) -> None:
        await asyncio.gather(*map(self._keep, task_ids))

    async def find(self, envelopes: Sequence[Envelope]) -> list[bool]:
        """Whether each message is revoked. As in Celery, an id can be used again after a while."""
        if time.monotonic() - self._counted_at > EMPTY_SECONDS:
            self._count, self._counted_at = await self._bucket.count(), time.monotonic()
        if not self._count:
            return [False] * len(envelopes)
        keys = [valid_name(str(each.headers.get("id"))) for each in envelopes]
        found = await self._bucket.get_many(keys)
        return [
            key in found and _sent_ms(envelope) < found[key].value + REVOKE_EXPIRES * 1000
            for key, envelope in zip(keys, envelopes, strict=True)
        ]

    async def _keep(self, task_id: str) -> None:
        await self._bucket.put(valid_name(task_id), wall_ms(), ttl=KEPT)
        with suppress(RequestRefused):  # A countdown may be longer than the key is kept.
            if (await self._client.task(task_id))["status"] == "scheduled":
                await self._client.cancel(task_id)


def _sent_ms(envelope: Envelope) -> int:
    sent = envelope.properties.get(SENT)
    return (sent and unix_ms_of(sent)) or 0
