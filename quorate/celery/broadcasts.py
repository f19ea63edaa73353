"""Sends messages through topics. A message that is too large for a topic goes through the store."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

import msgpack
from celery._state import _get_active_apps

from quorate.base.errors import OutcomeUnknown
from quorate.celery.link import Link
from quorate.celery.messages import Envelope
from quorate.celery.values import PART_BYTES, Values
from quorate.protocol.wire.ids import new_id

CONTROL = ".pidbox"  # The suffix of the exchanges and queues for Celery's remote control.
KEPT_SECONDS = 300


def is_for_events(exchange: str) -> bool:
    """Whether any Celery app sends its events to *exchange*. A transport does not know its app."""
    return exchange.endswith("celeryev") or any(
        app.configured and app.conf.event_exchange == exchange for app in _get_active_apps().copy()
    )


async def broadcast(link: Link, envelope: Envelope) -> None:
    """Send a message to the present listeners, at most once."""
    data = envelope.packed()
    if len(content := msgpack.packb(data)) > PART_BYTES:
        key = new_id()
        await Values(link, "broadcasts").put(key, content, ttl=KEPT_SECONDS, evictable=True)
        data = {"stored": key}
    with suppress(OutcomeUnknown):  # kombu would send it again.
        await link.client.publish(link.address.topic(envelope.exchange, envelope.routing_key), data)


async def decode_broadcast(link: Link, data: Any) -> Envelope:
    """Decode *data* that `broadcast` has published. Raises ValueError if that is impossible."""
    match data:
        case {"stored": str(key)}:
            (content,) = await Values(link, "broadcasts").get_many([key])
            if not isinstance(content, bytes):
                raise ValueError(f"the large message {key} is no longer stored")  # noqa: TRY004
            data = msgpack.unpackb(content)
    return Envelope.unpacked(data)
