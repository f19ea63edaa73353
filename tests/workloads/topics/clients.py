"""A simulated client that floods a topic, and checks what arrives on each node.

Messages are not in the log, so the client itself reports what is wrong.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from itertools import count

from quorate.chaos.simulation.clients.caller import ConnectionBroken, NotServed
from quorate.chaos.simulation.clients.clients import Client
from quorate.chaos.simulation.hosts.node import SimulatedNode
from quorate.cluster.replica import Replica
from quorate.cluster.topics.buffer import BUFFER_BYTES_MAX, Message
from quorate.cluster.topics.relay import MESSAGE_BYTES_MAX, UNSENT_BYTES_MAX

SIZES = (20, 20, 3_000, 100_000, 400_000)
BURSTS = (1, 1, 5, 40)
STALLS_SECONDS = (*[0.01] * 30, 4.0)

IN_ORDER = "a topic's messages arrive at most once, and in order"
GAP_REPORTED = "a subscriber learns that it has missed messages"
BOUNDED = "topics use a limited amount of memory"


class Broadcaster(Client):
    """Publishes numbered messages through every node, and subscribes on every node."""

    async def run(self) -> None:
        await asyncio.gather(
            *[self._keep_publishing(node) for node in self.nodes],
            *[self._keep_reading(node) for node in self.nodes],
        )

    async def _keep_publishing(self, node: SimulatedNode) -> None:
        numbers = count()
        while True:
            await self.rest(0.3)
            with suppress(NotServed, ConnectionBroken, TimeoutError):
                await self.ask(node, partial(self._publish, numbers))

    async def _keep_reading(self, node: SimulatedNode) -> None:
        while True:
            await self.rest(0.3)
            with suppress(NotServed, ConnectionBroken, TimeoutError):
                await self.ask(node, self._read, timeout_seconds=60)

    async def _publish(self, numbers: Iterator[int], replica: Replica) -> None:
        for _ in range(self.rng.choice(BURSTS)):
            content = (b"%d" % next(numbers)).ljust(self.rng.choice(SIZES))
            replica.topics.publish(Message(f"{self.name}.{replica.node_id}", content))
        for_peers = (len(self.nodes) - 1) * (UNSENT_BYTES_MAX + MESSAGE_BYTES_MAX)
        if replica.topics.size > BUFFER_BYTES_MAX + for_peers:
            self.judge.broken(BOUNDED, f"{replica.node_id} holds {replica.topics.size:,} bytes")

    async def _read(self, replica: Replica) -> None:
        buffer, prefix = replica.topics.buffer, f"{self.name}."
        position = buffer.end
        newest: dict[str, int] = {}
        unbroken: set[str] = set()  # The topics that have had a message since the last gap.
        while not self.process.is_dead:
            await asyncio.sleep(self.rng.choice(STALLS_SECONDS))
            page = buffer.page(prefix, await buffer.wait(prefix, position, 1.0))
            position = page.next
            if page.follows_gap:
                unbroken.clear()
            for topic, content in page.messages:
                number, last = int(content[:20]), newest.get(topic, -1)
                what = f"{replica.node_id} delivered number {number} of {topic} after {last}"
                if number <= last:
                    self.judge.broken(IN_ORDER, what)
                elif number > last + 1 and topic in unbroken:
                    self.judge.broken(GAP_REPORTED, what)
                newest[topic] = number
                unbroken.add(topic)
