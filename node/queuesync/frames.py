"""Frames: the messages between a worker and a coordinator on a TCP connection.

A frame has a length (4 bytes), a frame type (`FrameKind`), a request id and content. Its size and
transfer time are limited, so that a slow or hostile peer blocks only the thread that serves it.
"""

from __future__ import annotations

import socket
import time
from enum import IntEnum
from struct import Struct
from typing import NamedTuple

from quorate.base.errors import QuorateError

PROTOCOL = b"quorate-queuesync 1"
DATA_BYTES_MAX = 1 << 20  # The maximum size of a request or a response.
FRAME_SECONDS = 10.0  # How long it may take to send or to receive a frame.
NO_ID = "00000000-0000-0000-0000-000000000000"

_LENGTH = Struct(">I")
_HEAD = Struct(">B16s")
_BODY_BYTES_MAX = _HEAD.size + DATA_BYTES_MAX
_CHUNK_BYTES = 64 * 1024


class FrameKind(IntEnum):
    HELLO = 1  # The first frame from both sides: the protocol's name and version.
    REQUEST = 2
    # The request is still queued. Sent periodically to show that the coordinator is alive.
    WAITING = 3
    RESPONSE = 4
    FAILED = 5  # The handler raised an exception. The frame contains the error. Do not retry.
    REFUSED = 6  # The frame was invalid. Do not retry. The connection closes.
    LATER = 7  # Retry later or on another coordinator. The connection closes.


class Frame(NamedTuple):
    kind: FrameKind
    id: str = NO_ID  # The request's id, a UUID.
    content: bytes = b""

    @property
    def text(self) -> str:
        return self.content.decode(errors="replace")


class FrameError(QuorateError):
    """The peer sent an invalid frame."""


class Deadline:
    """A time limit that can be restarted."""

    def __init__(self, seconds: float) -> None:
        self._seconds = seconds
        self.renew()

    def renew(self) -> None:
        self._at = time.monotonic() + self._seconds

    @property
    def left_seconds(self) -> float:
        """The remaining time; zero or negative after the deadline."""
        return self._at - time.monotonic()


def hello() -> Frame:
    """Return the first frame that each side sends."""
    return Frame(FrameKind.HELLO, content=PROTOCOL)


def send(peer: socket.socket, frame: Frame) -> None:
    """Send a frame. Raises `OSError` if the connection is lost, or the peer reads too slowly."""
    body = _HEAD.pack(frame.kind, bytes.fromhex(frame.id.replace("-", ""))) + frame.content
    peer.settimeout(FRAME_SECONDS)
    peer.sendall(_LENGTH.pack(len(body)) + body)


def receive(peer: socket.socket, *, silence_seconds: float) -> Frame | None:
    """Receive the next frame. Returns None if the peer closed the connection between two frames.

    Raises:
        TimeoutError: no frame began within *silence_seconds*, or it was not complete in time.
        FrameError: the frame is invalid or incomplete.
        OSError: the connection is lost.
    """
    peer.settimeout(silence_seconds)
    first = peer.recv(1)
    if not first:
        return None
    deadline = Deadline(FRAME_SECONDS)
    (length,) = _LENGTH.unpack(first + _receive_exactly(peer, _LENGTH.size - 1, deadline))
    if not _HEAD.size <= length <= _BODY_BYTES_MAX:
        raise FrameError(
            f"frame length {length:,} is outside {_HEAD.size} to {_BODY_BYTES_MAX:,} bytes"
        )
    body = _receive_exactly(peer, length, deadline)
    number, id_bytes = _HEAD.unpack_from(body)
    try:
        kind = FrameKind(number)
    except ValueError:
        raise FrameError(f"unknown frame kind {number}, expected 1 to {max(FrameKind)}") from None
    return Frame(kind, _format_id(id_bytes), body[_HEAD.size :])


def _format_id(id_bytes: bytes) -> str:
    digits = id_bytes.hex()
    return "-".join((digits[:8], digits[8:12], digits[12:16], digits[16:20], digits[20:]))


def _receive_exactly(peer: socket.socket, count: int, deadline: Deadline) -> bytes:
    """Receive *count* bytes. Memory grows as data arrives, not by the length that is announced."""
    content = bytearray()
    while len(content) < count:
        left_seconds = deadline.left_seconds
        if left_seconds <= 0:
            raise TimeoutError(f"frame not complete after {FRAME_SECONDS:g} seconds")
        peer.settimeout(left_seconds)
        chunk = peer.recv(min(count - len(content), _CHUNK_BYTES))
        if not chunk:
            raise FrameError(f"connection closed after {len(content)} of {count} bytes")
        content += chunk
    return bytes(content)
