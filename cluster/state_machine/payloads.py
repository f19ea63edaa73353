"""The only code that reads the bytes of a stored payload: a task's data, result or progress.

All other modules only store payloads, drop them and pass them to these functions, which
`tests/test_architecture.py` checks. Snapshots copy them as they are held.
"""

from __future__ import annotations

import json
import re
from functools import lru_cache
from hashlib import sha256
from typing import Any, Final, NamedTuple, TypeAlias, overload

import msgpack
from mypy_extensions import mypyc_attr

STORED_FROM: Final = 4  # The first state machine version that keeps bodies outside the state.
INLINE_BYTES_MAX: Final = 512  # A larger body is `Stored`.
DIGEST_BYTES: Final = 16

JSON = "application/json"
MSGPACK = "application/msgpack"
_PART_OF_A_NUMBER = re.compile(r"[-+.eE]*\d[-+.eE\d]*", re.ASCII)
# Before a search, each JSON escape sequence is replaced by a control byte that cannot occur in a
# JSON string. Otherwise a search for `n` would match `\n`.
_ESCAPES = (
    (rb"\\", b"\x01"), (rb"\"", b"\x02"),
    (rb"\n", b"\n"), (rb"\r", b"\r"), (rb"\t", b"\t"), (rb"\b", b"\b"), (rb"\f", b"\f"),
)  # fmt: skip


# These two are neither tuples nor dataclasses, which msgspec would pack without telling the codec.
@mypyc_attr(acyclic=True)
class Stored:
    """A reference to a body outside the state. It is the same on all nodes, and never changes."""

    __slots__ = ("digest", "number", "size")

    def __init__(self, number: int, size: int, digest: bytes) -> None:
        self.number: Final = number
        self.size: Final = size
        self.digest: Final = digest

    def __eq__(self, other: object) -> bool:
        return (
            isinstance(other, Stored)
            and self.number == other.number
            and self.size == other.size
            and self.digest == other.digest
        )

    def __hash__(self) -> int:
        return self.number

    def __reduce__(self) -> tuple[Any, ...]:
        return Stored, (self.number, self.size, self.digest)

    def __repr__(self) -> str:
        return f"Stored({self.number}, {self.size}, {self.digest.hex()})"


class Joined:
    """A payload that consists of parts, so that it can contain a body without reading it."""

    __slots__ = ("parts",)

    def __init__(self, parts: tuple[bytes | Stored, ...]) -> None:
        self.parts: Final = parts

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Joined) and self.parts == other.parts

    def __hash__(self) -> int:
        return hash(self.parts)

    def __reduce__(self) -> tuple[Any, ...]:
        return Joined, (self.parts,)

    def __repr__(self) -> str:
        return f"Joined{self.parts!r}"


Payload: TypeAlias = bytes | Stored | Joined


def digest_of(content: bytes) -> bytes:
    """The digest by which a body is recognised and verified."""
    return sha256(content).digest()[:DIGEST_BYTES]


def size_of(payload: Payload | None) -> int:
    """The length of the content in bytes; 0 if there is no payload."""
    if isinstance(payload, bytes):
        return len(payload)
    if payload is None:
        return 0
    if isinstance(payload, Stored):
        return payload.size
    return sum([size_of(part) for part in payload.parts])


def is_same(stored: bytes | None, given: bytes) -> bool:
    """Whether a command repeats a stored payload."""
    return stored == given


@overload
def read(payload: bytes) -> bytes: ...
@overload
def read(payload: bytes | None) -> bytes | None: ...
def read(payload: bytes | None) -> bytes | None:
    """The bytes for a record that leaves the state machine, such as a lease or a view."""
    return payload


def of_members(members: dict[str, Any]) -> tuple[bytes, str]:
    """The payload of an object, and its content type."""
    return json.dumps(members, ensure_ascii=False, separators=(",", ":")).encode(), JSON


def nested(
    members: dict[str, Any], name: str, payload: bytes | None, content_type: str | None
) -> tuple[bytes, str]:
    """Like `of_members`, with a last member whose value is *payload*. That is not decoded."""
    if payload is None or content_type == JSON:
        outer, _ = of_members({**members, name: None})
        return outer.removesuffix(b"null}") + (payload or b"null") + b"}", JSON
    value = payload if content_type == MSGPACK else msgpack.packb(payload)
    return msgpack.packb({**members, name: None})[:-1] + value, MSGPACK


def contains(payload: bytes, content_type: str | None, text: str) -> bool:
    """Whether *text* is inside a string value, a field name or a number of *payload*.

    JSON and msgpack give the same results. In other formats, the bytes are searched.
    """
    needle = _needle(text)
    if content_type == JSON:
        return needle.in_json in payload and _is_in_json(needle, payload)
    if content_type != MSGPACK:
        return needle.plain in payload
    if not _may_be_in(needle, payload):
        return False
    # The matching bytes could be part of a msgpack header or number. Unpack the payload and search
    # its values to be sure.
    try:
        value = msgpack.unpackb(payload, strict_map_key=False)
        in_json = json.dumps(value, ensure_ascii=False, default=_nothing).encode()
    except (ValueError, TypeError):
        # This should not happen for a payload that the gateway wrote. Fall back to searching the
        # raw bytes.
        return needle.plain in payload
    return _is_in_json(needle, in_json)


def unpacked_bytes(payload: bytes | None, content_type: str | None, text: str) -> int:
    """How many bytes `contains` has to unpack, which is much slower than searching them."""
    if payload is None or content_type != MSGPACK:
        return 0
    return len(payload) if _may_be_in(_needle(text), payload) else 0


class _Needle(NamedTuple):
    """The search text, in each encoding in which it can appear in a payload."""

    plain: bytes
    in_json: bytes
    without_escapes: bytes
    may_be_number: bool


@lru_cache(maxsize=16)
def _needle(text: str) -> _Needle:
    in_json = json.dumps(text, ensure_ascii=False)[1:-1].encode()
    may_be_number = _PART_OF_A_NUMBER.fullmatch(text) is not None
    return _Needle(text.encode(), in_json, _without_escapes(in_json), may_be_number)


def _may_be_in(needle: _Needle, packed: bytes) -> bool:
    return needle.may_be_number or needle.plain in packed


def _is_in_json(needle: _Needle, payload: bytes) -> bool:
    """Whether the search text occurs in a JSON string or number. All other syntax is ignored."""
    parts = _without_escapes(payload).split(b'"')
    if needle.without_escapes in b'"'.join(parts[1::2]):
        return True
    return needle.may_be_number and needle.plain in b'"'.join(parts[::2])


def _without_escapes(payload: bytes) -> bytes:
    if b"\\" in payload:
        for escape, byte in _ESCAPES:
            payload = payload.replace(escape, byte)
    return payload


def _nothing(_value: object) -> None:
    """Replace a binary value by None, because binary values are not searched."""
