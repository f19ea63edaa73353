"""Lets a large frame go on where a broken connection has left it. This module does no I/O.

Otherwise an entry or a body that needs longer than a connection lasts would never arrive.

1. The receiver keeps the incomplete frame, and tells the sender its length and digest.
2. Raft or a transfer sends the same data again, with a new header.
3. The sender sees that the bytes after the header have that digest, and skips them.
"""

from __future__ import annotations

from hashlib import blake2b
from typing import NamedTuple

RESUMED_VERSION = 7  # Nodes that support this state machine version resume frames and transfers.
RESUME_SECONDS = 30.0  # How long they wait for a new connection.
BYTES_MIN = 64 * 1024  # Less is not worth keeping.
BYTES_MAX = 16 * 1024 * 1024  # More would take too long to digest on the event loop.
HEADER_BYTES = 256  # These may differ, for example in a commit index or the number of a request.


class Remains(NamedTuple):
    """Describes the start of a frame that a peer has."""

    size: int
    digest: bytes

    @classmethod
    def of(cls, start: bytes | memoryview) -> Remains:
        """Describe these first bytes of a frame."""
        return cls(len(start), blake2b(memoryview(start)[HEADER_BYTES:], digest_size=32).digest())
