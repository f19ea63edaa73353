"""Makes large bodies from short labels. It uses no random numbers, so it changes no other choice.

Each label has its own padding, so that a body can be found on a disk by its content.
"""

from __future__ import annotations

from hashlib import shake_128
from zlib import crc32

from quorate.cluster.state_machine.payloads import INLINE_BYTES_MAX

SEPARATOR = b"~"


def padded(label: bytes, bytes_max: int) -> bytes:
    """*label*, extended by text to at most *bytes_max*. Some sizes are at the limit for storing."""
    kind, size = divmod(crc32(label), bytes_max + 1)
    size = min(bytes_max, (INLINE_BYTES_MAX, INLINE_BYTES_MAX + 1, *[size] * 8)[kind % 10])
    if size <= len(label):
        return label
    return (label + SEPARATOR + shake_128(label).hexdigest(size // 2).encode())[:size]


def label_of(body: bytes) -> bytes:
    """The label from which `padded` has made *body*."""
    return body.partition(SEPARATOR)[0]
