"""The wire format between nodes: length-prefixed msgpack frames.

Nothing in a frame is executed; pickle is not used. A frame is `[channel, content]`. The first frame
of each side is its handshake. An invalid frame raises WireError, and the connection is closed,
because the start of the next frame is unknown.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from enum import IntEnum
from typing import Any, NamedTuple

import msgpack
import msgspec

from quorate.base.errors import UnsupportedVersion, WireError

WIRE_VERSION = 1
FRAME_BYTES_MAX = 64 * 1024 * 1024  # The current rules need no more.
# Version 4 of the rules can make larger blocks of the archive, and Quorate 0.3.0 could put four of
# them into one log entry. These must still reach the other members.
OVERSIZED_BYTES_MAX = 1024 * 1024 * 1024
HANDSHAKE_BYTES_MAX = 4 * 1024  # Limits the memory that an unauthenticated peer can consume.
_LENGTH = struct.Struct(">I")


class Channel(IntEnum):
    """The type of a frame."""

    GREETING = 0  # The sender's `Handshake`.
    RAFT = 1  # A list of Raft messages, in order.
    REPLICA = 2  # One message between replicas: proposals, refusals, read indexes.
    PROOF = 5  # Proves that the sender knows the cluster's secret.
    SNAPSHOT = 4  # A part of a snapshot transfer.
    PING = 3  # A heartbeat with the sender's wall clock.
    DISKS = 6  # Reports about the members' disks.
    TOPICS = 7  # Published messages.
    HASHES = 8  # Reports of a node's hashes.
    PART = 9  # Some bytes of other frames, and a count of bytes: see `pacing.py`.
    RECEIPT = 10  # Returns the count of a part to its sender.
    REMAINS = 11  # About a frame that the last connection left incomplete.


_CHANNELS = {int(channel): channel for channel in Channel}  # Faster than calling `Channel`.


class Handshake(NamedTuple):
    """The first frame of each side, which identifies the sender."""

    wire_version: int
    cluster_id: str  # Empty until the sender's cluster has formed.
    node_id: str
    incarnation: str
    http: str
    # A value that is unique for each connection. It begins with a random id of the sending process.
    nonce: str
    # The newest state machine version that the sender supports: see `rule_versions.py`.
    machine_version: int

    @property
    def process(self) -> str:
        """The random id of the sending process."""
        return self.nonce.partition(":")[0]


def pack_frame(channel: Channel, content: Any) -> bytes:
    """Pack one frame."""
    body = msgspec.msgpack.encode((int(channel), content))
    if len(body) > OVERSIZED_BYTES_MAX:
        raise WireError(f"a frame of {len(body)} bytes exceeds the limit of {OVERSIZED_BYTES_MAX}")
    return b"".join((_LENGTH.pack(len(body)), body))


def channel_of(start: bytearray | memoryview) -> int | None:
    """The channel of the frame that begins with *start*; None if that is too short to tell."""
    at = _LENGTH.size + 1  # One byte says that an array of two follows.
    return start[at] if len(start) > at else None


def pack_handshake(handshake: Handshake) -> bytes:
    """Pack the first frame of a connection."""
    return pack_frame(Channel.GREETING, list(handshake))


def parse_handshake(content: Any) -> Handshake:
    """Parse a peer's handshake.

    Raises:
        WireError: the handshake is invalid.
        UnsupportedVersion: the peer uses another wire version. The other fields are not checked.
    """
    match content:
        case [int(version), _, str(node_id), *_] if version != WIRE_VERSION:
            raise UnsupportedVersion(
                f"{node_id} uses wire version {version}; this program supports {WIRE_VERSION}"
            )
        case [
            int(version),
            str(cluster_id),
            str(node_id),
            str(incarnation),
            str(http),
            str(nonce),
            int(machine_version),
        ]:
            return Handshake(
                version, cluster_id, node_id, incarnation, http, nonce, machine_version
            )
        case _:
            raise WireError("the first frame is not a greeting")


class FrameReader:
    """Splits a stream of bytes into frames."""

    def __init__(self) -> None:
        self._buffer = bytearray()
        self.bytes_max = HANDSHAKE_BYTES_MAX

    @property
    def arriving(self) -> int | None:
        """The channel of the frame that has arrived in part, if any."""
        return channel_of(self._buffer)

    @property
    def incomplete(self) -> bytearray:
        """The bytes that have arrived of an incomplete frame."""
        return self._buffer

    def feed(self, content: bytes) -> Iterator[tuple[Channel, Any]]:
        """Add *content* to the stream, and yield each frame that is now complete.

        Raises:
            WireError: a frame is too long or invalid.
        """
        self._buffer += content
        start = 0
        try:
            while len(self._buffer) - start >= _LENGTH.size:
                (length,) = _LENGTH.unpack_from(self._buffer, start)
                if length > self.bytes_max:
                    raise WireError(
                        f"a frame of {length} bytes exceeds the limit of {self.bytes_max}"
                    )
                end = start + _LENGTH.size + length
                if len(self._buffer) < end:
                    return
                frame = _unpack(self._buffer[start + _LENGTH.size : end])
                start = end
                yield frame
        finally:
            del self._buffer[:start]


def _unpack(body: bytearray) -> tuple[Channel, Any]:
    try:
        channel, content = msgpack.unpackb(body, raw=False, use_list=True, strict_map_key=False)
        # The slow call is only for `GREETING`, which is 0, and raises for an unknown channel.
        return _CHANNELS.get(channel) or Channel(channel), content
    except (ValueError, TypeError, msgpack.UnpackException) as error:
        raise WireError(f"invalid frame: {error}") from error
