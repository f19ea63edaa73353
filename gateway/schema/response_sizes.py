"""How many records fit into a response.

A WebSocket message that exceeds the receiver's size limit would end the connection, and the same
message would end it again after each reconnect. Sizes are estimated from the stored size of the
payloads, without encoding them. Encoded payloads can be larger: in the worst case, the four bytes
of a JSON number such as `1.0,` become nine in msgpack.
"""

from __future__ import annotations

from collections.abc import Iterable

# The maximum size of a response before encoding. Once encoded, such a response still fits into the
# message size limit of 16 MiB.
RESPONSE_BYTES_MAX = 7 << 20
# An upper bound on each record's overhead: field names, ids, numbers and timestamps.
OVERHEAD_BYTES_MAX = 2 << 10
HEADER_BYTES_MAX = 9  # The most that msgpack needs for a number, or before a text or a list.


def fitting_count(sizes: Iterable[int], bytes_max: int = RESPONSE_BYTES_MAX) -> int:
    """Count how many *sizes*, taken in order, fit into *bytes_max*. The first always counts."""
    count = total = 0
    for size in sizes:
        total += size
        if total > bytes_max and count > 0:
            break
        count += 1
    return count


def text_bytes_max(text: str) -> int:
    return HEADER_BYTES_MAX + len(text) * (1 if text.isascii() else 4)


def stored_bytes(payload: bytes | None) -> int:
    return HEADER_BYTES_MAX + len(payload or b"")
