"""Resumes a large frame after a broken connection. This module does no I/O.

Otherwise an entry or a body would never arrive if sending it takes longer than a connection lasts.
The *remains* are the bytes of the frame that arrived before the connection broke.

1. The receiver keeps the incomplete frame, and tells the sender its length and digest.
2. Raft or a transfer sends the same data again, with a new header.
3. The sender sees that the bytes after the header have that digest, and skips them.
"""

from __future__ import annotations

from hashlib import blake2b
from typing import NamedTuple

RESUME_SECONDS = 30.0  # How long a transfer waits for a new connection.
BYTES_MIN = 64 * 1024  # Smaller remains are not worth keeping.
BYTES_MAX = 16 * 1024 * 1024  # Larger remains would take too long to hash on the event loop.
HEADER_BYTES = 256  # Not hashed: a resent frame may have another commit index or request number.


class Remains(NamedTuple):
    """Describes the start of a frame that a peer has."""

    size: int
    digest: bytes

    @classmethod
    def of(cls, start: bytes | memoryview) -> Remains:
        """Describe these first bytes of a frame."""
        return cls(len(start), blake2b(memoryview(start)[HEADER_BYTES:], digest_size=32).digest())
