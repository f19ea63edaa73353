"""Partitions and other faults on the network links between Docker containers.

`NetworkLinks` applies each link's `Condition` (cut, reset, delay, rate or loss), and counts the
packets that are stopped.

A container's firewall rules belong to its network namespace, and its packet queues belong to a
network interface. Rules and queues are lost when the container restarts or is reconnected, and must
then be set again.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterable, Mapping
from contextlib import asynccontextmanager
from dataclasses import replace

from quorate.base.errors import QuorateError
from quorate.chaos.targets.engine import Engine, State
from quorate.chaos.targets.network_namespaces import Interfaces, interfaces_of
from quorate.chaos.targets.target import Condition, NetworkLink


class NetworkLinks:
    """All links between the nodes' containers. Healthy links have no firewall rules."""

    def __init__(
        self, engine: Engine, network: str, containers: Mapping[str, str], nodes: tuple[str, ...]
    ) -> None:
        self._engine = engine
        self._network = network
        self._containers = containers  # Container ids by node; may include workers.
        self._nodes = nodes
        # The link conditions that were set since the last call of `mend`.
        self._conditions: dict[NetworkLink, Condition] = {}
        # The number of packets stopped or queued since the last `mend`, by node.
        self._counted: dict[str, int] = {}
        self._queued: dict[str, int] = {}  # The last reading of each node's queue counters.
        self._lock = asyncio.Lock()  # Held while links change or nodes stop.

    async def change(self, links: Iterable[NetworkLink], **changes: object) -> None:
        """Change the condition of these links; fields that are not given stay as they are.

        Raises:
            QuorateError: the change is not possible; the links are as before.
        """
        changed = tuple(links)
        async with self._lock:
            before = dict(self._conditions)
            for link in changed:
                condition = before.get(link, Condition())
                self._conditions[link] = replace(condition, **changes)  # type: ignore[arg-type]
            try:
                await self._impose(endpoints(changed))
            except QuorateError:
                self._conditions = before
                await self._impose(endpoints(changed))
                raise

    async def mend(self) -> set[str]:
        """Repair all links and reset the counters; return the nodes whose links had faults."""
        async with self._lock:
            touched = endpoints(self._conditions)
            self._conditions.clear()
            await self._impose(touched)
            self._counted.clear()
        return touched

    async def held_back(self) -> int:
        """Return how many packets were stopped or queued since the last `mend`."""
        async with self._lock:
            await asyncio.gather(*map(self._count, endpoints(self._conditions)))
            return sum(self._counted.values())

    @asynccontextmanager
    async def leaving(self, *nodes: str) -> AsyncIterator[None]:
        """Save the packet counters of *nodes* before the caller stops or disconnects the nodes.

        Changes to links are blocked until the context ends. *nodes* may include workers.
        """
        async with self._lock:
            for node in nodes:
                await self._count(node)
                self._queued.pop(node, None)
            yield

    async def reapply(self, node: str) -> None:
        """Reapply the link faults of a restarted or reconnected node, whose address may be new."""
        async with self._lock:
            await self._impose(endpoints(link for link in self._conditions if node in link))

    async def _impose(self, nodes: Iterable[str]) -> None:
        """Set the firewall rules and packet queues of *nodes* to match the links' conditions."""
        addresses = await self._addresses()
        # Skip disconnected nodes, which have no address. `reapply` sets a node's firewall rules
        # when the node is reconnected.
        connected = [node for node in nodes if node in addresses]
        outcomes = await asyncio.gather(
            *(self._impose_on(node, addresses) for node in connected), return_exceptions=True
        )
        for node, outcome in zip(connected, outcomes, strict=True):
            # Ignore the error if the node has exited meanwhile. `reapply` will set its firewall
            # rules when it restarts.
            if outcome is not None and await self._is_running(node):
                raise outcome

    async def _impose_on(self, node: str, addresses: Mapping[str, str]) -> None:
        """Set *node*'s firewall rules for incoming packets, and its queues for outgoing ones."""
        sources, targets = {}, {}  # The conditions by the peer's address.
        one_way = []  # The sources to which this node can still send.
        for (source, target), condition in self._conditions.items():
            if target == node and source in addresses:
                sources[addresses[source]] = condition
                if not self._conditions.get((node, source), Condition()).is_cut:
                    one_way.append(addresses[source])
            if source == node and target in addresses and condition.is_queueing:
                targets[addresses[target]] = condition
        await self._count(node)  # New rules and queues reset the kernel's counters.
        interfaces = await asyncio.to_thread(self._interfaces, node)
        if not sources and not targets:
            await asyncio.to_thread(interfaces.mend)
            self._queued.pop(node, None)
            return
        await asyncio.to_thread(interfaces.stop, sources, one_way=one_way)
        if targets or node in self._queued:
            await asyncio.to_thread(interfaces.queue, addresses[node], targets)
            self._queued[node] = 0  # New queues start counting at 0.

    async def _addresses(self) -> dict[str, str]:
        """Return the addresses on the Raft network of all nodes that are up and connected."""
        states = await asyncio.gather(
            *(asyncio.to_thread(self._engine.state, self._containers[node]) for node in self._nodes)
        )
        return {
            node: state.addresses[self._network]
            for node, state in zip(self._nodes, states, strict=True)
            if _is_up(state) and self._network in state.addresses
        }

    async def _is_running(self, node: str) -> bool:
        return _is_up(await asyncio.to_thread(self._engine.state, self._containers[node]))

    async def _count(self, node: str) -> None:
        """Add to *node*'s total the packets that it stopped or queued since the last reading."""
        if not any(node in link for link in self._conditions):
            return
        state = await asyncio.to_thread(self._engine.state, self._containers[node])
        if not _is_up(state):
            return
        interfaces = await asyncio.to_thread(self._interfaces, node)
        new = await asyncio.to_thread(interfaces.take_stopped)
        if node in self._queued and self._network in state.addresses:
            queued = await asyncio.to_thread(interfaces.queued, state.addresses[self._network])
            new += queued - self._queued[node]
            self._queued[node] = queued
        self._counted[node] = self._counted.get(node, 0) + new

    def _interfaces(self, node: str) -> Interfaces:
        return interfaces_of(self._engine, self._containers[node])


def _is_up(state: State) -> bool:
    return state.is_running and not state.is_restarting


def endpoints(links: Iterable[NetworkLink]) -> set[str]:
    """Return the nodes at either end of the links."""
    return {node for link in links for node in link}
