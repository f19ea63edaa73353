"""Converts JSON of any size to msgpack, without ever holding its whole value.

`encoding.py` checks it piece by piece. So this accepts what `decode` accepts, but of a duplicate
member in an object that is larger than a piece, it keeps the last.
"""

from __future__ import annotations

import re
from codecs import BOM_UTF8
from collections.abc import Iterator
from typing import Any

import msgpack
import msgspec
from msgspec import Raw

from quorate.protocol.wire.c_encoding import BYTES_MEMBER
from quorate.protocol.wire.encoding import DEPTH_MAX, Format, Undecodable, decode, pack

PIECE_BYTES = 64 << 10

_FIRST_SIGN = re.compile(rb"[ \t\r\n]*([\[{])")
_NUMBERS = re.compile(rb"[ \t\r\n]*\[([-+.\w, \t\r\n]*+)\][ \t\r\n]*")
_COMMA = re.compile(rb",")
# A `Raw` refers to a part of the text, and does not copy it.
_items_of = msgspec.json.Decoder(list[Raw]).decode
_members_of = msgspec.json.Decoder(dict[str, Raw]).decode


def packed_json(body: bytes | bytearray, *, around: int = 0) -> bytes:
    """Like `pack(decode(body, Format.JSON, around=around))`.

    Raises:
        Undecodable: *body* is invalid.
    """
    text = memoryview(body)[len(BOM_UTF8) if body.startswith(BOM_UTF8) else 0 :]
    try:
        return b"".join(_parts(text, around))
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise Undecodable(str(error)) from None


def _parts(text: memoryview, around: int) -> Iterator[bytes]:
    sign = _FIRST_SIGN.match(text) if len(text) > PIECE_BYTES and around > -DEPTH_MAX else None
    if sign is None:
        yield pack(_decoded(text, around))
    elif sign[1] == b"{":
        members = _members_of(text)
        if members.keys() == {BYTES_MEMBER}:
            yield pack(_decoded(text, around))
        else:
            yield msgpack.Packer().pack_map_header(len(members))
            yield from _items(list(members.values()), list(members), around)
    elif numbers := _NUMBERS.fullmatch(text):  # A `Raw` for each would take ten times the memory.
        yield from _numbers(text[slice(*numbers.span(1))], around)
    else:
        items = _items_of(text)
        yield msgpack.Packer().pack_array_header(len(items))
        yield from _items(items, None, around)


def _items(items: list[Raw], names: list[str] | None, around: int) -> Iterator[bytes]:
    """The packed *items* of one container, each after its name if there are *names*."""
    for start, end in _runs(items):
        if len(items[start]) > PIECE_BYTES:
            yield b"" if names is None else pack(names[start])
            yield from _parts(memoryview(items[start]), around - 1)
            continue
        values = _decoded(msgspec.json.encode(items[start:end]), around)
        if names is not None:
            values = [part for pair in zip(names[start:end], values, strict=True) for part in pair]
        yield _without_header(values)


def _runs(items: list[Raw]) -> Iterator[tuple[int, int]]:
    """The ranges of items that fit into one piece. A larger item is alone in its range."""
    start = size = 0
    for index, length in enumerate(map(len, items)):
        size += length
        if size > PIECE_BYTES and index > start:
            yield start, index
            start, size = index, length
    if items:
        yield start, len(items)


def _numbers(inner: memoryview, around: int) -> list[bytes]:
    """The parts of an array without strings and containers, which can be cut at any comma."""
    parts, count, start = [], 0, 0
    while start <= len(inner):
        comma = _COMMA.search(inner, start + PIECE_BYTES)
        end = comma.start() if comma else len(inner)
        values = _decoded(b"[" + inner[start:end] + b"]", around)
        if not values and (start or comma):
            raise Undecodable("not JSON: a comma lacks its value")
        parts.append(_without_header(values))
        count, start = count + len(values), end + 1
    return [msgpack.Packer().pack_array_header(count), *parts]


def _decoded(text: bytes | memoryview, around: int) -> Any:
    return decode(bytes(text), Format.JSON, around=around)


def _without_header(values: list[Any]) -> bytes:
    return pack(values)[len(msgpack.Packer().pack_array_header(len(values))) :]
