"""Decode and encode large bodies in pieces.

A decoder that is written in C keeps the GIL until it returns, so it stops the event loop even if it
runs on another thread. Here it gets only a few milliseconds of work in each call.
"""

from __future__ import annotations

import io
import json
import sys
from collections.abc import Callable, Generator, Iterator
from contextlib import suppress
from typing import Any, NamedTuple

import msgpack

WHOLE_BYTES_MAX = 256 << 10  # msgpack up to this size is handled in one call.
WHOLE_VALUES_MAX = 30_000  # The same for JSON, by its number of values.
PIECE_BYTES_MAX = 32 << 10

_ARRAYS = frozenset((*range(0x90, 0xA0), 0xDC, 0xDD))  # The first bytes of msgpack's arrays.
_MAPS = frozenset((*range(0x80, 0x90), 0xDE, 0xDF))
_HEADER_BYTES_MAX = 5
_decoder: Any = json.decoder  # Its parsers of arrays and objects have no published types.
_NO_ARRAY_HOOK = (None,) if sys.version_info >= (3, 15) else ()  # A new argument of `JSONArray`.


class Opened(NamedTuple):
    """The start of an array or a map that is too large for one piece."""

    is_map: bool
    length: int


class Closed(NamedTuple):
    """The end of the innermost open array or map."""

    is_map: bool


Part = Opened | bytes | Closed


def of_msgpack(body: bytes, *, levels_max: int) -> Iterator[Part]:
    """Cut *body* into pieces. Each is a packed array of consecutive items of the open container.

    The items of a map are its keys and values in turn. Only a piece with a single string or binary
    value can be much larger than `PIECE_BYTES_MAX`.

    Raises:
        ValueError, msgpack.UnpackException: *body* is not one msgpack value.
        RecursionError: more than *levels_max* containers would be open.
    """
    end = yield from _items(body, 0, 1, levels_max)
    if end != len(body):
        raise ValueError(f"{len(body) - end:,} bytes follow the value")


def _items(body: bytes, start: int, count: int, levels: int) -> Generator[Part, None, int]:
    """Yield the pieces of *count* items, and return the offset of their end."""
    batch = 1  # How many items to put into the next piece. It adapts to their size.
    array_header = msgpack.Packer().pack_array_header
    while count:
        batch = min(batch, count)
        header = array_header(batch)
        try:
            window = header + body[start : start + PIECE_BYTES_MAX]
            size = _size_of_value(window, 0)
        except msgpack.OutOfData:  # So many items do not fit into one piece.
            if batch == 1:
                start = yield from _large_item(body, start, levels)
                count -= 1
            batch = max(batch // 2, 1)
        else:
            yield window[:size]
            start, count = start + size - len(header), count - batch
            if 2 * size <= PIECE_BYTES_MAX:
                batch *= 2
    return start


def _large_item(body: bytes, start: int, levels: int) -> Generator[Part, None, int]:
    """Yield the pieces of one item, and return the offset of its end."""
    if start == len(body):
        raise ValueError("incomplete input")
    is_map = body[start] in _MAPS
    if not is_map and body[start] not in _ARRAYS:
        end = start + _size_of_value(body, start)
        yield b"\x91" + body[start:end]  # An array of one item.
        return end
    if levels == 0:
        raise RecursionError
    reader = msgpack.Unpacker()
    reader.feed(body[start : start + _HEADER_BYTES_MAX])
    length = reader.read_map_header() if is_map else reader.read_array_header()
    yield Opened(is_map, length)
    count = 2 * length if is_map else length
    end = yield from _items(body, start + reader.tell(), count, levels - 1)
    yield Closed(is_map)
    return end


def _size_of_value(packed: bytes, start: int) -> int:
    stream = io.BytesIO(packed)
    stream.seek(start)
    reader = msgpack.Unpacker(stream, read_size=PIECE_BYTES_MAX)
    reader.skip()
    return int(reader.tell())


def separators(content: bytes) -> int:
    """An estimate of the number of values in JSON. Commas and brackets in strings count too."""
    return sum(content.count(sign) for sign in (b",", b"[", b"{"))


class JsonDecoder(json.JSONDecoder):
    """Reads large arrays and objects item by item, with the standard library's Python code."""

    def __init__(
        self,
        *,
        object_pairs_hook: Callable[[list[tuple[str, Any]]], object],
        parse_constant: Callable[[str], object],
    ) -> None:
        super().__init__(object_pairs_hook=object_pairs_hook, parse_constant=parse_constant)
        self._scan_whole: Callable[[str, int], tuple[object, int]] = vars(self)["scan_once"]
        self.scan_once = self._scanner(PIECE_BYTES_MAX)

    def _scanner(self, characters_max: int) -> Callable[[str, int], Any]:
        """A function that reads the value at an offset, and returns it with the offset of its end.

        Pieces are half as long on each level, so that all failed attempts together read a character
        only a few times.
        """
        scan_whole, pairs_hook = self._scan_whole, self.object_pairs_hook

        def scan(text: str, start: int) -> Any:
            first = text[start : start + 1]
            if first not in {"[", "{"}:
                return scan_whole(text, start)
            with suppress(json.JSONDecodeError, StopIteration):  # Too long, or invalid.
                value, size = scan_whole(text[start : start + characters_max], 0)
                return value, start + size
            if first == "[":
                return _decoder.JSONArray((text, start + 1), inner, *_NO_ARRAY_HOOK)
            return _decoder.JSONObject((text, start + 1), True, inner, None, pairs_hook)

        inner = self._scanner(characters_max // 2) if characters_max > 2 else scan
        return scan


def json_text(encoder: json.JSONEncoder, value: object) -> str:
    """The result of `encoder.encode`, written item by item."""
    text = io.StringIO()
    text.writelines(encoder.iterencode(value))
    return text.getvalue()
