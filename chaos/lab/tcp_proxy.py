"""A TCP relay in front of one address, which can delay, drop or reset what it forwards.

Faults can be set and removed while the relay runs. While a relay drops traffic, it imitates a
network that loses every packet: connections stay open, and the relay buffers what was sent. When
the fault is removed, the relay delivers this data, as TCP would retransmit it. If one side closes
or resets its connection during the fault, the other side likewise learns of it only afterwards.

To cut two nodes off from each other, every path between them must lead through a relay.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import socket
import struct
from collections import deque
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Self

from quorate.cluster.transport.accepting import finish_accepting

HOST = "127.0.0.1"
# The most that a relay buffers for each direction of a connection. When the buffer is full, the
# relay stops reading, and the sender has to wait.
HELD_BYTES_MAX = 1024 * 1024
_CHUNK_BYTES = 64 * 1024
_THROTTLE_SECONDS = 0.01  # A throttled relay forwards data in small portions, one per interval.
# The first retransmission timeout, as Linux's TCP_RTO_MIN. The timeout doubles after each loss (RFC
# 6298, 5.5).
_RETRANSMISSION_SECONDS = 0.2
_LOSSES_MAX = 6  # How many times in a row one chunk can be lost.
_LINGER_RESET = struct.pack("ii", 1, 0)  # SO_LINGER with a timeout of 0: closing sends a reset.


class Direction(StrEnum):
    """The direction in which a relay forwards bytes."""

    TO_TARGET = "to_target"
    FROM_TARGET = "from_target"


@dataclass(frozen=True, slots=True, kw_only=True)
class Fault:
    """How a relay disrupts traffic in one direction. The default values disrupt nothing."""

    is_dropping: bool = False
    delay_seconds: float = 0.0
    bytes_per_second: float | None = None  # Per connection.
    loss: float = 0.0  # The probability that a chunk is lost, each time it is sent.

    @property
    def is_holding(self) -> bool:
        """Whether the fault delays what is forwarded."""
        return self.is_dropping or bool(self.delay_seconds) or self.bytes_per_second is not None


HEALTHY = Fault()
BOTH = (Direction.TO_TARGET, Direction.FROM_TARGET)


class Relay:
    """Forwards connections from `address` to `target`. Faults apply to open and new connections."""

    def __init__(self, target: str) -> None:
        self.target = target
        self._streams = {direction: _Stream() for direction in BOTH}
        self._connections: dict[_Connection, None] = {}  # An ordered set.
        self._server: asyncio.Server | None = None
        self._port = 0
        self.is_resetting = False  # Whether new connections are reset at once.
        self.connections_reset = 0

    @classmethod
    async def start(cls, target: str, *, port: int = 0) -> Self:
        """Listen on loopback, by default on a free port, and forward to *target* (`host:port`).

        Raises:
            OSError: the port cannot be bound.
        """
        relay = cls(target)
        relay._port = port
        await relay.admit()
        return relay

    async def stop(self) -> None:
        """Stop listening and reset every connection."""
        await finish_accepting()
        self.refuse()
        for _ in range(2):  # The last connections reach `_serve` in the second turn.
            await asyncio.sleep(0)
        connections = list(self._connections)
        self.reset()
        await asyncio.gather(*(connection.wait_ended() for connection in connections))

    @property
    def address(self) -> str:
        """The relay's `host:port`. It stays the same while the relay refuses connections."""
        return f"{HOST}:{self._port}"

    @property
    def connections(self) -> int:
        """The number of open connections, including those that a fault is blocking."""
        return len(self._connections)

    def bytes_taken(self, direction: Direction) -> int:
        """The number of bytes ever received from senders in that direction."""
        return self._streams[direction].bytes_taken

    def bytes_given(self, direction: Direction) -> int:
        """The number of bytes ever forwarded in that direction."""
        return self._streams[direction].bytes_given

    def bytes_held_back(self, direction: Direction) -> int:
        """The total number of bytes that a fault has delayed in that direction."""
        return self._streams[direction].bytes_held_back

    def impose(self, fault: Fault, *directions: Direction) -> None:
        """Replace the current fault by *fault* in the given *directions*, by default both."""
        for stream in self._streams_of(directions):
            stream.set(fault)

    def drop(self, *directions: Direction) -> None:
        """Stop forwarding in the given *directions*, by default both. Connections stay open."""
        for stream in self._streams_of(directions):
            stream.set(replace(stream.fault, is_dropping=True))

    def delay(self, seconds: float, *directions: Direction) -> None:
        """Forward everything *seconds* after it was received."""
        for stream in self._streams_of(directions):
            stream.set(replace(stream.fault, delay_seconds=seconds))

    def throttle(self, bytes_per_second: float, *directions: Direction) -> None:
        """Limit the rate of each connection."""
        assert bytes_per_second > 0, "use drop() to forward nothing"
        for stream in self._streams_of(directions):
            stream.set(replace(stream.fault, bytes_per_second=bytes_per_second))

    def lose(self, share: float, *directions: Direction) -> None:
        """Imitate packet loss on a TCP stream: treat the fraction *share* of chunks as lost.

        A chunk is the data from one socket read, so one or more packets. A lost chunk and all data
        behind it are delayed until TCP would have retransmitted the chunk.
        """
        for stream in self._streams_of(directions):
            stream.set(replace(stream.fault, loss=share))

    def reset(self) -> None:
        """Reset every open connection on both sides. Held bytes are lost."""
        self.connections_reset += len(self._connections)
        for connection in list(self._connections):
            connection.reset()

    def refuse(self) -> None:
        """Refuse new connections until `admit` is called. Open connections stay open."""
        if self._server is not None:
            self._server.close()
            self._server = None

    async def admit(self) -> None:
        """Accept new connections again."""
        if self._server is None:
            self._server = await asyncio.start_server(self._serve, HOST, self._port)
            self._port = self._server.sockets[0].getsockname()[1]

    async def heal(self) -> None:
        """Remove every fault: forward what is held, and accept new connections."""
        self.is_resetting = False
        for stream in self._streams.values():
            stream.set(HEALTHY)
        await self.admit()

    def _streams_of(self, directions: tuple[Direction, ...]) -> list[_Stream]:
        return [self._streams[direction] for direction in directions or BOTH]

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if self.is_resetting:
            self.connections_reset += 1
            _reset(writer)
            return
        connection = _Connection(self.target, reader, writer)
        self._connections[connection] = None
        try:
            await connection.run(
                self._streams[Direction.TO_TARGET], self._streams[Direction.FROM_TARGET]
            )
        finally:
            del self._connections[connection]


class _Stream:
    """The fault and the counters for one direction of a relay, shared by all its connections."""

    def __init__(self) -> None:
        self.fault = HEALTHY
        self.bytes_taken = 0
        self.bytes_given = 0
        self.bytes_held_back = 0
        self._changed = asyncio.Event()

    def set(self, fault: Fault) -> None:
        self.fault = fault
        self._changed.set()
        self._changed = asyncio.Event()  # Current waiters wake, and later ones wait again.

    async def wait_changed(self, *, timeout_seconds: float | None = None) -> None:
        """Wait until another fault is set, or until the timeout."""
        changed = self._changed
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_seconds):
                await changed.wait()

    async def wait_passable(self, since: float) -> None:
        """Wait until the current fault allows forwarding the data that arrived at *since*.

        With minus infinity as *since*, no delay applies, so this waits only for dropping to end.
        """
        loop = asyncio.get_running_loop()
        while True:
            wait = since + self.fault.delay_seconds - loop.time()
            if self.fault.is_dropping:
                await self.wait_changed()
            elif wait > 0:
                await self.wait_changed(timeout_seconds=wait)
            else:
                return

    async def wait_retransmitted(self, size: int) -> None:
        """Wait for the retransmissions of a chunk, which may be lost several times."""
        losses = 0
        while losses < _LOSSES_MAX and random.random() < self.fault.loss:
            if losses == 0:  # Count each chunk once.
                self.bytes_held_back += size
            await self.wait_changed(timeout_seconds=_RETRANSMISSION_SECONDS * 2**losses)
            losses += 1


class _Connection:
    """A pair of connections: from a client to the relay, and from the relay to the target."""

    def __init__(
        self, target: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        self._target = target
        self._reader = reader
        self._writers = [writer]  # To the client and, once connected, to the target.
        self._forwarding: asyncio.Task[None] | None = None
        self._ended = asyncio.Event()

    def reset(self) -> None:
        """Close both sides with a reset."""
        for writer in self._writers:
            _reset(writer)
        if self._forwarding is not None:
            self._forwarding.cancel()

    async def wait_ended(self) -> None:
        """Wait until both sides are closed."""
        await self._ended.wait()

    async def run(self, to_target: _Stream, from_target: _Stream) -> None:
        """Forward data in both directions until the connection ends, fails or is reset."""
        self._forwarding = asyncio.create_task(self._forward(to_target, from_target))
        try:
            await asyncio.wait((self._forwarding,))
            if not self._forwarding.cancelled():
                self._forwarding.result()
        except* OSError:
            self.reset()
        finally:
            self._forwarding.cancel()
            for writer in self._writers:
                writer.close()
            self._ended.set()

    async def _forward(self, to_target: _Stream, from_target: _Stream) -> None:
        outward = _Pump(to_target, self._reader)
        async with asyncio.TaskGroup() as group:
            receiving = group.create_task(outward.receive())
            if not await self._is_passable(to_target, receiving):
                return  # The client gave up before the target could be reached.
            host, _, port = self._target.rpartition(":")
            reader, writer = await asyncio.open_connection(host, int(port))
            self._writers.append(writer)
            inward = _Pump(from_target, reader)
            group.create_task(outward.forward(writer))
            group.create_task(inward.receive())
            group.create_task(inward.forward(self._writers[0]))

    @staticmethod
    async def _is_passable(stream: _Stream, receiving: asyncio.Task[None]) -> bool:
        """Wait until the fault lets packets through; return False if the client gives up first."""
        waiting = asyncio.create_task(stream.wait_passable(float("-inf")))
        try:
            await asyncio.wait((waiting, receiving), return_when=asyncio.FIRST_COMPLETED)
            return waiting.done()
        finally:
            waiting.cancel()


class _Pump:
    """One direction of one connection: reads what arrives and forwards it when the fault allows."""

    def __init__(self, stream: _Stream, reader: asyncio.StreamReader) -> None:
        self._stream = stream
        self._reader = reader
        # Each chunk with its arrival time. The last item is b"" after a close, or the read's error.
        self._held: deque[tuple[float, bytes | OSError]] = deque()
        self._held_bytes = 0
        self._moved = asyncio.Event()  # Set when `_held` has grown or shrunk.

    async def receive(self) -> None:
        """Buffer incoming data until the sender closes, then buffer an end-of-stream marker."""
        loop = asyncio.get_running_loop()
        is_open = True
        while is_open:
            content: bytes | OSError
            try:
                content = await self._reader.read(_CHUNK_BYTES)
            except OSError as error:
                content = error
            is_open = isinstance(content, bytes) and content != b""
            if isinstance(content, bytes):
                self._held_bytes += len(content)
                self._stream.bytes_taken += len(content)
                self._stream.bytes_held_back += len(content) if self._stream.fault.is_holding else 0
            self._held.append((loop.time(), content))
            self._moved.set()
            while self._held_bytes > HELD_BYTES_MAX:
                await self._wait_moved()

    async def forward(self, writer: asyncio.StreamWriter) -> None:
        """Forward the buffered data in order, until the end of the stream.

        Raises:
            OSError: the receiver is gone, or the sender reset the connection.
        """
        while True:
            while not self._held:
                await self._wait_moved()
            received_at, content = self._held[0]
            await self._stream.wait_passable(received_at)
            if self._stream.fault.loss and isinstance(content, bytes):
                await self._stream.wait_retransmitted(len(content))
                # The link may have been cut in the meantime.
                await self._stream.wait_passable(received_at)
            if isinstance(content, OSError):
                raise content
            if not content:
                break
            if writer.is_closing():
                raise ConnectionResetError("the receiver is gone")
            await self._write(writer, content)
            self._held.popleft()
            self._held_bytes -= len(content)
            self._moved.set()
        if not writer.is_closing():
            writer.write_eof()

    async def _write(self, writer: asyncio.StreamWriter, content: bytes) -> None:
        view = memoryview(content)
        while view:
            rate = self._stream.fault.bytes_per_second
            size = len(view) if rate is None else max(1, int(rate * _THROTTLE_SECONDS))
            portion, view = view[:size], view[size:]
            writer.write(portion)
            await writer.drain()
            self._stream.bytes_given += len(portion)
            if rate is not None:
                await self._stream.wait_changed(timeout_seconds=len(portion) / rate)
                await self._stream.wait_passable(float("-inf"))

    async def _wait_moved(self) -> None:
        self._moved.clear()
        await self._moved.wait()


def _reset(writer: asyncio.StreamWriter) -> None:
    raw = writer.get_extra_info("socket")
    if raw is not None and raw.fileno() >= 0:
        raw.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _LINGER_RESET)
    writer.transport.abort()
