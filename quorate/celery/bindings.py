"""Which queues are bound to an exchange. The store has the bindings, and clients match them."""

from __future__ import annotations

import re
import time
from functools import cache, lru_cache
from typing import NamedTuple

from quorate.celery.address import valid_name
from quorate.celery.link import Link

CACHE_SECONDS = 1.0
_WILDCARDS = {"*": r"\.[^.]*", "#": r"(\..*)?"}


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
        """A text with which all matching routing keys begin."""
        return "" if self.type == "fanout" else re.split(r"\.?[*#]", self.pattern)[0]

    def matches(self, routing_key: str) -> bool:
        if self.type == "topic":
            return _compiled(self.pattern).fullmatch(f".{routing_key}") is not None
        return self.type == "fanout" or routing_key == self.pattern


class Bindings:
    """The bindings of one application's task queues."""

    def __init__(self, link: Link) -> None:
        self._bucket = link.bucket("bindings")
        self._known: set[Binding] = set()
        self._read_at = float("-inf")

    async def add(self, binding: Binding) -> None:
        if binding not in self._known:
            await self._bucket.put(binding.key, list(binding))
            self._known.add(binding)

    async def remove(self, binding: Binding) -> None:
        await self._bucket.delete(binding.key)
        await self._read()

    async def remove_queue(self, queue: str) -> None:
        await self._read()
        for binding in [each for each in self._known if each.queue == queue]:
            await self.remove(binding)

    async def matching(self, exchange: str, routing_key: str) -> list[Binding]:
        """The cache never answers that there are none, because the message would be lost."""
        is_fresh = time.monotonic() - self._read_at < CACHE_SECONDS
        if is_fresh and (found := self._matching(exchange, routing_key)):
            return found
        await self._read()
        return self._matching(exchange, routing_key)

    def _matching(self, exchange: str, key: str) -> list[Binding]:
        return [each for each in self._known if each.exchange == exchange and each.matches(key)]

    async def _read(self) -> None:
        self._known = {Binding(*entry.value) async for entry in self._bucket.entries()}
        self._read_at = time.monotonic()


bindings_of = cache(Bindings)


@lru_cache(maxsize=1_024)
def _compiled(pattern: str) -> re.Pattern[str]:
    """In AMQP, `*` is one word, and `#` any number of words."""
    words = pattern.split(".")
    return re.compile("".join(_WILDCARDS.get(word) or re.escape(f".{word}") for word in words))
