"""Hooks for Schemathesis that read msgpack answers and write msgpack bodies."""

from __future__ import annotations

from typing import Any

import msgpack
import schemathesis


@schemathesis.deserializer("application/msgpack")
def read(_context: schemathesis.DeserializationContext, response: schemathesis.Response) -> Any:
    """Decode the value of an answer."""
    return msgpack.unpackb(response.content)


@schemathesis.serializer("application/msgpack")
def write(_context: schemathesis.SerializationContext, value: Any) -> bytes:
    """Encode a body."""
    packed: bytes = msgpack.packb(_with_smaller_numbers(value))
    return packed


def _with_smaller_numbers(value: Any) -> Any:
    """Clamp integers to the range of msgpack. Generated JSON values may contain larger ones."""
    if isinstance(value, dict):
        return {name: _with_smaller_numbers(each) for name, each in value.items()}
    if isinstance(value, list):
        return [_with_smaller_numbers(each) for each in value]
    return max(-(2**63), min(value, 2**64 - 1)) if type(value) is int else value
