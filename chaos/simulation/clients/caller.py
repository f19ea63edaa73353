"""The base class of processes outside the cluster that send requests to nodes."""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

from quorate.chaos.simulation.hosts.clock import Event, Rng, World
from quorate.chaos.simulation.hosts.event_loop import SimulatedLoop
from quorate.chaos.simulation.hosts.network import Network
from quorate.chaos.simulation.hosts.node import Operation, SimulatedNode

TIMEOUT_SECONDS = 7.0  # A caller's request timeout. It is longer than the replica's timeout.


class ConnectionBroken(Exception):
    """The connection to the node broke during a request."""


class NotServed(Exception):
    """No process listened on the node, so the request certainly had no effect."""


class Caller(ABC):
    """A client process on its own host.

    It sends requests to the nodes in the list *nodes*, which may change during the run.
    """

    def __init__(
        self, world: World, network: Network, name: str, nodes: Sequence[SimulatedNode], rng: Rng
    ) -> None:
        self.world = world
        self.name = name
        self.nodes = nodes
        self.rng = rng
        self.process = SimulatedLoop(world, name)
        self._network = network
        self._running: asyncio.Task[None] | None = None

    def begin(self) -> None:
        """Start the process."""
        self._running = self.process.start(self.run())

    @abstractmethod
    async def run(self) -> None:
        """Run until the simulation ends or `end` is called."""

    def end(self) -> None:
        """Kill the process; it never learns the results of its open requests.

        If `run` has raised an exception, this raises it: a run without its client proves nothing.
        """
        if self._running is not None and self._running.done() and not self._running.cancelled():
            self._running.result()
        self.process.kill()

    async def rest(self, mean_seconds: float) -> None:
        """Sleep for a random time."""
        await asyncio.sleep(self.rng.expovariate(1 / mean_seconds))

    async def repeat(self, job: Callable[[], Awaitable[None]], mean_seconds: float) -> None:
        """Rest and run *job*, again and again."""
        while True:
            await self.rest(mean_seconds)
            await job()

    def pick(self) -> SimulatedNode:
        """A random node."""
        return self.rng.choice(self.nodes)

    async def ask(
        self,
        node: SimulatedNode,
        operation: Operation,
        *,
        timeout_seconds: float = TIMEOUT_SECONDS,
        sending_seconds: float = 0.0,
    ) -> Any:
        """Run *operation* on *node* and return its result.

        On a narrow link, the request takes *sending_seconds*. It arrives even after a timeout.

        Raises:
            NotServed: no process listened on the node.
            ConnectionBroken: the node died or closed the connection.
            TimeoutError: no reply came within *timeout_seconds*.
            QuorateError: the operation raised it.
        """
        reply: asyncio.Future[Any] = self.process.create_future()
        latency = self._network.latency(self.name, node.name)
        self.world.after(latency + sending_seconds, self._arrive, node, operation, reply)
        async with asyncio.timeout(timeout_seconds):
            return await reply

    def _arrive(
        self, node: SimulatedNode, operation: Operation, reply: asyncio.Future[Any]
    ) -> None:
        """Deliver the request, unless the link is blocked or the node's host has no power."""
        if self._network.is_cut(self.name, node.name) or not node.is_powered:
            return
        is_served = node.serve(
            operation,
            lambda value, error: self._send_reply(node.name, reply, value, error),
            lambda: self._send_reply(node.name, reply, None, ConnectionBroken()),
        )
        if not is_served:
            self._send_reply(node.name, reply, None, NotServed())

    def _send_reply(
        self, name: str, reply: asyncio.Future[Any], value: Any, error: BaseException | None
    ) -> None:
        if self._network.is_cut(name, self.name):
            return
        when = self.world.now + self._network.latency(name, self.name)
        self.world.push(when, Event(self.process, _resolve, (reply, value, error), None))


def _resolve(reply: asyncio.Future[Any], value: Any, error: BaseException | None) -> None:
    if reply.done():
        return
    if error is None:
        reply.set_result(value)
    else:
        reply.set_exception(error)
