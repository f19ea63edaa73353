"""The fast path of `encoding.py`: checks and encodes ordinary bodies with C libraries.

Nothing is refused here. Each function returns exactly what the general code in `encoding.py` would,
or raises `Unusual` to leave the body to that code. Python code runs only for each float in JSON.

Payloads are not stored as they arrive: a syntax check finds no duplicate members, and size limits,
searches and the last release rely on the one form that `encode` writes.
"""

from __future__ import annotations

import gc
import math
import re
import sys
from typing import Annotated, Any, NewType

import msgpack
import msgspec

from quorate.protocol.wire import pieces

VALUES_MAX = 120_000  # One call handles this many in 5 to 35 ms, and holds the GIL meanwhile.
ITEMS_MAX = 1_000
BYTES_MEMBER = "$bytes"

_QUOTED_BYTES_MEMBER = f'"{BYTES_MEMBER}"'.encode()
_JSON_TYPES = frozenset({dict, list, str, int, float, bool, type(None)})
_MSGPACK_TYPES = _JSON_TYPES | {bytes}
# Outside this range, `json` writes floats with an exponent, and msgspec writes them differently.
_FLOAT_MIN, _FLOAT_MAX = 1e-4, 1e16
# How many levels of nesting msgspec checks in the members of a body. Each doubles the size of the
# type that `_shallow_values` builds.
_TYPED_LEVELS = 8
_OUTER_LEVELS = 3  # A message, a frame and a body.
_DIGITS_TO_ZERO = bytes.maketrans(b"123456789", b"0" * 9)
_LONG_NUMBER = b"0" * 19  # All integers with fewer digits fit into 64 bits.
_ESCAPED_COLON = re.compile(rb"\\u003[aA]")
_FIRST_MEMBER = re.compile(rb'[ \t\r\n]{0,99}\{[ \t\r\n]{0,99}"(\w{1,99})" ?:')
_FAILURES = (msgspec.MsgspecError, ValueError, TypeError, OverflowError, RecursionError)


class Unusual(Exception):
    """The general code must handle this body, which may or may not be valid."""


class Encoded:
    """A member of a JSON body, with the payload that checking it has produced."""

    __slots__ = ("payload", "value")

    def __init__(self, value: object, payload: bytes) -> None:
        self.value = value
        self.payload = payload


def from_json(body: bytes, levels: int, stored: str | None = None) -> object:
    """Decode an untrusted *body* that may have *levels* levels of nesting.

    Its member *stored* may be returned as `Encoded`.
    """
    if len(body) > 2 * VALUES_MAX and pieces.separators(body) > VALUES_MAX:
        raise Unusual
    try:
        # Encoding the value again gives a compact text, in which byte searches can do the checks.
        value, payload = _decode_json(body), None
        if type(value) is dict and stored in value:
            payload = _encode_json(value[stored])
        compact = _encode_json(value if payload is None else value | {stored: msgspec.Raw(payload)})
        if _LONG_NUMBER in compact.translate(_DIGITS_TO_ZERO):
            _pack(value)  # This fails if an integer has more than 64 bits.
    except _FAILURES:
        raise Unusual from None
    if _may_have_bytes(compact) or _may_have_duplicates(body, compact):
        raise Unusual
    _check_depth(value, levels)
    if payload is not None:
        value[stored] = Encoded(value[stored], payload)
    return value


def from_stored_json(payload: bytes) -> object:
    """Decode a payload that has been checked before."""
    if _may_have_bytes(payload):
        raise Unusual
    try:
        return _decode_stored_json(payload)
    except _FAILURES:
        raise Unusual from None


def json_items(body: bytes, member: str) -> list[bytes]:
    """The items of the list that is the only *member* of *body*. They still need to be checked."""
    start, body = _FIRST_MEMBER.match(body), body.rstrip(b" \t\r\n")
    if start is None or start[1].decode() != member or not body.endswith(b"}"):
        raise Unusual
    try:
        items = _decode_items(memoryview(body)[start.end() : -1])
    except _FAILURES:
        raise Unusual from None
    return [bytes(item) for item in msgspec.structs.astuple(items) if item is not None]


def to_json(value: object, levels: int) -> bytes:
    """Encode *value* in the form in which payloads are stored."""
    values = _flattened(value, levels)
    types = set(map(type, values))
    if not types <= _JSON_TYPES:
        raise Unusual
    if float in types:
        sizes = list(map(abs, filter(None, _of_type(float, values))))
        # Unlike the maximum, the sum cannot overlook a NaN.
        if sizes and not (min(sizes) >= _FLOAT_MIN and sum(sizes) < _FLOAT_MAX):
            raise Unusual
    try:
        return _encode_json(value)
    except _FAILURES:
        raise Unusual from None


def from_msgpack(body: bytes, levels: int) -> object:
    """Decode an untrusted *body* of at most `pieces.WHOLE_BYTES_MAX`, or a piece."""
    if levels < _OUTER_LEVELS + _TYPED_LEVELS:
        raise Unusual
    try:
        value = _unpack_shallow(body)
    except _FAILURES:
        value = _unpack_any(body, levels)
    if _pack(value) != body:  # The body may have duplicate keys.
        raise Unusual
    return value


def _unpack_any(body: bytes, levels: int) -> object:
    try:
        value = msgpack.unpackb(body, max_ext_len=0, ext_hook=_extension)
    except (*_FAILURES, msgpack.UnpackException):
        raise Unusual from None
    values = _flattened(value, levels)
    types = set(map(type, values))
    if not types <= _MSGPACK_TYPES:
        raise Unusual
    if float in types and not math.isfinite(sum(_of_type(float, values))):
        raise Unusual
    # `unpackb` has refused all keys except strings and bytes.
    if bytes in types and bytes in map(type, set().union(*_of_type(dict, values))):
        raise Unusual
    return value


def _check_depth(value: object, levels: int) -> None:
    """Raise `Unusual` if *value* may be nested too deeply. It walks as `_flattened` does."""
    level = [value]
    for _ in range(levels):
        if not (level := gc.get_referents(*level)):
            return
    raise Unusual


def _flattened(value: object, levels: int) -> list[object]:
    """*value*, all values within it, and all keys that are not strings."""
    values, level = [value], [value]
    for _ in range(levels):
        # This lists the contents of lists and dicts ten times as fast as a loop.
        level = gc.get_referents(*level)
        if not level:
            return values
        if len(values) + len(level) > VALUES_MAX:
            break
        values += level
    raise Unusual


def _of_type(kind: type, values: list[object]) -> filter[Any]:
    return filter(kind.__instancecheck__, values)  # Unlike a lambda, this runs no Python code.


def _may_have_bytes(compact: bytes) -> bool:
    return b"$" in compact and _QUOTED_BYTES_MEMBER in compact  # One byte is faster to search.


def _usual_float(text: str) -> float:
    number = float(text)
    if _FLOAT_MIN <= abs(number) < _FLOAT_MAX or not number:
        return number
    raise Unusual


def _may_have_duplicates(body: bytes, compact: bytes) -> bool:
    """Decoding drops a duplicate key with its colon. Only an escaped colon could hide that."""
    if body == compact:
        return False
    if b"\\" in body and _ESCAPED_COLON.search(body):
        return True
    return body.count(b":") != compact.count(b":")


def _extension(_code: int, _content: bytes) -> object:
    raise Unusual


def _shallow_values() -> Any:
    """The type of the values that msgspec can check: without bytes, and not deeply nested."""
    finite: Any = Annotated[float, msgspec.Meta(ge=-sys.float_info.max, le=sys.float_info.max)]
    named: Any = NewType  # With a name for each level, the decoder is built five times as fast.
    inner = scalars = finite | bool | int | str | None
    for _ in range(_TYPED_LEVELS):
        inner = named("Level", scalars | list[inner] | dict[str, inner])  # type: ignore[valid-type]
    outer = inner
    for _ in range(_OUTER_LEVELS):
        outer = scalars | list[outer] | dict[str, inner]  # type: ignore[valid-type]
    return outer


# Without a hook, msgspec takes a second for a megabyte of floats such as 1.5e308.
_decode_json = msgspec.json.Decoder(float_hook=_usual_float).decode
_decode_stored_json = msgspec.json.Decoder(float_hook=float).decode
_encode_json = msgspec.json.Encoder().encode
_pack = msgspec.msgpack.Encoder().encode
_unpack_shallow = msgspec.msgpack.Decoder(_shallow_values()).decode
# Unlike a list, a struct stops the decoder at the first item that is too many.
_decode_items = msgspec.json.Decoder(
    msgspec.defstruct(
        "Items",
        [(f"item{place}", msgspec.Raw, None) for place in range(ITEMS_MAX)],
        array_like=True,
        forbid_unknown_fields=True,
    )
).decode
