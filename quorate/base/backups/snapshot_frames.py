"""The frames of a snapshot file or a backup. This module does no I/O, and reads no content.

A file consists of a magic number and frames. Each frame has a length, a CRC and its content. A
special end frame marks the end of the file.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Iterator

MAGIC = b"QSN1"
_FRAME = struct.Struct("<II")  # The length of the content in bytes, and its CRC.
# The end frame. It is not all zeros, so that an unwritten part of a file cannot be mistaken for it.
END = _FRAME.pack(0, 0x514E4453)
FRAME_HEADER_BYTES = _FRAME.size
_CONTENT_BYTES_MAX = 256 * 1024 * 1024  # Fits the largest archive block of rules version 4.


class FrameDamaged(ValueError):
    """The snapshot file is corrupt or incomplete. The message says where and why."""


class FrameReader:
    """Splits the bytes of a snapshot file into its frames, and checks each one. Does no I/O."""

    def __init__(self) -> None:
        self.is_whole = False  # Whether the end frame was read.
        self._rest = bytearray()  # Bytes after the last complete frame.
        self._offset = 0  # Where `_rest` begins in the file.

    def feed(self, part: bytes) -> Iterator[bytes]:
        """Add *part*, and yield the content of each frame that is now complete.

        Raises:
            FrameDamaged: a frame is damaged, or bytes follow the end frame.
        """
        rest = self._rest
        rest += part
        if not self._offset and not self._skip_magic():
            return
        while not self.is_whole and len(rest) >= _FRAME.size:
            length, crc = _FRAME.unpack_from(rest)
            if rest[: _FRAME.size] == END:
                self.is_whole = True
                self._skip(_FRAME.size)
                break
            if not 0 < length <= _CONTENT_BYTES_MAX:
                raise self._damaged("invalid frame header")
            if len(rest) < _FRAME.size + length:
                return
            content = bytes(rest[_FRAME.size : _FRAME.size + length])
            if zlib.crc32(content) != crc:
                raise self._damaged("wrong checksum")
            self._skip(_FRAME.size + length)
            yield content
        if self.is_whole and rest:
            raise self._damaged("bytes follow the end of the snapshot")

    def finish(self) -> None:
        """Check that nothing is missing.

        Raises:
            FrameDamaged: the file ends before the end frame.
        """
        if not self.is_whole:
            raise self._damaged("the file ends early")

    def _skip_magic(self) -> bool:
        """Check and skip the magic number. Return False if not all of its bytes have arrived."""
        if self._rest[: len(MAGIC)] != MAGIC[: len(self._rest)]:
            raise self._damaged("not a snapshot file")
        if len(self._rest) < len(MAGIC):
            return False
        self._skip(len(MAGIC))
        return True

    def _skip(self, size: int) -> None:
        del self._rest[:size]
        self._offset += size

    def _damaged(self, reason: str) -> FrameDamaged:
        return FrameDamaged(f"damaged at byte {self._offset}: {reason}")


def frame(content: bytes) -> bytes:
    return b"".join((_FRAME.pack(len(content), zlib.crc32(content)), content))
