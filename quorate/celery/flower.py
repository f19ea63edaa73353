"""Gives Flower the lengths of queues. Flower has a fixed list of brokers, so this extends it."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Iterable
from typing import Any

from quorate.celery.address import parse_address
from quorate.celery.link import link_to
from quorate.celery.messages import Object
from quorate.celery.scheme import SCHEMES


class Broker:
    """What Flower needs of a broker. The fields are those of RabbitMQ's management API."""

    def __init__(self, url: str) -> None:
        self._link = link_to(parse_address(url))

    async def queues(self, names: Iterable[str]) -> list[Object]:
        return await asyncio.to_thread(lambda: list(map(self._queue, names)))

    def _queue(self, name: str) -> Object:
        queue = self._link.run(self._link.client.queue, self._link.address.queue(name))
        return {
            "name": name,
            "messages": queue["depth"]["pending"],
            "messages_ready": queue["depth"]["pending"],
            "messages_unacknowledged": queue["depth"]["processing"],
            "consumers": queue["workers"],
        }


def extend_flower() -> None:
    """Do nothing unless Flower is loaded. It makes a transport before it needs a broker."""
    factory = getattr(sys.modules.get("flower.utils.broker"), "Broker", None)
    if factory is None or factory.__new__.__module__ == __name__:
        return
    make_other = factory.__new__

    def make(kind: type, broker_url: str, *args: Any, **options: Any) -> Any:
        if broker_url.partition("://")[0] in SCHEMES:
            return Broker(broker_url)
        return make_other(kind, broker_url, *args, **options)

    factory.__new__ = make
