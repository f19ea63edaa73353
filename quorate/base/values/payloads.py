"""Payloads: the forms in which the state keeps data, results and other bodies.

All other modules only store payloads, drop them, and pass them to these functions or to
`State.read`, which `tests/test_architecture.py` checks. A reference may be copied freely.
So the functions that wrap a payload in an object, or search it for a text, are here too.
"""

from __future__ import annotations

import json
import re
import struct
from collections.abc import Callable, Iterable, Sequence
from functools import lru_cache
from hashlib import sha256
from typing import Any, Final, NamedTuple, TypeAlias

import msgpack
from mypy_extensions import mypyc_attr

INLINE_BYTES_MAX: Final = 512  # A larger body is `Stored`.
DIGEST_BYTES: Final = 16
REFERENCE: Final = struct.Struct(f">QI{DIGEST_BYTES}s")  # The number, size and digest of a body.


JSON = "application/json"
MSGPACK = "application/msgpack"
_UNSET: Final = "; unset="
_PART_OF_A_NUMBER = re.compile(r"[-+.eE]*\d[-+.eE\d]*", re.ASCII)
# Before a search, each JSON escape sequence is replaced by a control byte that cannot occur in a
# JSON string. Otherwise a search for `n` would match `\n`.
_ESCAPES = (
    (rb"\\", b"\x01"), (rb"\"", b"\x02"),
    (rb"\n", b"\n"), (rb"\r", b"\r"), (rb"\t", b"\t"), (rb"\b", b"\b"), (rb"\f", b"\f"),
)  # fmt: skip


# `Stored` and `Joined` are plain classes. msgspec would pack a tuple or a dataclass by itself,
# without calling the hook by which `Packer` finds references.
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
        return size_of(self)

    def __reduce__(self) -> tuple[Any, ...]:
        return Joined, (self.parts,)

    def __repr__(self) -> str:
        return f"Joined{self.parts!r}"


Body: TypeAlias = bytes | Stored
Payload: TypeAlias = bytes | Stored | Joined


def digest_of(content: bytes) -> bytes:
    """The digest by which a body is recognised and verified."""
    return sha256(content).digest()[:DIGEST_BYTES]


def pack_reference(stored: Stored) -> bytes:
    """Pack *stored* as `REFERENCE`. Packed references sort by their numbers."""
    return REFERENCE.pack(stored.number, stored.size, stored.digest)


def size_of(payload: Payload | None) -> int:
    """The length of the content in bytes; 0 if there is no payload."""
    if isinstance(payload, bytes):
        return len(payload)
    if payload is None:
        return 0
    if isinstance(payload, Stored):
        return payload.size
    return sum([size_of(part) for part in payload.parts])


def begins_with(payload: Payload | None, prefixes: tuple[bytes, ...]) -> bool:
    """Whether *payload* is small enough to be inline, and has one of these *prefixes*."""
    return isinstance(payload, bytes) and payload.startswith(prefixes)


def of_chunks(chunks: Iterable[Body]) -> Joined:
    """A *large* payload, which is only read chunk by chunk. An empty first part marks it."""
    return Joined((b"", *chunks))


def is_large(payload: Payload | None) -> bool:
    """Whether `of_chunks` has made *payload*."""
    return isinstance(payload, Joined) and payload.parts[0] == b""


def large_size(payload: Payload | None) -> int | None:
    """The length of a large payload; None for any other."""
    return size_of(payload) if is_large(payload) else None


def read_size(payload: Payload | None) -> int:
    """The length of what `State.read` returns."""
    return 0 if is_large(payload) else size_of(payload)


def chunks_of(payload: Payload | None) -> Sequence[Payload]:
    """The chunks of a large payload. Any other is a single chunk."""
    if isinstance(payload, Joined) and is_large(payload):
        return payload.parts[1:]
    return () if payload is None else (payload,)


def digest_of_chunks(chunks: Iterable[Payload]) -> bytes:
    """A digest of the contents and the boundaries of *chunks*. This reads no body."""
    return digest_of(b"".join([_digest(chunk) for chunk in chunks]))


def _digest(payload: Payload) -> bytes:
    if isinstance(payload, Joined):
        return digest_of_chunks(payload.parts)
    return payload.digest if isinstance(payload, Stored) else digest_of(payload)


def ticket(upload_id: str, digest: bytes) -> bytes:
    """The value that stands for an uploaded body in a command. It stays valid after the upload."""
    return b"".join([digest, upload_id.encode()])


def read_ticket(value: bytes) -> tuple[str, bytes]:
    """The inverse of `ticket`."""
    return value[DIGEST_BYTES:].decode(errors="replace"), value[:DIGEST_BYTES]


def is_inline(payload: Payload | None) -> bool:
    """Whether the state itself has all of the payload, if there is one."""
    return payload is None or isinstance(payload, bytes)


def inline_size(payload: Payload | None) -> int:
    """The length of an inline payload; 0 for any other."""
    return len(payload) if isinstance(payload, bytes) else 0


def stored_size(payload: Payload | None) -> int:
    """How many bytes of the content are outside the state."""
    if payload is None or isinstance(payload, bytes):
        return 0
    if isinstance(payload, Stored):
        return payload.size
    return sum([stored_size(part) for part in payload.parts])


def new_stored_size(content: bytes | None) -> int:
    """The `stored_size` that a command's body will have, from `STORED_FROM` on."""
    return len(content) if content is not None and len(content) > INLINE_BYTES_MAX else 0


def is_lost(payload: Payload | None, content: bytes | None) -> bool:
    """Whether reading *payload* has given an empty *content* in place of a stored body."""
    return not content and not is_inline(payload) and not is_large(payload)


def is_same(kept: Payload | None, content: bytes) -> bool:
    """Whether a command repeats a payload. This reads no body."""
    if isinstance(kept, Stored):
        return kept.size == len(content) and kept.digest == digest_of(content)
    if not isinstance(kept, Joined):
        return kept == content
    if is_large(kept):
        return digest_of_chunks(chunks_of(kept)) == read_ticket(content)[1]
    end = 0
    for part in kept.parts:
        begin, end = end, end + size_of(part)
        if not is_same(part, content[begin:end]):
            return False
    return end == len(content)


def with_unset(content_type: str, unset: bytes | None) -> str:
    """The content type of a result, with the worker's text about its unset fields, if any.

    As a parameter of the content type, the text goes wherever the result is copied or stored.
    """
    return f"{content_type}{_UNSET}{unset.decode('latin-1')}" if unset else content_type


def format_of(content_type: str | None) -> str | None:
    """The content type of a result, without what `with_unset` has added."""
    return content_type and content_type.partition(_UNSET)[0]


def unset_of(content_type: str | None) -> str:
    """The text that `with_unset` has added; empty if there is none."""
    if content_type is None or _UNSET not in content_type:
        return ""
    return content_type.partition(_UNSET)[2]


def of_fields(fields: dict[str, Any]) -> tuple[bytes, str]:
    """The payload of an object with these *fields*, and its content type."""
    return json.dumps(fields, ensure_ascii=False, separators=(",", ":")).encode(), JSON


def around(
    fields: dict[str, Any], name: str, payload: Payload | None, content_type: str | None
) -> tuple[bytes, bytes, str]:
    """Like `of_fields`, with a last field *name* whose value is *payload*, which is not read.

    Returns the bytes before *payload*, those after it, and the content type.
    """
    if payload is None or content_type == JSON:
        outer, _ = of_fields({**fields, name: None})
        after = b"}" if size_of(payload) else b"null}"
        return outer.removesuffix(b"null}"), after, JSON
    before = msgpack.packb({**fields, name: None})[:-1]  # Without the one byte of the None.
    if content_type != MSGPACK:
        size = size_of(payload).to_bytes(4, "big")
        before = b"".join([before, b"\xc6", size])  # The header of a binary value.
    return before, b"", MSGPACK


def joined(
    before: bytes, middle: Payload | None, after: bytes, store: Callable[[bytes], Body]
) -> Payload:
    """One payload of three parts. *store* is `State.store`."""
    assert not isinstance(middle, Joined), "a large result is never a part of another payload"
    if isinstance(middle, Stored):
        return Joined((store(before), middle, after))
    return store(b"".join([before, middle or b"", after]))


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


def literals(text: str) -> list[bytes]:
    """Byte strings of which every payload with *text* has one, unless a packed number matches."""
    needle = _needle(text)
    return list(dict.fromkeys([needle.plain, needle.in_json]))


def may_be_number(text: str) -> bool:
    """Whether `contains` may find *text* in a number."""
    return _needle(text).may_be_number


def unpacked_bytes(payload: bytes, content_type: str | None, text: str) -> int:
    """How many bytes `contains` has to unpack, which is much slower than searching them."""
    if content_type != MSGPACK:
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
    parts = _without_escapes(payload).split(b'"')  # The odd parts are the contents of strings.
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


def digest_of_rule(parameter: str | None, clear: Iterable[str]) -> str:
    """The digest of a rule on encryption, by which a worker compares its own with the cluster's."""
    return digest_of_chunks(["\n".join((parameter or "", *clear)).encode()]).hex()
