"""Measures the frames that a node sends on one stream, independently of the product's parser."""

from __future__ import annotations

import msgpack

_LENGTH_BYTES = 4  # The size of the length prefix of each frame.
# How a part of a large frame begins: a msgpack pair whose first item is the channel for parts.
_PART = b"\x92\x09"


class FrameSizes:
    """Tracks frame sizes. Each write is one frame, but a large frame is split into part frames."""

    def __init__(self) -> None:
        self._size = 0  # The size of the latest frame that was split.
        self._unsent = 0  # How many bytes of that frame are still to come.

    def of(self, write: bytes) -> int:
        """Return the size of the frame in *write*, or of the whole frame if *write* is a part.

        Call this once for each write, in order: only the first part states the frame's size.
        """
        if not write.startswith(_PART, _LENGTH_BYTES):
            return len(write)
        _, (part, _) = msgpack.unpackb(write[_LENGTH_BYTES:])
        if part and not self._unsent:
            self._size = self._unsent = _LENGTH_BYTES + int.from_bytes(part[:_LENGTH_BYTES])
        self._unsent -= len(part)
        return self._size
