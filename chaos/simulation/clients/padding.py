"""Makes large bodies from short labels. It uses no random numbers, so it changes no other choice.

Each label has its own padding, so that a body can be found on a disk by its content.
"""

from __future__ import annotations

from hashlib import shake_128
from zlib import crc32

from quorate.base.values.payloads import INLINE_BYTES_MAX

SEPARATOR = b"~"


def padded(label: bytes, bytes_max: int) -> bytes:
    """Extend *label* with text, to a size of at most *bytes_max* that depends on its checksum.

    One size in ten is the largest that is stored inline, and one in ten is a byte larger.
    """
    selector, size = divmod(crc32(label), bytes_max + 1)
    sizes = (INLINE_BYTES_MAX, INLINE_BYTES_MAX + 1, *[size] * 8)
    size = min(bytes_max, sizes[selector % len(sizes)])
    if size <= len(label):
        return label
    return (label + SEPARATOR + shake_128(label).hexdigest(size // 2).encode())[:size]


def label_of(body: bytes) -> bytes:
    """The label from which `padded` has made *body*."""
    return body.partition(SEPARATOR)[0]
