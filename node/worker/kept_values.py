"""Copies the values that a handler reports, as the cluster will store them. It does no I/O."""

from __future__ import annotations

from typing import (
    Any,
)

import msgpack

from quorate.cluster.constants import PAYLOAD_BYTES_MAX
from quorate.gateway.conversion.values import plain, simplified
from quorate.gateway.wire.encoding import INTEGER_MAX, INTEGER_MIN, Format, Undecodable, decode


def kept(value: Any) -> Any:
    """Return a copy of *value* as the cluster will store it.

    Later changes that the handler makes to *value* do not affect the copy.

    Invalid values are rejected here, because one message can report several tasks, and an invalid
    value would break the whole message.

    Raises:
        TypeError, ValueError, OverflowError: the value cannot be serialized, or is too large.
    """
    return kept_with_size(value)[0]


def kept_with_size(value: Any, bytes_max: int = PAYLOAD_BYTES_MAX) -> tuple[Any, int]:
    """Like `kept`, but also return the serialized size in bytes (0 for None and for integers)."""
    if value is None or (type(value) is int and INTEGER_MIN <= value <= INTEGER_MAX):
        return value, 0
    try:
        return _copied(value, bytes_max)
    # The value may have keys that are not strings, such as numbers. Convert them and try again.
    except Undecodable:
        return _copied(plain(value), bytes_max)


def _copied(value: Any, bytes_max: int) -> tuple[Any, int]:
    packed = msgpack.packb(value, default=simplified)
    if len(packed) > bytes_max:
        raise ValueError(f"the value has {len(packed):,} bytes, the limit is {bytes_max:,}")
    # The message to the cluster nests the value one level deeper, so leave room for that level.
    return decode(packed, Format.MSGPACK, around=-1), len(packed)
