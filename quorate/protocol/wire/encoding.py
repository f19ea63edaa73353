"""Encode and decode bodies in JSON (RFC 8259) and msgpack. Decoding is strict.

A value is None, a bool, an int of at most 64 bits, a finite float, a str, bytes, a list of values,
or a dict of values with str keys. In JSON, bytes are `{"$bytes": base64}`. So both formats can
represent the same values, and clients with different formats can read each other's data.

This file defines what is valid and how it is stored. `c_encoding.py` is tried first.
"""

from __future__ import annotations

import base64
import binascii
import json
import math
from codecs import BOM_UTF8
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from enum import StrEnum
from functools import partial
from typing import Any

import msgpack
import msgspec
from msgspec import EncodeError

from quorate.base.values.frozen_texts import TOO_DEEP
from quorate.protocol.wire import c_encoding, pieces
from quorate.protocol.wire.c_encoding import BYTES_MEMBER, Encoded, Unusual
from quorate.protocol.wire.offload import INLINE_BYTES_MAX, run_on_thread

DEPTH_MAX = 64
INTEGER_MIN = -(1 << 63)
INTEGER_MAX = (1 << 64) - 1
_PLAIN = frozenset({str, bytes, bool, type(None)})  # Values of these types need no check.


class Format(StrEnum):
    """The format of a body, by its media type."""

    JSON = "application/json"
    MSGPACK = "application/msgpack"


_JSON = Format.JSON  # Aliases, because looking up an enum member is slow in Python 3.11.
_MSGPACK = Format.MSGPACK


class _OtherFormat(Exception):
    """A stored payload cannot be copied into a response, because it has another format."""


class Undecodable(ValueError):
    """The bytes are not valid in their format, or break one of our rules."""


def decode(body: bytes, format_: Format, *, around: int = 0, stored: str | None = None) -> object:
    """Decode an untrusted *body*.

    *around* is how many nesting levels to allow in addition to those of a body, for example 1 for
    the array of a frame. It is negative if *body* is only a part of a body.

    *stored* names a member that is only passed to `encode` or `plain`, and may be `Encoded`.

    Raises:
        Undecodable: the body is invalid. The message says why and, if known, where.
    """
    levels = DEPTH_MAX + around
    try:
        if format_ is _JSON:
            return _from_json(body, levels, stored)
        if len(body) <= pieces.WHOLE_BYTES_MAX:
            return _from_msgpack(body, levels)
        return _from_msgpack_pieces(body, levels)
    except RecursionError:
        raise Undecodable(TOO_DEEP.message(f"{min(levels, DEPTH_MAX)} levels")) from None


def encode(value: object, format_: Format) -> bytes:
    """Encode *value* compactly in the given format."""
    if format_ is _MSGPACK:
        return pack(value)
    if type(value) is Encoded:
        return value.payload
    try:
        return c_encoding.to_json(value, DEPTH_MAX)
    except Unusual:
        pass
    return _json_text(_compact, value).encode()


def plain(member: object) -> object:
    """The value of a member that `decode` may have returned as `Encoded`."""
    return member.value if type(member) is Encoded else member


class Stored:
    """A payload that `encode` wrote. Responses in the same format contain it unchanged."""

    # This is not a dataclass, because msgspec would encode the fields of a dataclass.
    __slots__ = ("content_type", "payload")

    def __init__(self, payload: bytes, content_type: str) -> None:
        self.payload = payload
        self.content_type = content_type

    def serialize(self, format_: Format) -> bytes:
        """The payload in the given format."""
        if self.content_type == format_:
            return self.payload
        return encode(decode_stored(self.payload, self.content_type), format_)


async def serialize(value: object, format_: Format) -> bytes:
    """Encode a response.

    User data in *value* must be wrapped in `Stored`, because bytes are supported only inside
    `Stored` payloads.

    Large payloads in another format are converted on a thread.
    """
    try:
        return pack(value) if format_ is _MSGPACK else _json_response(value)
    except _OtherFormat:
        pass
    # Encode twice: first only to collect the payloads, then with the converted ones in their order.
    write = msgspec.msgpack.encode if format_ is _MSGPACK else msgspec.json.encode
    stored: list[Stored] = []
    write(value, enc_hook=stored.append)
    size = sum(len(item.payload) for item in stored if item.content_type != format_)
    converting = (msgspec.Raw(item.serialize(format_)) for item in stored)
    is_small = size <= INLINE_BYTES_MAX
    payloads = converting if is_small else iter(await run_on_thread(list, converting))
    return write(value, enc_hook=lambda _stored: next(payloads))


def is_same(one: object, other: object) -> bool:
    """Whether two values are equal. The order of members does not matter; true does not equal 1."""
    return canonical(one) == canonical(other)


def canonical(value: object) -> str:
    """Return a string that is the same for equal values. Use it only for comparisons."""
    return _json_text(_sorted, value)


def json_bytes_min(body: bytes) -> int:
    """Return a lower bound for the size of a JSON *body* without its whitespace and escapes.

    The body is not decoded.
    """
    # An escape counts as one byte, and the six bytes of a `\u` escape count as none.
    escapes = body.count(b"\\") + 5 * body.count(b"\\u")
    return len(body.translate(None, b" \t\r\n")) - escapes


def decode_stored(payload: bytes, content_type: str) -> object:
    """Decode a payload that `encode` wrote.

    A payload that is neither JSON nor msgpack is returned unchanged.
    """
    if content_type == Format.JSON:
        try:
            return c_encoding.from_stored_json(payload)
        except Unusual:
            return json.loads(payload, object_hook=_untagged)
    if content_type == Format.MSGPACK:
        return msgpack.unpackb(payload)
    return payload


def _from_json(body: bytes, levels: int, stored: str | None) -> object:
    try:
        return c_encoding.from_json(body, levels, stored)
    except Unusual:
        pass
    return _from_any_json(body, levels)


def _from_any_json(body: bytes, levels: int) -> object:
    try:
        text = body.removeprefix(BOM_UTF8).decode()  # Windows editors add a byte order mark.
        is_short = len(body) <= INLINE_BYTES_MAX
        is_small = is_short or pieces.separators(body) <= pieces.WHOLE_VALUES_MAX
        value = _json_value(text) if is_small else _json_value_in_pieces(text)
    except UnicodeDecodeError as error:
        raise Undecodable(f"not UTF-8: invalid byte at offset {error.start}") from None
    except json.JSONDecodeError as error:
        where = f"line {error.lineno} column {error.colno}"
        raise Undecodable(f"not JSON: {error.msg.removesuffix(' at')} at {where}") from None
    except Undecodable:
        raise
    except ValueError:  # Python refuses integers of several thousand digits.
        raise Undecodable("an integer does not fit into 64 bits") from None
    if "\\u" in text:
        _refuse_lone_surrogates(value)
    return _checked(value, levels)


def _from_msgpack(body: bytes, levels: int) -> Any:
    try:
        return c_encoding.from_msgpack(body, levels)
    except Unusual:
        pass
    return _from_any_msgpack(body, levels)


def _from_any_msgpack(body: bytes, levels: int) -> object:
    with _reading_msgpack():
        value = msgpack.unpackb(
            body, object_pairs_hook=_unique_fields, strict_map_key=False, ext_hook=_refuse_extension
        )
    return _checked(value, levels)


def _from_msgpack_pieces(body: bytes, levels: int) -> object:
    opened: list[list[object]] = [[]]  # The items so far of the body and of each open container.
    with _reading_msgpack():
        for part in pieces.of_msgpack(body, levels_max=levels):
            if isinstance(part, pieces.Opened):
                opened.append([])
            elif isinstance(part, pieces.Closed):
                items = opened.pop()
                pairs = zip(*[iter(items)] * 2, strict=True)  # A map's keys and values alternate.
                opened[-1].append(_unique_fields(pairs) if part.is_map else items)
            else:
                depth = len(opened) - 1
                opened[-1] += _from_msgpack(part, levels - depth + 1)  # A piece is an array itself.
    return opened[0][0]


@contextmanager
def _reading_msgpack() -> Iterator[None]:
    try:
        yield
    except Undecodable:
        raise
    except (ValueError, msgpack.UnpackException) as error:
        raise Undecodable(f"not msgpack: {str(error) or type(error).__name__}") from None


def _json_object(pairs: list[tuple[str, object]]) -> object:
    return _untagged(_unique_fields(pairs))


def _unique_fields(pairs: Iterable[tuple[object, object]]) -> dict[str, object]:
    fields: dict[str, object] = {}
    for name, value in pairs:
        if type(name) is not str:
            raise Undecodable(f"map keys must be strings, not {type(name).__name__}")
        if name in fields:
            raise Undecodable(f"duplicate member {name[:64]!r} in one object")
        fields[name] = value
    return fields


def _untagged(fields: dict[str, object]) -> object:
    """The bytes that *fields* represent, or *fields* itself if it is a normal object."""
    if len(fields) != 1:
        return fields
    text = fields.get(BYTES_MEMBER)
    if type(text) is not str:
        return fields
    try:
        content = base64.b64decode(text, validate=True)
    except (binascii.Error, ValueError):
        return fields
    # Convert to bytes only if the base64 is canonical. Any other string would come out differently
    # when the bytes are encoded again.
    return content if base64.b64encode(content).decode() == text else fields


def _copied(format_: Format, item: object) -> msgspec.Raw:
    if not isinstance(item, Stored):
        raise TypeError(f"{type(item).__name__} cannot be encoded")
    if item.content_type != format_:
        raise _OtherFormat
    return msgspec.Raw(item.payload)


def _tagged(value: object) -> dict[str, str]:
    if isinstance(value, bytes):
        return {BYTES_MEMBER: base64.b64encode(value).decode()}
    raise TypeError(f"{type(value).__name__} cannot be encoded")


def _refuse_constant(name: str) -> object:
    raise Undecodable(f"{name} is not JSON")


def _refuse_extension(code: int, _content: bytes) -> object:
    raise Undecodable(f"msgpack extension type {code} is not supported")


def _checked(value: object, levels: int) -> object:
    """Check all values, level by level, so that deep nesting cannot exhaust the stack.

    Raises:
        Undecodable: a value is not supported.
        RecursionError: *value* has more than *levels* levels.
    """
    level: list[object] = [value]
    for _ in range(levels):
        below: list[object] = []
        for item in level:
            kind = type(item)
            if kind is dict:
                below += item.values()  # type: ignore[attr-defined]
            elif kind is list:
                below += item  # type: ignore[arg-type]
            elif kind not in _PLAIN:
                _check_number(item)
        if not below:
            return value
        level = below
    for item in level:
        if isinstance(item, dict | list):
            raise RecursionError
        if type(item) not in _PLAIN:
            _check_number(item)
    return value


def _check_number(item: object) -> None:
    if isinstance(item, int):
        if not INTEGER_MIN <= item <= INTEGER_MAX:
            raise Undecodable(f"the integer {str(item)[:24]} does not fit into 64 bits")
    elif not isinstance(item, float):
        raise Undecodable(f"msgpack values of type {type(item).__name__} are not supported")
    elif not math.isfinite(item):
        raise Undecodable("a number is not finite, or does not fit into a double")


def _json_text(encoder: json.JSONEncoder, value: object) -> str:
    try:
        is_small = len(pack(value)) <= pieces.WHOLE_BYTES_MAX  # Packing is far faster than JSON.
    except (TypeError, ValueError, OverflowError, RecursionError, EncodeError, _OtherFormat):
        is_small = False  # The encoder decides whether this is an error.
    return encoder.encode(value) if is_small else pieces.json_text(encoder, value)


def _refuse_lone_surrogates(value: object) -> None:
    try:
        _json_text(_lenient, value).encode()
    except UnicodeEncodeError:
        raise Undecodable("a string contains a lone surrogate, which is not a character") from None


pack = msgspec.msgpack.Encoder(enc_hook=partial(_copied, _MSGPACK)).encode  # For trusted values.
_json_response = msgspec.json.Encoder(enc_hook=partial(_copied, _JSON)).encode
# The form of stored JSON payloads. msgspec writes bytes and some floats differently.
_compact = json.JSONEncoder(
    ensure_ascii=False, allow_nan=False, separators=(",", ":"), default=_tagged
)
_sorted = json.JSONEncoder(sort_keys=True, default=_tagged)
_lenient = json.JSONEncoder(ensure_ascii=False, default=_tagged)
_HOOKS: dict[str, Any] = {"object_pairs_hook": _json_object, "parse_constant": _refuse_constant}
_json_value = json.JSONDecoder(**_HOOKS).decode
_json_value_in_pieces = pieces.JsonDecoder(**_HOOKS).decode
