"""Encode and decode the frames of `/connect`. No I/O; decoding is strict.

A message is one msgpack array of frames. Each frame is an array `[kind, …]`:

    to the server      ["call", number, name, body]            and a map of extras, if any
                       ["cancel", number]
    to the client      ["reply", number, status, value, index]
                       ["leased", [lease, …]]  ["orders", {…}]  ["gone", code]  ["leaving"]
                       ["leader", {…}]
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

import msgpack
import msgspec
from msgspec import Raw, Struct

from quorate.protocol.wire.encoding import Format, Undecodable, decode, pack

EXPIRING = "the connection's token is about to expire: connect again"  # A reason for leaving.
PATH = "/connect"
NEWEST_PROTOCOL = "quorate.1.5"  # The WebSocket's subprotocol.
PROTOCOLS = (NEWEST_PROTOCOL,)  # Those that a node accepts, in order of preference.
WATCH_LEADER = "Quorate-Watch-Leader"  # A handshake with this header asks for `leader` frames.
# The content of the pongs that a node sends while a large message is still on its way, to the node
# or to the client. Clients accept pongs without a ping (RFC 6455, §5.5.3).
ARRIVING = b"arriving"
PACKED_ARRIVING = bytes((0x8A, len(ARRIVING))) + ARRIVING  # The pong's WebSocket frame.
MESSAGE_BYTES_MAX = 16 << 20
MESSAGE_FRAMES_MAX = 1_000
FRAME_BYTES_MAX = MESSAGE_BYTES_MAX - 1_024  # Leaves space for the message's own header.
NUMBER_MAX = (1 << 63) - 1
# The call options (extras) that correspond to HTTP headers.
HEADERS = frozenset({"traceparent", "tracestate", "baggage", "prefer"})
EXTRAS = HEADERS | {"consistency", "min_index"}

_FRAME_LEVELS = 1  # The nesting levels that a frame adds around a body.
_PROTOCOL_ERROR = 1002  # RFC 6455, §7.4.1.
_UNSUPPORTED = 1003
_INVALID_CONTENT = 1007
_TOO_BIG = 1009
_REASON_BYTES_MAX = 123


class Misframed(Exception):
    """A message breaks the protocol: the connection is closed with this code and reason."""

    def __init__(self, close_code: int, reason: str) -> None:
        super().__init__(reason)
        self.close_code = close_code
        self.reason = reason.encode("utf-8", "replace")[:_REASON_BYTES_MAX]


class CallFrame(Struct):
    """A call's frame."""

    number: int  # Chosen by the caller; the reply has the same number.
    name: str
    fields: dict[str, object]  # The parameters for body, path and query together.
    extras: Mapping[str, object]


class Unreadable(Struct):
    """A call with invalid content. It is refused, but the connection stays open."""

    number: int
    reason: str


class CancelFrame(Struct):
    """A frame that cancels a call. The server sends no reply to the cancelled call."""

    number: int


class ReplyFrame(Struct):
    """A reply's frame. Status and value are the same as over HTTP."""

    number: int
    status: int
    value: Any
    index: int  # Log index of the state that the reply reflects, or 0.


class PushFrame(NamedTuple):
    """A frame that the server sends without a call."""

    kind: str
    content: Any


class Leadership(Struct):
    """The content of a `leader` frame: which member the node regards as the leader."""

    cluster_id: str
    node_id: str
    term: int
    leader: str | None
    has_room: bool  # False if this client should stay with another node.


def read_leadership(content: object) -> Leadership:
    """Check the content of a `leader` frame. Raises `Misframed` if it is invalid."""
    try:
        return msgspec.convert(content, Leadership)
    except msgspec.ValidationError as error:
        raise Misframed(_PROTOCOL_ERROR, f"invalid leader frame: {error}") from None


def not_binary() -> Misframed:
    """The error for a text message."""
    return Misframed(_UNSUPPORTED, "messages must be binary: msgpack arrays of frames")


def number_in_use(number: int) -> Misframed:
    """The error for a call whose number is in use."""
    return Misframed(_PROTOCOL_ERROR, f"call {number} is still in flight: use another number")


def split(message: bytes) -> list[bytes]:
    """Split a large message into the bytes of its frames, without decoding them.

    Raises:
        Misframed: the message is not an array, or has too many frames.
    """
    reader = msgpack.Unpacker(max_buffer_size=MESSAGE_BYTES_MAX)
    frames: list[bytes] = []
    try:
        reader.feed(message)
        count = reader.read_array_header()
        _check_count(count)
        for _ in range(count):
            start = reader.tell()
            reader.skip()
            frames.append(message[start : reader.tell()])
        end = reader.tell()
    except (ValueError, RecursionError, msgpack.UnpackException, msgpack.BufferFull) as error:
        raise _not_msgpack(error) from None
    if end != len(message):
        reason = f"a message must be one array, but {len(message) - end:,} bytes follow it"
        raise Misframed(_INVALID_CONTENT, reason)
    return frames


ClientFrame = CallFrame | Unreadable | CancelFrame  # What a client sends.


def read_call(frame: bytes) -> ClientFrame:
    """Decode one frame from a client.

    Raises:
        Misframed: *frame* is not valid.
    """
    try:
        return _client_frame(decode(frame, Format.MSGPACK, around=_FRAME_LEVELS))
    except Undecodable as error:
        return Unreadable(call_number(frame), str(error))


def read_calls(message: bytes) -> list[ClientFrame]:
    """Decode all frames of a small message from a client.

    Raises:
        Misframed: a frame is not valid, or the message is not an array of frames.
    """
    try:
        content = decode(message, Format.MSGPACK, around=_FRAME_LEVELS + 1)
    except Undecodable:
        # Decode the frames one by one, to find the invalid calls and still execute the others.
        return [read_call(frame) for frame in split(message)]
    return [_client_frame(frame) for frame in _frames(content)]


def call_number(frame: bytes) -> int:
    """The number of a call, read without decoding its body.

    Raises:
        Misframed: the frame does not begin like a call.
    """
    # Refuse nested values: a million empty arrays in place of the name would block the loop.
    # (msgpack's compiled reader applies these limits to `unpack`, not to `read_array_header`.)
    reader = msgpack.Unpacker(max_buffer_size=len(frame), max_array_len=0, max_map_len=0)
    reader.feed(frame)
    try:
        size = reader.read_array_header()
        head = [reader.unpack() for _ in range(min(size, 3))]
    except (ValueError, RecursionError, msgpack.UnpackException) as error:
        raise _not_msgpack(error) from None
    if head[:1] == ["cancel"]:
        raise _unknown_kind("cancel")
    return _client_frame([*head, {}]).number  # An empty body stands in for the unread one.


def read_server_frames(message: bytes) -> Iterator[ReplyFrame | PushFrame]:
    """Decode the frames of a message from a server. Frames of unknown kinds become `PushFrame`.

    Raises:
        Misframed: the message breaks the protocol.
    """
    try:
        frames = msgspec.msgpack.decode(message)
    except (ValueError, RecursionError, msgspec.DecodeError) as error:
        raise _not_msgpack(error) from None
    return map(_server_frame, _frames(frames))


def message_of(frames: Sequence[bytes]) -> bytes:
    """One message with the given packed frames."""
    return pack(list(map(Raw, frames)))


def packed_call(
    packer: msgpack.Packer, number: int, name: str, body: object, extras: Mapping[str, object]
) -> bytes:
    """A call's frame.

    Raises:
        TypeError, ValueError, OverflowError: msgpack cannot encode the body.
    """
    frame = ["call", number, name, body, extras] if extras else ["call", number, name, body]
    packed: bytes = packer.pack(frame)
    return packed


def packed_cancel(number: int) -> bytes:
    """The frame that cancels a call."""
    return pack(("cancel", number))


def packed_reply(number: int, status: int, value: bytes, index: int) -> bytes:
    """A reply's frame; *value* is packed already."""
    return pack(("reply", number, status, Raw(value), index))


def packed(value: object) -> bytes:
    """Pack a trusted value."""
    return pack(value)


def packed_push(kind: str, content: bytes | None = None) -> bytes:
    """A frame that answers no call; *content* is packed already."""
    return pack((kind,) if content is None else (kind, Raw(content)))


def _not_msgpack(error: Exception) -> Misframed:
    return Misframed(_INVALID_CONTENT, f"not msgpack: {str(error) or type(error).__name__}")


def _frames(message: object) -> list[Any]:
    if not isinstance(message, list):
        raise Misframed(_PROTOCOL_ERROR, "a message must be an array of frames")
    _check_count(len(message))
    return message


def _check_count(count: int) -> None:
    if count > MESSAGE_FRAMES_MAX:
        reason = f"a message may have {MESSAGE_FRAMES_MAX:,} frames at most, this one has {count:,}"
        raise Misframed(_TOO_BIG, reason)


def _server_frame(frame: Any) -> ReplyFrame | PushFrame:
    if type(frame) is not list or not frame or type(frame[0]) is not str:
        raise _without_kind()
    if frame[0] != "reply":
        return PushFrame(frame[0], frame[1] if len(frame) > 1 else None)
    if len(frame) == 5:
        _, number, status, value, index = frame
        if type(number) is type(status) is type(index) is int:
            return ReplyFrame(number, status, value, index)
    raise Misframed(_PROTOCOL_ERROR, 'a reply must be ["reply", number, status, value, index]')


def _client_frame(frame: Any) -> CallFrame | CancelFrame:
    if type(frame) is not list or not frame or type(frame[0]) is not str:
        raise _without_kind()
    kind, size = frame[0], len(frame)
    if kind == "call":
        if not 4 <= size <= 5 or type(frame[2]) is not str or type(frame[3]) is not dict:
            reason = 'a call must be ["call", number, name, body], with a map as body'
            raise Misframed(_PROTOCOL_ERROR, reason)
    elif kind != "cancel":
        raise _unknown_kind(kind)
    elif size != 2:
        raise Misframed(_PROTOCOL_ERROR, 'a cancel frame must be ["cancel", number]')
    number = frame[1]
    if type(number) is not int or not 0 < number <= NUMBER_MAX:
        raise Misframed(_PROTOCOL_ERROR, "a call's number must be a positive integer")
    if kind == "cancel":
        return CancelFrame(number)
    extras = frame[4] if size == 5 else {}
    if type(extras) is not dict or not EXTRAS.issuperset(extras):
        known = ", ".join(sorted(EXTRAS))
        raise Misframed(_PROTOCOL_ERROR, f"a call's extras must be a map of {known}")
    return CallFrame(number, frame[2], frame[3], extras)


def _without_kind() -> Misframed:
    return Misframed(_PROTOCOL_ERROR, "a frame must be an array that begins with its kind")


def _unknown_kind(kind: str) -> Misframed:
    return Misframed(_PROTOCOL_ERROR, f"unknown frame kind {kind[:32]!r}")
