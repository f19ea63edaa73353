"""One connection between two nodes: handshake, authentication, then frames in both directions.

It does not interpret the frames. `mesh.py` decides which connections should exist.
"""

from __future__ import annotations

import asyncio
import math
import socket
from collections.abc import Callable
from typing import Any, Protocol, cast

from quorate.base.crash_points import reach
from quorate.base.errors import QuorateError, WireError
from quorate.cluster.raft.peer_clock import Measured, PeerClock
from quorate.cluster.transport import remains
from quorate.cluster.transport.auth import Security
from quorate.cluster.transport.pacing import Pacer
from quorate.cluster.transport.wire import (
    OVERSIZED_BYTES_MAX,
    Channel,
    FrameReader,
    Handshake,
    pack_frame,
    pack_handshake,
    parse_handshake,
)

# While more data than this waits to be sent to a peer, the peer gets only heartbeats.
WRITE_BUFFER_BYTES_MAX = 8 * 1024 * 1024
# Looking up an enum member is slow in Python 3.11.
_PART, _RECEIPT, _REMAINS = Channel.PART, Channel.RECEIPT, Channel.REMAINS


class Receiver(Protocol):
    """Receives the events of all connections, on the event loop."""

    def peer_connected(self, connection: PeerConnection) -> None:
        """Both sides are authenticated; the peer can be written to."""

    def peer_disconnected(self, connection: PeerConnection) -> None:
        """The connection is closed; what was in flight on it is lost."""

    def successor_met(self, cluster_id: str) -> None:
        """An authenticated node belongs to a cluster that replaces this node's."""

    def frame_received(self, connection: PeerConnection, channel: Channel, content: Any) -> None:
        """Process one frame. Frames arrive in the order in which they were sent.

        Raises:
            WireError: the frame is invalid; the connection is closed.
        """


class Owner(Protocol):
    """Decides which connections to keep, and is notified when they open and close."""

    security: Security
    receiver: Receiver
    measured: Callable[[], Measured | None]  # This node's measurement of the cluster's wall time.
    uptime_ms: Callable[[], int]

    def new_handshake(self) -> Handshake:
        """The handshake that this node sends on a new connection."""

    def warn(self, text: str) -> None:
        """Log why a connection has failed."""

    def opened(self, connection: PeerConnection) -> None:
        """The connection is open, but neither side has sent a handshake."""

    def check_peer(self, handshake: Handshake) -> None:
        """Check whether this node may talk to the sender of *handshake*.

        Raises:
            WireError: the sender is unknown, or belongs to another cluster.
        """

    def is_relative(self, handshake: Handshake) -> bool:
        """Whether the sender's cluster replaces this node's, or is replaced by it."""

    def relative_met(self, handshake: Handshake) -> None:
        """A node for which `is_relative` holds is authenticated. Its connection is never used."""

    def is_needed(self, connection: PeerConnection) -> bool:
        """Whether to use *connection*, whose peer is authenticated.

        Before it returns False, this method closes the connection or tells the peer to close it.

        Raises:
            WireError: there is a connection to this peer already.
        """

    def authenticated(self, connection: PeerConnection) -> None:
        """Both sides have sent a handshake and are authenticated."""

    def pinged(self, connection: PeerConnection) -> None:
        """The peer asks for this node's wall clock."""

    def closed(self, connection: PeerConnection) -> None:
        """The connection is closed."""


class PeerConnection(asyncio.Protocol):
    """One connection. `peer` is set once both sides are authenticated.

    The node that dialled sends its handshake first. The node that accepted replies with its own
    handshake and its proof (an HMAC that shows that it knows the secret). Then the dialling node
    sends its proof. Each side uses the connection as soon as it has checked the other side's proof.
    """

    def __init__(self, owner: Owner, *, expects: str | None) -> None:
        self.peer = ""
        self.handshake: Handshake | None = None  # The peer's handshake, once it has arrived.
        self.opened_at = self.heard_at = 0.0
        self.clock = PeerClock()
        self.copied_bytes = 0  # How much of snapshots and bodies this node has sent to the peer.
        self.is_used_by_peer = False  # Whether a frame has come since the handshake.
        # Whether this node has refused the connection. If so, it ignores further frames, and the
        # peer must close the connection.
        self._is_refused = False
        self._is_closed_locally = False  # Whether this node has closed or refused it.
        self._claimant = ""  # The process that caused the last call of `probe`.
        self._probed_at = -math.inf
        self._owner = owner
        self._dialled_peer = expects  # The peer that this node dialled; None if the peer dialled.
        self._own_handshake = owner.new_handshake()
        self._reader = FrameReader()
        self._parts = FrameReader()  # For the frames that come in parts.
        self._parts.bytes_max = OVERSIZED_BYTES_MAX
        self._remains = b""  # The start of a frame from the last connection.
        self._part_at = -math.inf  # When a part of entries or of commands last arrived.
        self._pacer: Pacer | None = None  # Set once the peer is authenticated.
        self._transport: asyncio.Transport | None = None
        self._loop = asyncio.get_running_loop()
        self._closed: asyncio.Future[None] = self._loop.create_future()

    # The connection's owner calls these methods.

    def write(self, frame: bytes) -> None:
        """Send *frame* after everything written before. Does nothing on a closed connection."""
        if self._pacer is None:
            self.write_urgent(frame)
        else:
            self._pacer.send(frame)

    def write_urgent(self, frame: bytes) -> None:
        """Send a small *frame* ahead of those that wait for a slow link."""
        if self._transport is not None and not self._transport.is_closing():
            self._transport.write(frame)

    def ping(self, *, wall_ms: int, is_question: bool = False) -> None:
        """Send a ping with this node's wall clock. With *is_question*, ask for the peer's too."""
        now_ms = round(self._loop.time() * 1000)
        ping = self.clock.ping(
            wall_ms=wall_ms,
            now_ms=now_ms,
            is_question=is_question,
            measured=self._owner.measured(),
        )
        self.write_urgent(pack_frame(Channel.PING, ping))
        if self._pacer is not None:
            self._pacer.poll(self.clock.delay_ms / 1000)

    def take_remains(self) -> bytes:
        """After the close, return the start of an incomplete frame for the next connection."""
        # If too little has arrived here, pass on the unused remains of the connection before.
        kept, self._remains = self._remains, b""
        start = self._parts.incomplete
        return bytes(start[: remains.BYTES_MAX]) if len(start) >= remains.BYTES_MIN else kept

    def offer_remains(self, start: bytes) -> None:
        """Tell the peer that this node already has *start*, the beginning of a frame."""
        if start:
            self._remains = start
            self.write_urgent(pack_frame(Channel.REMAINS, ["have", *remains.Remains.of(start)]))

    @property
    def is_dialled(self) -> bool:
        """Whether this node opened the connection."""
        return self._dialled_peer is not None

    @property
    def is_congested(self) -> bool:
        """Whether data is written faster than the peer receives it."""
        if self._transport is None:
            return True
        paced = 0 if self._pacer is None else self._pacer.waiting_bytes
        return paced + self._transport.get_write_buffer_size() > WRITE_BUFFER_BYTES_MAX

    @property
    def is_backed_up(self) -> bool:
        """Whether a frame that is not urgent would have to wait for the link."""
        return self._pacer is not None and self._pacer.waiting_bytes > 0

    @property
    def moved_at(self) -> float:
        """When a part of delayed entries or commands was last sent or received."""
        return -math.inf if self._pacer is None else max(self._part_at, self._pacer.moved_at)

    def close(self) -> None:
        """Close the connection after sending what was written."""
        if self._pacer is not None:
            self._pacer.flush()
        self._is_closed_locally = True
        if self._transport is not None:
            self._transport.close()

    def abort(self) -> None:
        """Close the connection at once."""
        self._is_closed_locally = True
        if self._transport is not None:
            self._transport.abort()

    async def wait_closed(self) -> None:
        """Wait until the connection is closed."""
        await asyncio.shield(self._closed)

    def probe(self, *, claimant: str, wall_ms: int) -> None:
        """Probe whether the peer is alive, because the process *claimant* uses its node id."""
        self._claimant, self._probed_at = claimant, self._loop.time()
        self.ping(wall_ms=wall_ms, is_question=True)

    def was_probed(self, *, claimant: str, within_seconds: float) -> bool:
        """Whether `probe` was called for *claimant* in the last *within_seconds*."""
        return claimant == self._claimant and self._loop.time() - self._probed_at < within_seconds

    @property
    def has_replied(self) -> bool:
        """Whether the peer has answered the last `probe`."""
        return self.clock.answered_ms >= round(self._probed_at * 1000)

    def abort_unless_replied(self) -> None:
        """Close the connection at once, unless the peer has answered the last `probe`."""
        if not self.has_replied:
            self.abort()

    def receive(self, channel: Channel, content: Any) -> None:
        """Process one frame; an invalid one closes the connection."""
        try:
            self._take(channel, content)
        except QuorateError as error:
            self._drop(error)

    # Called by the event loop.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self.opened_at = self.heard_at = self._loop.time()
        raw = self._transport.get_extra_info("socket")
        if raw is not None:
            raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._owner.opened(self)
        if self._dialled_peer is not None:
            reach("transport.before_greeting")
            self.write(pack_handshake(self._own_handshake))

    def data_received(self, data: bytes) -> None:
        self.heard_at = self._loop.time()
        try:
            for channel, content in self._reader.feed(data):
                self._take(channel, content)
        except QuorateError as error:
            self._drop(error)

    def _drop(self, error: QuorateError) -> None:
        name = self.peer or self._dialled_peer or (self.handshake and self.handshake.node_id)
        self._owner.warn(f"closing the connection to {name or 'an unknown peer'}: {error}")
        self.abort()

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - asyncio's signature
        if self._transport is not None and not (self.peer or self._is_closed_locally):
            self._explain_refusal()
        self._transport = None
        if not self._closed.done():
            self._closed.set_result(None)
        self._owner.closed(self)

    def _explain_refusal(self) -> None:
        """Log a likely reason why the peer has closed the connection during the handshake."""
        security = self._owner.security
        if self.handshake is not None and security.secret is not None:
            name, hint = self.handshake.node_id, "does it have another secret?"
        elif self._dialled_peer is not None and security.client_tls is not None:
            name, hint = self._dialled_peer, "does it trust this node's certificate?"
        else:
            return
        self._owner.warn(f"{name} has broken off the handshake: {hint} Its log has the reason")

    def _take(self, channel: Channel, content: Any) -> None:
        if self._is_refused:
            return
        if self.peer:
            if channel is Channel.PING:
                now_ms, uptime_ms = round(self.heard_at * 1000), self._owner.uptime_ms()
                if self.clock.heard(content, now_ms=now_ms, uptime_ms=uptime_ms):
                    self._owner.pinged(self)
            elif channel is _PART:
                self._take_part(content)
            elif channel is _RECEIPT and self._pacer is not None:
                self._pacer.confirmed(content)
            elif channel is _REMAINS:
                self._resume_frame(content)
            else:
                self._owner.receiver.frame_received(self, channel, content)
        elif self.handshake is None:
            self._take_handshake(channel, content)
        else:
            self._take_proof(channel, content)

    def _take_part(self, content: Any) -> None:
        match content:
            case [bytes(part), int(count)]:
                self.write_urgent(pack_frame(Channel.RECEIPT, (count, float(self.heard_at))))
            case _:
                raise WireError("invalid part of a frame")
        for channel, whole in self._parts.feed(part):
            if channel is not Channel.SNAPSHOT:
                self._part_at = self.heard_at
            self._owner.receiver.frame_received(self, channel, whole)
        # An empty part only asks for a receipt. Snapshots and bodies do not count for `moved_at`.
        if part and self._parts.arriving not in (None, Channel.SNAPSHOT):
            self._part_at = self.heard_at

    def _resume_frame(self, content: Any) -> None:
        """The peer says "have" as the receiver of a broken frame, and "use" as its sender."""
        start = self._parts.incomplete  # The reader's own buffer, so extending it feeds the reader.
        match content:
            case ["have", int(size), bytes(digest)] if self._pacer is not None:
                self._pacer.remains = remains.Remains(size, digest)
            case ["use"] if remains.HEADER_BYTES <= len(start) < len(self._remains):
                start.extend(self._remains[len(start) :])
                self._remains = b""
            case _:
                raise WireError("invalid message about an incomplete frame")

    def _take_handshake(self, channel: Channel, content: Any) -> None:
        if channel is not Channel.GREETING:
            raise WireError(f"a frame on channel {channel.name} came before the greeting")
        handshake = parse_handshake(content)
        # Do not reject a related cluster yet: the replaced node retires only after a valid proof.
        if not self._owner.is_relative(handshake):
            self._check_peer(handshake)
        assert self._transport is not None
        certificate = self._transport.get_extra_info("peercert")
        self._owner.security.check_name(certificate, handshake.node_id)
        self.handshake = handshake
        if self._dialled_peer is None:
            self.write(pack_handshake(self._own_handshake))
            self._prove(b"acceptor")

    def _check_peer(self, handshake: Handshake) -> None:
        self._owner.check_peer(handshake)
        if self._dialled_peer not in (None, handshake.node_id):
            raise WireError(f"connected to {self._dialled_peer}, but {handshake.node_id} answered")

    def _take_proof(self, channel: Channel, content: Any) -> None:
        if channel is not Channel.PROOF or not isinstance(content, bytes):
            raise WireError(f"a frame on channel {channel.name} came before the proof")
        is_dialler = self._dialled_peer is not None
        side = b"acceptor" if is_dialler else b"dialler"
        self._owner.security.check(content, side, *self._handshakes())
        if is_dialler:
            self._prove(b"dialler")
        assert self.handshake is not None
        if self._owner.is_relative(self.handshake):
            self._is_refused = True
            self.close()
            self._owner.relative_met(self.handshake)
            return
        self._check_peer(self.handshake)  # This node may have joined a cluster meanwhile.
        if not self._owner.is_needed(self):
            self._is_refused = self._is_closed_locally = True
            return
        self._reader.bytes_max = OVERSIZED_BYTES_MAX  # Only now may the peer send large frames.
        self.peer = self.handshake.node_id
        self._pacer = Pacer(self.write_urgent, self._loop.time)
        self._owner.authenticated(self)

    def _prove(self, side: bytes) -> None:
        reach("transport.before_proof")
        proof = self._owner.security.proof(side, *self._handshakes())
        self.write(pack_frame(Channel.PROOF, proof))

    def _handshakes(self) -> tuple[bytes, bytes]:
        """The handshakes of the dialler and the acceptor, as they were sent."""
        assert self.handshake is not None
        mine, theirs = pack_handshake(self._own_handshake), pack_handshake(self.handshake)
        return (mine, theirs) if self._dialled_peer is not None else (theirs, mine)
