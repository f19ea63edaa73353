"""A simulated connection: its two streams and its two ends.

A stream delivers in order. While the link is blocked, the data is delayed. If the connection
breaks, the last part of the data in flight is lost, but never a part in the middle.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, NamedTuple

from quorate.chaos.simulation.hosts.clock import Event
from quorate.chaos.simulation.hosts.event_loop import SimulatedLoop
from quorate.chaos.simulation.hosts.frames import FrameSizes

if TYPE_CHECKING:
    from quorate.chaos.simulation.hosts.network import ListeningPort, Network

# The size of the sender's and the receiver's kernel buffers. When they are full, the writer waits.
SOCKET_BYTES = 1024 * 1024
SPLIT_SECONDS = 0.0005  # The delay between the two pieces of a split write.


class Opening(NamedTuple):
    """The first item that the accepting side receives, when the connection is established."""

    listener: ListeningPort


class Closing(NamedTuple):
    """The last item of a stream. The receiver gets `error`, which is None for an orderly close."""

    error: Exception | None


Item = bytes | Opening | Closing


class Stream:
    """One direction of a connection."""

    __slots__ = (
        "_arrived",
        "_bytes",
        "_frame_sizes",
        "_held",
        "_label",
        "_last_at",
        "_limit",
        "_network",
        "_sent",
        "receiver",
        "source",
        "target",
    )

    def __init__(self, network: Network, source: str, target: str) -> None:
        self.source = source
        self.target = target
        self.receiver: End  # `Connection.__init__` sets this field.
        self._network = network
        self._label = f"{source}>{target}".encode()
        self._last_at = 0.0
        # The items that wait at a blocked link, with their sequence numbers and sending times.
        self._held: list[tuple[Item, int, float]] = []
        self._sent = self._arrived = 0  # The sequence numbers of the latest items.
        # Set when the connection breaks: items with a higher sequence number are lost.
        self._limit: int | None = None
        self._bytes = 0  # The number of bytes in flight.
        self._frame_sizes = FrameSizes()

    @property
    def waiting_bytes(self) -> int:
        """How many bytes wait in the writer's own buffer, because the kernels' buffers are full."""
        return max(0, self._bytes - SOCKET_BYTES)

    @property
    def busy_until(self) -> float:
        """When the last item that was sent arrives, unless the link is blocked."""
        return self._last_at

    def send(self, item: Item) -> None:
        """Send *item* after everything that was sent before."""
        network = self._network
        link = network.link(self.source, self.target)
        if type(item) is bytes:
            network.largest_frame = max(network.largest_frame, self._frame_sizes.of(item))
            if link.split and len(item) > 1 and network.rng.random() < link.split:
                cut = network.rng.randrange(1, len(item))
                self._put(item[:cut], cut, link.bytes_per_second)
                self._last_at += SPLIT_SECONDS
                item = item[cut:]
            self._put(item, len(item), link.bytes_per_second)
        else:
            self._put(item, 0, link.bytes_per_second)

    def _put(self, item: Item, size: int, bytes_per_second: float) -> None:
        network = self._network
        now = network.world.now
        at = max(now + network.latency(self.source, self.target), self._last_at)
        self._last_at = at = at + size / bytes_per_second
        self._sent += 1
        self._bytes += size
        event = Event(self.receiver.process, self._arrive, (item, self._sent, now), None)
        network.world.push(at, event)

    def break_off(self) -> None:
        """Drop a random amount from the end of the data in flight."""
        lost = self._network.rng.randint(0, self._sent - self._arrived)
        self._limit = self._sent - lost

    def _arrive(self, item: Item, number: int, sent_at: float) -> None:
        if self._held or self._network.is_cut(self.source, self.target):
            self._held.append((item, number, sent_at))
            self._network.holding[self] = None
            return
        self._take(item, number, sent_at)

    def release_held(self) -> None:
        """If the link is no longer blocked, deliver the data that was held back."""
        if self._network.is_cut(self.source, self.target):
            return
        self._network.holding.pop(self, None)
        held, self._held = self._held, []
        for item in held:
            self._take(*item)

    def _take(self, item: Item, number: int, sent_at: float) -> None:
        self._arrived = number
        if type(item) is bytes:
            self._bytes -= len(item)
            if self._limit is not None and number > self._limit:
                return
            network = self._network
            network.world.record(self._label, item)
            if network.observe is not None:
                network.observe(self.source, self.target, sent_at, item)
        self.receiver.take(item)


class End(asyncio.Transport):
    """One end of a connection: the transport that an asyncio protocol uses."""

    def __init__(self, process: SimulatedLoop, outgoing: Stream) -> None:
        super().__init__()
        self.process = process
        self.outgoing = outgoing
        self.protocol: Any = None
        self._is_closing = False
        self._is_reading = True
        self._unread: list[Item] = []

    def begin(self, protocol: Any) -> None:
        """Attach *protocol* to this end, and tell it that the connection is open."""
        self.protocol = protocol
        protocol.connection_made(self)

    def take(self, item: Item) -> None:
        """Receive the next item from the other end."""
        if self._is_closing:
            return
        if not self._is_reading:
            self._unread.append(item)
        elif type(item) is bytes:
            self.protocol.data_received(item)
        elif isinstance(item, Opening):
            if item.listener.is_serving():
                self.begin(item.listener.factory())
            else:
                self.reset()
        elif isinstance(item, Closing):
            if item.error is None and self.protocol is not None:
                self.protocol.eof_received()
            self._is_closing = True
            self._lose(item.error)

    def reset(self) -> None:
        """Break the connection because its process or host is gone; the peer is notified."""
        if not self._is_closing:
            self._is_closing = True
            self.outgoing.break_off()
            self.outgoing.send(Closing(ConnectionResetError(104, "connection reset by peer")))

    def _lose(self, error: Exception | None) -> None:
        protocol, self.protocol = self.protocol, None
        if protocol is not None:
            protocol.connection_lost(error)

    # The methods of asyncio.Transport.

    def write(self, data: bytes | bytearray | memoryview[Any]) -> None:
        if not self._is_closing and not self.process.is_dead and len(data):
            self.outgoing.send(bytes(data))

    def close(self) -> None:
        if not self._is_closing and not self.process.is_dead:
            self._is_closing = True
            self.outgoing.send(Closing(None))
            self.process.call_soon(self._lose, None)

    def abort(self) -> None:
        if not self._is_closing and not self.process.is_dead:
            self.reset()
            self.process.call_soon(self._lose, None)

    def is_closing(self) -> bool:
        return self._is_closing

    def get_write_buffer_size(self) -> int:
        return self.outgoing.waiting_bytes

    def pause_reading(self) -> None:
        self._is_reading = False

    def resume_reading(self) -> None:
        self._is_reading = True
        unread, self._unread = self._unread, []
        for item in unread:
            self.take(item)

    def is_reading(self) -> bool:
        return self._is_reading

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return (self.outgoing.target, 0) if name == "peername" else default

    def get_protocol(self) -> Any:
        return self.protocol

    def set_protocol(self, protocol: Any) -> None:
        self.protocol = protocol


class Connection:
    """A connection between two hosts; *near* is the end that opened it."""

    def __init__(self, network: Network, near: SimulatedLoop, far: SimulatedLoop) -> None:
        outward = Stream(network, near.host, far.host)
        inward = Stream(network, far.host, near.host)
        self.near = End(near, outward)
        self.far = End(far, inward)
        outward.receiver = self.far
        inward.receiver = self.near

    @property
    def ends(self) -> tuple[End, End]:
        return self.near, self.far

    @property
    def is_over(self) -> bool:
        """Whether neither end can send any more."""
        return all(end.is_closing() or end.process.is_dead for end in self.ends)

    def joins(self, host: str, other: str) -> bool:
        """Whether this connection is between *host* and *other*."""
        return {self.near.process.host, self.far.process.host} == {host, other}
