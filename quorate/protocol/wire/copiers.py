"""Check and copy a value of any size as a stream, with little memory and in short steps.

A copier cuts the value into runs of whole items, and lets `encoding.py` check and write each run.
It walks only through the containers and strings that are larger than its window. So it accepts what
`decode` accepts, but misses a duplicate member whose two copies are in different runs.

In JSON, a *sign* is a bracket, a quote, a comma or a colon.
"""

from __future__ import annotations

import base64
import codecs
import re
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import NamedTuple

import msgpack

from quorate.base.values.frozen_texts import TOO_DEEP
from quorate.protocol.wire.c_encoding import BYTES_MEMBER
from quorate.protocol.wire.encoding import DEPTH_MAX, Format, Undecodable, decode, encode

WINDOW_BYTES = 12 << 10  # A multiple of 3, for base64. Checking it takes about a millisecond.
STEP_BYTES_MIN = 128  # The work of the smallest step, as a number of bytes.
MEMBERS_MAX = 100  # A diverted member must be among the first members, up to this count.

Read = Callable[[], Awaitable[bytes]]  # Returns no bytes at the end.
Write = Callable[[bytes], Awaitable[None]]

# The groups are atomic, because possessive groups match wrongly before Python 3.11.5.
_STRING = rb'"(?>(?:[^"\\]++|\\.)*)"'
_CHARACTERS = re.compile(rb'(?:[^"\\]++|\\[^u]|\\u[dD][89abAB]..\\u....|\\u(?![dD][89abAB])....)*')
_SCALAR = re.compile(rb"[-+.\w]+")

# The first bytes of the msgpack values that can be large: their type, and the size of their length.
_HEADERS: dict[int, tuple[type, int]] = {
    **dict.fromkeys(range(0x80, 0x90), (dict, 0)), 0xDE: (dict, 2), 0xDF: (dict, 4),
    **dict.fromkeys(range(0x90, 0xA0), (list, 0)), 0xDC: (list, 2), 0xDD: (list, 4),
    **dict.fromkeys(range(0xA0, 0xC0), (str, 0)), 0xD9: (str, 1), 0xDA: (str, 2), 0xDB: (str, 4),
    0xC4: (bytes, 1), 0xC5: (bytes, 2), 0xC6: (bytes, 4),
}  # fmt: skip
_PACKER = msgpack.Packer()


class Diversion(NamedTuple):
    """Sends one member of the outermost object to `write`. `end` returns its replacement."""

    member: str
    write: Write
    end: Read


class Copier(ABC):
    """Copies one value from *read* to *write*. It awaits *pause* after each window's work."""

    format: Format

    def __init__(
        self,
        read: Read,
        write: Write,
        pause: Callable[[], Awaitable[None]],
        diversion: Diversion | None = None,
    ) -> None:
        self._read = read
        self._write = write
        self._pause = pause
        self._diversion = diversion
        self._buffer = b""
        self._start = 0  # Of the unread part of the buffer.
        self._dropped = 0  # How many bytes came before the buffer.
        self._work = 0  # The work since the last pause, as a number of bytes.

    async def copy(self) -> None:
        """Copy the whole input.

        Raises:
            Undecodable: it is not one valid value. A part of it may have been written.
        """
        await self._value(DEPTH_MAX)
        if await self._next():
            raise self._invalid("more follows the value")

    @abstractmethod
    async def _value(self, levels: int) -> None:
        """Copy the next value, which may have up to *levels* levels of nesting."""

    async def _next(self) -> bytes:
        """The window that begins with the next value or sign."""
        return await self._window()

    async def _window(self) -> bytes:
        """The next bytes. They are fewer than `WINDOW_BYTES` only at the end."""
        self._work += STEP_BYTES_MIN
        if self._work >= WINDOW_BYTES:
            self._work = 0
            await self._pause()
        while len(self._buffer) - self._start < WINDOW_BYTES and (more := await self._read()):
            self._dropped += self._start
            self._buffer, self._start = self._buffer[self._start :] + more, 0
        return self._buffer[self._start : self._start + WINDOW_BYTES]

    def _skip(self, size: int) -> None:
        self._start += size
        self._work += size

    def _may_divert(self, levels: int, members_before: int) -> bool:
        """Whether the next member may be the diverted one, so it must not be part of a run."""
        return self._diversion is not None and levels == DEPTH_MAX and members_before < MEMBERS_MAX

    async def _member_value(self, from_name: bytes, levels: int) -> None:
        """Copy the value of the member with which the window *from_name* begins."""
        diversion = self._diversion if levels == DEPTH_MAX else None
        if diversion is None or not from_name.startswith(encode(diversion.member, self.format)):
            await self._value(levels - 1)
            return
        # Redirect the output for this one value, and then write its replacement.
        write, self._write = self._write, diversion.write
        self._diversion = None
        await self._value(levels - 1)
        self._write = write
        await write(await diversion.end())

    def _decoded(self, piece: bytes, levels: int) -> object:
        try:
            return decode(piece, self.format, around=levels - DEPTH_MAX)
        except Undecodable as error:  # Its positions and levels are those within the piece.
            if TOO_DEEP.matches(str(error)):
                raise self._too_deep() from None
            raise self._invalid(re.sub(r" at (line|offset) \d.*", "", str(error))) from None

    def _too_deep(self) -> Undecodable:
        return self._invalid(TOO_DEEP.message(f"{DEPTH_MAX} levels"))

    def _invalid(self, why: str) -> Undecodable:
        return Undecodable(f"{why}, at or soon after byte {self._dropped + self._start:,}")


class JsonCopier(Copier):
    """Writes JSON in its compact form."""

    format = Format.JSON

    async def copy(self) -> None:
        if (await self._window()).startswith(codecs.BOM_UTF8):
            self._skip(len(codecs.BOM_UTF8))
        await super().copy()

    async def _next(self) -> bytes:
        while True:
            window = await self._window()
            spaces = len(window) - len(window.lstrip(b" \t\r\n"))
            if not spaces:
                return window
            self._skip(spaces)

    async def _value(self, levels: int) -> None:
        window = await self._next()
        if window.startswith(b'"'):
            await self._string()
        elif window.startswith((b"[", b"{")):
            await self._container(b"[]" if window.startswith(b"[") else b"{}", levels)
        elif scalar := _SCALAR.match(window):
            await self._run(b"[]", scalar[0], 1)
        else:
            raise self._invalid("not JSON: expected a value")

    async def _container(self, signs: bytes, levels: int) -> None:
        """Copy an array or an object. *signs* are its opening and its closing bracket."""
        if not levels:
            raise self._too_deep()
        await self._sign(signs[:1])
        steps = 0
        has_more = not (await self._next()).startswith(signs[1:])
        while has_more:
            window = await self._next()
            run = None if self._may_divert(levels, steps) else _ITEMS.match(window)
            self._work += len(window)
            steps += 1
            if run is not None:
                await self._run(signs, run[0][:-1], levels)  # Without its last comma.
            elif signs == b"[]":
                await self._value(levels - 1)
            else:
                await self._string()
                await self._sign(b":")
                await self._member_value(window, levels)
            if has_more := (await self._next()).startswith(b","):
                await self._sign(b",")
        await self._sign(signs[1:])

    async def _string(self) -> None:
        await self._sign(b'"')
        while not (window := await self._window()).startswith(b'"'):
            if b"\\" in window and (characters := _CHARACTERS.match(window)):
                text = characters[0]
            else:
                text = window.partition(b'"')[0]
            _, whole = codecs.utf_8_decode(text, "replace")  # The window may cut a character.
            if not whole:
                raise self._invalid("not JSON: a string is incomplete or has an invalid character")
            await self._run(b'""', text[:whole], 1)
        await self._sign(b'"')

    async def _run(self, signs: bytes, inner: bytes, levels: int) -> None:
        """Copy a run of items or characters. To check it, wrap it in the two *signs*."""
        value = self._decoded(signs[:1] + inner + signs[1:], levels)
        self._skip(len(inner))
        await self._write(encode(value, self.format)[1:-1])

    async def _sign(self, sign: bytes) -> None:
        if not (await self._next()).startswith(sign):
            raise self._invalid(f"not JSON: expected {sign.decode()!r}")
        self._skip(1)
        await self._write(sign)


class MsgpackCopier(Copier):
    """Writes msgpack as it is."""

    format = Format.MSGPACK

    async def _put(self, packed: bytes, _as_json: bytes | Callable[[], bytes]) -> None:
        """Copy the next bytes, which have been checked. `MsgpackToJson` writes their JSON form."""
        self._skip(len(packed))
        await self._write(packed)

    async def _value(self, levels: int) -> None:
        window = await self._window()
        kind, width = _header_of(window)
        if kind is None or len(window) <= width:  # A small scalar, or a header that is cut off.
            if not await self._run(list, window, 1, levels + 1):
                raise self._invalid("not msgpack: expected a value")
            return
        header = window[: 1 + width]
        length_mask = 0x1F if kind is str else 0x0F  # A short length is in the first byte.
        length = int.from_bytes(header[1:]) if width else header[0] & length_mask
        if kind is str:
            await self._string(header, length)
        elif kind is bytes:
            await self._binary(header, length)
        else:
            await self._container(kind, header, length, levels)

    async def _container(self, kind: type, header: bytes, length: int, levels: int) -> None:
        if not levels:
            raise self._too_deep()
        await self._put(header, b"{" if kind is dict else b"[")
        done = 0
        while done < length:
            await self._put(b"", b"," if done else b"")
            window = await self._window()
            self._work += len(window)
            most = 0 if self._may_divert(levels, done) else length - done
            count = await self._run(kind, window, most, levels)
            if not count:  # Walk through the next item, which is large or may be diverted.
                await (self._member(window, levels) if kind is dict else self._value(levels - 1))
            done += count or 1
        await self._put(b"", b"}" if kind is dict else b"]")

    async def _member(self, window: bytes, levels: int) -> None:
        if _header_of(window)[0] is not str:
            raise self._invalid("map keys must be strings")
        await self._value(0)
        await self._put(b"", b":")
        await self._member_value(window, levels)

    async def _run(self, kind: type, window: bytes, most: int, levels: int) -> int:
        """Copy up to *most* items that are whole within *window*, and return their number."""
        reader = msgpack.Unpacker(read_size=WINDOW_BYTES)
        reader.feed(window)
        count = end = 0
        with suppress(ValueError, msgpack.UnpackException):  # The caller walks through that item.
            while count < most:
                reader.skip()
                if kind is dict:
                    reader.skip()
                count, end = count + 1, reader.tell()
        if count:
            # `decode` is quickest with the shortest header.
            packer = _PACKER.pack_map_header if kind is dict else _PACKER.pack_array_header
            value = self._decoded(packer(count) + window[:end], levels)
            await self._put(window[:end], lambda: _inner_json(value))
        return count

    async def _string(self, header: bytes, left: int) -> None:
        await self._put(header, b'"')
        while left:
            piece = await self._piece(left)
            try:
                text, size = codecs.utf_8_decode(piece, "strict", len(piece) == left)
            except UnicodeDecodeError:
                raise self._invalid("not msgpack: a string is not UTF-8") from None
            await self._put(piece[:size], partial(_inner_json, text))
            left -= size
        await self._put(b"", b'"')

    async def _binary(self, header: bytes, left: int) -> None:
        await self._put(header, f'{{"{BYTES_MEMBER}":"'.encode())
        while left:
            piece = await self._piece(left)
            await self._put(piece, partial(base64.b64encode, piece))
            left -= len(piece)
        await self._put(b"", b'"}')

    async def _piece(self, left: int) -> bytes:
        piece = (await self._window())[:left]
        if len(piece) < min(left, WINDOW_BYTES):
            raise self._invalid("not msgpack: incomplete input")
        return piece


class MsgpackToJson(MsgpackCopier):
    """Writes msgpack as JSON."""

    async def _put(self, packed: bytes, as_json: bytes | Callable[[], bytes]) -> None:
        self._skip(len(packed))
        await self._write(as_json() if callable(as_json) else as_json)


def _header_of(window: bytes) -> tuple[type | None, int]:
    return _HEADERS.get(window[0], (None, 0)) if window else (None, 0)


def _inner_json(value: object) -> bytes:
    return encode(value, Format.JSON)[1:-1]


def _items() -> re.Pattern[bytes]:
    """Matches JSON items that are each followed by a comma. It only pairs quotes and brackets."""
    nested = _STRING
    for _ in range(DEPTH_MAX):
        nested = _STRING + rb'|[\[{](?>(?:[^"\[\]{}]++|' + nested + rb")*)[\]}]"
    return re.compile(rb'(?:(?>(?:[^"\[\]{},]++|' + nested + rb")+),)+")


_ITEMS = _items()
