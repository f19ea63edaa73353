"""Decode batch bodies: an object with a list of tasks, or one task per line (NDJSON).

Besides the size of a body, the number of values in it is limited. The size limit alone is not
enough: sixteen million empty lists fit into 16 MiB, but decoding them would take a gigabyte of
memory and block the event loop.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from contextlib import suppress
from itertools import islice

import msgpack

from quorate.base.values.constants import BATCH_TASKS_MAX
from quorate.gateway.schema.problems import Problem
from quorate.protocol.wire import c_encoding, pieces
from quorate.protocol.wire.encoding import DEPTH_MAX, Format, Undecodable, decode

LINES = "application/x-ndjson"
VALUES_MAX = 1_000_000
_LINE = re.compile(rb"[^\s][^\n]*")  # A line that is not blank.
_LEVELS_MAX = DEPTH_MAX + 1  # A frame adds one level to its body.
_QUOTES_MAX = 2 * VALUES_MAX  # Each string has two quotes.


def decode_bulk(content: bytes, media: str, field: str) -> object:
    """Decode untrusted *content*. NDJSON becomes an object that lists its tasks in *field*.

    If there are too many lines, only one line more than the limit is decoded. The extra line lets
    the caller see that the batch is too long.

    Raises:
        Undecodable: *content* is not valid in its format.
        Problem: 413, it has too many values.
    """
    if media == Format.MSGPACK:
        return _packed_batch(content)
    _refuse_too_many_in_json(content)
    if media == Format.JSON:
        return _json_batch(content, field)
    lines = islice(_LINE.finditer(content), BATCH_TASKS_MAX + 1)
    return {field: [_line(content, line) for line in lines]}


def refuse_too_many_packed(content: bytes) -> None:
    """Refuse msgpack *content* that contains too many values.

    Invalid msgpack is not reported here, because decoding it will fail later.

    Raises:
        Problem: 413, there are too many values.
    """
    values = 0

    def count(items: Iterable[object]) -> int:
        """Count a list or map and its items. The decoder keeps the count in its place."""
        nonlocal values
        size = 1 + len(list(items))
        values += size
        return size

    with suppress(ValueError, RecursionError, msgpack.UnpackException):
        for part in pieces.of_msgpack(content, levels_max=_LEVELS_MAX):
            if isinstance(part, pieces.Opened):
                values += 1 + part.length
            elif isinstance(part, bytes):
                piece_size = msgpack.unpackb(
                    part, list_hook=count, object_pairs_hook=count, strict_map_key=False
                )
                values -= piece_size  # The items of a piece were counted with their container.
            if values > VALUES_MAX:
                raise _too_many()


def _packed_batch(content: bytes) -> object:
    # In a valid body, a byte counts at most twice: as an item and as a container.
    if 2 * len(content) <= VALUES_MAX:
        with suppress(Undecodable):
            return decode(content, Format.MSGPACK)
    refuse_too_many_packed(content)
    return decode(content, Format.MSGPACK)


def _json_batch(content: bytes, field: str) -> object:
    if len(content) > pieces.WHOLE_BYTES_MAX:
        # The whole may be too large to decode in C. Errors must name places in the whole.
        with suppress(c_encoding.Unusual, Undecodable):
            items = c_encoding.json_items(content, field)
            # Each item is two levels deep, inside the object and its list.
            return {field: [decode(item, Format.JSON, around=-2) for item in items]}
    return decode(content, Format.JSON)


def _line(content: bytes, line: re.Match[bytes]) -> object:
    try:
        return decode(line[0], Format.JSON)
    except Undecodable as error:
        number = content.count(b"\n", 0, line.start()) + 1
        raise Undecodable(f"line {number}: {error}") from None


def _refuse_too_many_in_json(content: bytes) -> None:
    """Refuse JSON with too many values. Their number is estimated from commas and brackets."""
    if len(content) <= VALUES_MAX or pieces.separators(content) <= VALUES_MAX:
        return
    # Commas and brackets inside strings do not count. Once the escapes are gone, every second
    # piece between quotes is outside the strings.
    plain = content.replace(rb"\\", b"").replace(rb"\"", b"")
    if (
        plain.count(b'"') > _QUOTES_MAX
        or pieces.separators(b"".join(plain.split(b'"')[::2])) > VALUES_MAX
    ):
        raise _too_many()


def _too_many() -> Problem:
    return Problem("too_large", f"the body has more than {VALUES_MAX:,} values, which is the limit")
