"""Passes the messages that are published on this node to the other nodes.

Raft shares the connections. So the messages for a peer form a stream that is sent in small pieces,
each after the peer has confirmed the last. Raft's messages wait behind one piece at most.
"""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass, field
from typing import Any

from quorate.base.errors import WireError
from quorate.cluster.raft.driver import Driver
from quorate.cluster.topics.buffer import GAP, OVERHEAD_BYTES, Message, MessageBuffer
from quorate.cluster.transport.wire import Channel, FrameReader, pack_frame

MESSAGE_BYTES_MAX = 1 << 20
PIECE_BYTES = 32 << 10
UNSENT_BYTES_MAX = 4 << 20  # While this much waits for a peer, it misses new messages.


@dataclass(slots=True)
class _Stream:
    """The messages for one connection."""

    unsent: bytearray = field(default_factory=bytearray)
    sent: int = 0  # The number of the last piece that was sent. The first has the number 1.
    confirmed: int = 0  # That of the last piece that the peer has taken.
    ends_in_gap: bool = False  # Whether `unsent` was full for the last message.


class Topics:
    """Publishes to the `buffer` of every connected node, at most once and in order."""

    def __init__(self, driver: Driver) -> None:
        self.buffer = MessageBuffer()
        self.published = 0
        self.dropped = 0  # Once for each peer that missed a message.
        self._driver = driver
        self._outgoing: dict[str, _Stream] = defaultdict(_Stream)
        self._incoming: dict[str, FrameReader] = {}

    @property
    def size(self) -> int:
        """The bytes of all messages in this node's memory."""
        return self.buffer.size + sum(len(stream.unsent) for stream in self._outgoing.values())

    def publish(self, message: Message) -> None:
        """Deliver *message* here, and send it to the peers that keep up. It needs no leader."""
        self.published += 1
        self.buffer.add(message)
        frame = pack_frame(Channel.TOPICS, message)
        for peer in self._driver.mesh.connections:
            self._append(self._outgoing[peer], frame)
            self._send(peer)

    def message(self, peer: str, content: Any) -> None:
        """Process a piece or a confirmation.

        Raises:
            WireError: it is invalid.
        """
        match content:
            case ["piece", int(number), bytes(piece)] if number == 1 or peer in self._incoming:
                if number == 1:
                    self._begin(peer)
                for _, message in self._incoming[peer].feed(piece):
                    self.buffer.add(_checked(message))
                self._driver.tell(peer, ["taken", number], channel=Channel.TOPICS)
            case ["taken", int(number)]:
                if number == self._outgoing[peer].sent:
                    self._outgoing[peer].confirmed = number
                    self._send(peer)
            case _:
                raise WireError(f"invalid message about topics: {content!r:.80}")

    def peer_reached(self) -> None:
        """Report a gap, because the subscribers missed what the peer published while disconnected.

        A gap at the end of this node's handshake would be too early: the peer's may end later.
        """
        self.buffer.add(GAP)

    def peer_disconnected(self, peer: str) -> None:
        """Forget both streams, and report a gap to the subscribers."""
        self._outgoing.pop(peer, None)
        self._incoming.pop(peer, None)
        self.buffer.add(GAP)

    def _begin(self, peer: str) -> None:
        # A starting node holds frames back, so it may get one of a connection that has ended.
        if peer in self._incoming:
            self.buffer.add(GAP)
        self._incoming[peer] = FrameReader()
        self._incoming[peer].bytes_max = MESSAGE_BYTES_MAX + OVERHEAD_BYTES

    def _append(self, stream: _Stream, frame: bytes) -> None:
        """Queue *frame*, or drop it if the stream is full. One `GAP` marks consecutive drops."""
        if len(stream.unsent) < UNSENT_BYTES_MAX:
            stream.unsent += frame
            stream.ends_in_gap = False
            return
        if not stream.ends_in_gap:
            stream.unsent += pack_frame(Channel.TOPICS, GAP)
            stream.ends_in_gap = True
        self.dropped += 1

    def _send(self, peer: str) -> None:
        stream = self._outgoing[peer]
        if stream.unsent and stream.confirmed == stream.sent:
            stream.sent += 1
            piece = ["piece", stream.sent, stream.unsent[:PIECE_BYTES]]
            del stream.unsent[:PIECE_BYTES]
            self._driver.tell(peer, piece, channel=Channel.TOPICS)


def _checked(message: Any) -> Message:
    match message:
        case [str(topic), bytes(content)]:
            return Message(topic, content)
        case _:
            raise WireError(f"invalid message of a topic: {message!r:.80}")
