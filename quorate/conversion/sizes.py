"""Refuses a value that is far past a limit, before anything converts or copies all of it.

It is no exact check: whoever packs the value must still compare the length with the limit.
"""

from __future__ import annotations

import sys
from collections import deque
from collections.abc import ValuesView
from functools import lru_cache
from typing import Any

import msgspec

from quorate.base.values.constants import LARGE_BYTES_MAX

# A value is *far past* a limit if it exceeds it by this much. Below that, an error can afford to
# give the exact size.
MARGIN_BYTES = 16 << 20
_FIRST_BYTES = 4 << 10
_GROWTH = 8


class Oversized(ValueError):
    """A value or a call is too large, and was not sent."""


def check_size(value: object, bytes_max: int = LARGE_BYTES_MAX, what: str = "the value") -> None:
    """Raise `Oversized` if *value* is far past *bytes_max*. Time and memory are bounded by that.

    A value that cannot be encoded passes, because the real encoder has the better message.
    """
    far_bytes = bytes_max + MARGIN_BYTES
    if exceeds(value, far_bytes):
        raise Oversized(f"{what} has more than {far_bytes:,} bytes, the limit is {bytes_max:,}")


def exceeds(value: object, bytes_max: int) -> bool:
    """Whether *value* is certain to take more than *bytes_max*, which bounds the work."""
    # To encode a string that is not ASCII, Python would first copy all of it.
    if type(value) is str and len(value) > bytes_max:
        return True
    size = _FIRST_BYTES
    while True:
        buffer = bytearray(size)
        try:
            with memoryview(buffer):  # It cannot grow meanwhile, so the encoder stops early.
                _encode_into(value, buffer)
        except (BufferError, MemoryError):  # The second comes from the copy of a nested string.
            if size == bytes_max:
                return True
            size = min(size * _GROWTH, bytes_max)
        except Exception:  # noqa: BLE001 - The user's class may raise any error.
            return False
        else:
            return False


def _stand_in(value: Any) -> object:
    """Something that msgspec can encode, and that is no larger than the plain form of *value*."""
    kind: Any = type(value)
    if (names := _dumped_fields(kind)) is not None:
        given = value.__pydantic_fields_set__  # Defaults may be left out.
        return [part for name, part in vars(value).items() if name in given and name in names]
    if isinstance(value, deque | ValuesView):
        return list(value)
    size = len(value) if isinstance(value, str | bytes) else 0
    if (numpy := sys.modules.get("numpy")) is not None and kind is numpy.ndarray:
        size = value.size * (9 if value.dtype.kind == "f" else 1)
    return bytes(min(size - 5, LARGE_BYTES_MAX + MARGIN_BYTES)) if size > 5 else None


@lru_cache(maxsize=1024)
def _dumped_fields(kind: Any) -> frozenset[str] | None:
    """The fields of a pydantic model. None for other classes, and if a serializer may omit data."""
    if not hasattr(kind, "model_construct") or not hasattr(kind, "__pydantic_core_schema__"):
        return None
    from quorate.conversion.pydantic_types import has_serializers  # noqa: PLC0415 - It is slow.

    return None if has_serializers(kind.__pydantic_core_schema__) else frozenset(kind.model_fields)


_encode_into = msgspec.msgpack.Encoder(enc_hook=_stand_in).encode_into
