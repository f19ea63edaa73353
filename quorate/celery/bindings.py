"""Which queues are bound to an exchange. The store has the bindings, and clients match them."""

from __future__ import annotations

import asyncio
import logging
import re
from collections.abc import Callable
from contextlib import suppress
from functools import lru_cache
from typing import NamedTuple

from quorate.base.errors import QuorateError
from quorate.celery.address import valid_name
from quorate.celery.link import Link
from quorate.protocol.wire.ids import new_id

HELD_SECONDS = 120.0  # A temporary binding expires this long after its last renewal.
RENEW_SECONDS = 10.0
RELEASE_SECONDS = 2.0
_PREFIX_CHARACTERS_MAX = 100  # The end of a long key is a digest.
_WILDCARDS = {"*": r"\.[^.]*", "#": r"(\..*)?"}

log = logging.getLogger(__name__)


class Binding(NamedTuple):
    exchange: str
    type: str  # Of the exchange: direct, topic or fanout.
    pattern: str
    queue: str

    @property
    def key(self) -> str:
        return valid_name(f"{self.exchange}::{self.pattern}::{self.queue}")

    @property
    def head(self) -> str:
        """The prefix that all matching routing keys share."""
        return "" if self.type == "fanout" else re.split(r"\.?[*#]", self.pattern)[0]

    def matches(self, routing_key: str) -> bool:
        if self.type == "topic":
            return _compile_pattern(self.pattern).fullmatch(f".{routing_key}") is not None
        return self.type == "fanout" or routing_key == self.pattern


class Bindings:
    """One channel's access to the bindings of stored queues. Use it on the I/O thread.

    It caches nothing: a queue would miss the messages that are published just after its binding.
    """

    def __init__(self, link: Link) -> None:
        self._bucket = link.bucket("bindings")
        # The key and the renewal task of each temporary binding. Each channel stores a separate
        # key, so the binding lasts until the last channel has released it.
        self._held: dict[Binding, tuple[str, asyncio.Task[None]]] = {}

    @property
    def holds_any(self) -> bool:
        return bool(self._held)

    async def add(self, binding: Binding) -> None:
        stored = await self._bucket.get(binding.key)
        if stored is None or stored.value != list(binding):
            await self._bucket.put(binding.key, list(binding))

    async def hold(self, binding: Binding) -> None:
        """Add a binding that lasts until `release`, or a while longer than this process."""
        if binding not in self._held:
            key = valid_name(f"{binding.key}::{new_id()}")
            await self._bucket.put(key, list(binding), ttl=HELD_SECONDS)
            self._held[binding] = key, asyncio.create_task(self._renew(key, binding))

    async def release(self, consumed: set[str]) -> None:
        """End the temporary bindings of the queues *consumed*, and let the others expire."""
        keys = await self._stop_renewing(lambda binding: binding.queue in consumed)
        await self._stop_renewing(lambda _: True)
        with suppress(QuorateError, TimeoutError):  # They expire too.
            async with asyncio.timeout(RELEASE_SECONDS):
                await asyncio.gather(*map(self._bucket.delete, keys))

    async def remove(self, predicate: Callable[[Binding], bool]) -> None:
        await self._stop_renewing(predicate)
        async for entry in self._bucket.entries():
            if predicate(Binding(*entry.value)):
                await self._bucket.delete(entry.key)

    async def matching(self, exchange: str, routing_key: str) -> list[Binding]:
        prefix = valid_name(f"{exchange}::")[:_PREFIX_CHARACTERS_MAX]
        bindings = [Binding(*entry.value) async for entry in self._bucket.entries(prefix)]
        of_exchange = (binding for binding in bindings if binding.exchange == exchange)
        return [binding for binding in of_exchange if binding.matches(routing_key)]

    async def _renew(self, key: str, binding: Binding) -> None:
        while True:
            await asyncio.sleep(RENEW_SECONDS)
            try:
                await self._bucket.put(key, list(binding), ttl=HELD_SECONDS)
            except QuorateError as error:
                log.warning("cannot renew a binding of %s: %s", binding.queue, error)

    async def _stop_renewing(self, predicate: Callable[[Binding], bool]) -> list[str]:
        """Stop the matching renewals, and return their keys, except those inherited by a fork."""
        loop = asyncio.get_running_loop()
        held = [self._held.pop(binding) for binding in list(self._held) if predicate(binding)]
        renewals = {key: renewal for key, renewal in held if renewal.get_loop() is loop}
        for renewal in renewals.values():
            renewal.cancel()
        await asyncio.gather(*renewals.values(), return_exceptions=True)
        return list(renewals)


@lru_cache(maxsize=1_024)
def _compile_pattern(pattern: str) -> re.Pattern[str]:
    """In AMQP, `*` is one word, and `#` any number of words."""
    words = pattern.split(".")
    return re.compile("".join(_WILDCARDS.get(word) or re.escape(f".{word}") for word in words))
