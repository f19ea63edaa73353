"""Measures the frames that a node sends on one stream. It takes no parser from the product."""

from __future__ import annotations

import msgpack

_LENGTH_BYTES = 4  # They precede each frame.
_PART = b"\x92\x09"  # A pair in msgpack, whose first item is the channel of parts.


class FrameSizes:
    """A node writes one frame at a time, but a large one goes in parts, which are frames too."""

    def __init__(self) -> None:
        self._size = 0  # Of the last frame that has gone in parts.
        self._unsent = 0

    def of(self, write: bytes) -> int:
        """The size of the frame that the next *write* is, or of which it carries a part."""
        if not write.startswith(_PART, _LENGTH_BYTES):
            return len(write)
        _, (part, _) = msgpack.unpackb(write[_LENGTH_BYTES:])
        if part and not self._unsent:
            self._size = self._unsent = _LENGTH_BYTES + int.from_bytes(part[:_LENGTH_BYTES])
        self._unsent -= len(part)
        return self._size
