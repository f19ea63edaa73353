"""Connections between simulated hosts, with the faults of real connections.

A connection is two first-in-first-out streams of bytes. Data that is sent over a blocked link is
not lost, because TCP would retransmit it. It arrives some time after the link is unblocked, unless
the connection has broken by then. A broken connection loses the data in flight. Within a connection
nothing is duplicated or reordered, because TCP prevents that.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence
from itertools import product
from typing import Any, NamedTuple, cast

from quorate.chaos.simulation.hosts.clock import Event, Rng, World
from quorate.chaos.simulation.hosts.event_loop import SimulatedLoop
from quorate.chaos.simulation.hosts.streams import Closing, Connection, End, Opening, Stream

# After a link is unblocked, TCP retransmits the delayed data within this time (RFC 6298).
RETRANSMIT_SECONDS = 0.5
BYTES_PER_SECOND = 125_000_000.0
_EADDRINUSE, _ECONNRESET, _ECONNREFUSED = 98, 104, 111  # Linux's numbers, on every host.

Observer = Callable[[str, str, float, bytes], None]  # Source, target, time sent, content.


class Link(NamedTuple):
    """The network conditions from one host to another."""

    latency: tuple[float, float] = (0.0002, 0.002)  # In seconds, random for each packet.
    bytes_per_second: float = BYTES_PER_SECOND
    split: float = 0.0  # The probability that a write arrives in two pieces.


class ListeningPort:
    """A listening port. It stands in for an `asyncio.Server`."""

    def __init__(
        self, network: Network, process: SimulatedLoop, factory: Callable[[], Any], port: int
    ) -> None:
        self.process = process
        self.factory = factory
        self.address = (process.host, port)
        self._network = network

    def close(self) -> None:
        """Stop listening; existing connections stay open."""
        self._network.forget(self)

    async def wait_closed(self) -> None:
        """Return at once."""

    def is_serving(self) -> bool:
        """Whether the port is still open."""
        return self._network.listener(*self.address) is self


class Network:
    """All hosts, the links between them, and the open connections."""

    def __init__(self, world: World, rng: Rng, link: Link) -> None:
        self.world = world
        self.rng = rng
        self.usual = link
        # Link settings that override `usual`, by (source, target).
        self.unusual: dict[tuple[str, str], Link] = {}
        self.cuts: set[tuple[str, str]] = set()  # Blocked directions.
        # The (source, target) pairs for which new connections are refused.
        self.refusals: set[tuple[str, str]] = set()
        self.silent: set[str] = set()  # Hosts without power.
        self.holding: dict[Stream, None] = {}  # The streams whose data waits at a blocked link.
        self.observe: Observer | None = None
        self.largest_frame = 0  # In bytes.
        self._connections: list[Connection] = []
        self._listeners: dict[tuple[str, int], ListeningPort] = {}

    # Event loops call these methods, through the protocol `event_loop.Sockets`.

    def listen(self, process: SimulatedLoop, factory: Any, port: int) -> asyncio.Server:
        address = (process.host, port)
        if self.listener(*address) is not None:
            raise OSError(_EADDRINUSE, f"port {port} of {process.host} is in use")
        self._listeners[address] = ListeningPort(self, process, factory, port)
        return cast("asyncio.Server", self._listeners[address])

    async def dial(
        self, process: SimulatedLoop, factory: Any, host: str, port: int
    ) -> tuple[asyncio.Transport, Any]:
        connected: asyncio.Future[End] = process.create_future()
        latency = self.latency(process.host, host)
        self.world.after(latency, self._request, process, factory, (host, port), connected)
        try:
            end = await connected
        except asyncio.CancelledError:
            # A real event loop also closes a connection that opened just before the cancellation.
            if not connected.cancelled() and connected.exception() is None:
                connected.result().close()
            raise
        return end, end.protocol

    def _request(
        self,
        process: SimulatedLoop,
        factory: Callable[[], Any],
        address: tuple[str, int],
        connected: asyncio.Future[End],
    ) -> None:
        """Deliver the connection request, unless the link is blocked or the host has no power."""
        host, port = address
        pair = (process.host, host)
        if host in self.silent or pair in self.cuts or pair[::-1] in self.cuts:
            return  # No response: the caller's own timeout ends the attempt.
        back = self.world.now + self.latency(*pair[::-1])
        listener = self.listener(*address)
        if listener is None or pair in self.refusals:
            error = ConnectionRefusedError(_ECONNREFUSED, f"nothing listens at {host}:{port}")
            self.world.push(back, Event(process, _refuse, (connected, error), None))
            return
        args = (process, factory, listener, connected)
        self.world.push(back, Event(process, self._open, args, None))

    def _open(
        self,
        process: SimulatedLoop,
        factory: Callable[[], Any],
        listener: ListeningPort,
        connected: asyncio.Future[End],
    ) -> None:
        if connected.done():
            return  # The caller has given up.
        connection = Connection(self, process, listener.process)
        self._connections = [other for other in self._connections if not other.is_over]
        self._connections.append(connection)
        connection.near.outgoing.send(Opening(listener))
        connection.near.begin(factory())
        connected.set_result(connection.near)

    # Streams and listeners call these methods.

    def latency(self, source: str, target: str) -> float:
        """The delay of the next packet, in seconds."""
        low, high = self.link(source, target).latency
        return low + (high - low) * self.rng.random()

    def link(self, source: str, target: str) -> Link:
        """The current network conditions from *source* to *target*."""
        return self.unusual.get((source, target), self.usual)

    def is_cut(self, source: str, target: str) -> bool:
        """Whether the direction from *source* to *target* is blocked."""
        return (source, target) in self.cuts

    def listener(self, host: str, port: int) -> ListeningPort | None:
        """The listener at this address, if its process is alive."""
        listener = self._listeners.get((host, port))
        return None if listener is None or listener.process.is_dead else listener

    def forget(self, listener: ListeningPort) -> None:
        """Remove a closed listener."""
        if self._listeners.get(listener.address) is listener:
            del self._listeners[listener.address]

    def busy_until(self) -> float:
        """When all data in flight will have arrived. Healing a link does not speed that data up."""
        ends = (end for conn in self._connections if not conn.is_over for end in conn.ends)
        return max([self.world.now, *(end.outgoing.busy_until for end in ends)])

    # These methods inject faults.

    def cut(self, directions: Iterable[tuple[str, str]]) -> None:
        """Block traffic for each (source, target) pair in *directions*."""
        self.cuts.update(directions)

    def heal(self, directions: Iterable[tuple[str, str]]) -> None:
        """Unblock each (source, target) pair. Pending data arrives after a random delay."""
        self.cuts.difference_update(directions)
        for stream in self.holding:
            if not self.is_cut(stream.source, stream.target):
                wait = self.rng.random() * RETRANSMIT_SECONDS
                self.world.push(
                    self.world.now + wait,
                    Event(stream.receiver.process, stream.release_held, (), None),
                )

    def process_died(self, process: SimulatedLoop) -> None:
        """Close the connections of a dead process; its kernel notifies the peers."""
        for end in self._ends_of(process.host):
            if end.process is process:
                end.reset()

    def power_lost(self, host: str) -> None:
        """Disconnect a host without notifying its peers."""
        self.silent.add(host)

    def power_restored(self, host: str) -> None:
        """Reconnect a host after a power cut, and reset the connections that it had before."""
        self.silent.discard(host)
        for end in self._ends_of(host):
            end.reset()

    def reset(self, host: str, other: str) -> None:
        """Break every connection between two hosts, like a router that lost its state."""
        for connection in self._connections:
            if connection.joins(host, other) and not connection.is_over:
                for end in connection.ends:
                    end.outgoing.break_off()
                    end.outgoing.send(
                        Closing(ConnectionResetError(_ECONNRESET, "connection reset"))
                    )

    def _ends_of(self, host: str) -> list[End]:
        return [end for conn in self._connections for end in conn.ends if end.process.host == host]


def both_ways(hosts: Sequence[str], others: Sequence[str]) -> list[tuple[str, str]]:
    """All (source, target) pairs from *hosts* to *others*, and from *others* to *hosts*."""
    return [*product(hosts, others), *product(others, hosts)]


def _refuse(connected: asyncio.Future[Any], error: OSError) -> None:
    if not connected.done():
        connected.set_exception(error)
