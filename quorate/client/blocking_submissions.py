"""Sends a blocking caller's submission from its own thread, which saves two thread switches.

A `DirectConnection` is an HTTP connection to the same node as a WebSocket `Connection`, and closes
with it. It does no failover. Unless a call succeeds at once, `Connection.call` takes the call over,
so the usual timeouts and retries apply.

The socket has one owner at a time: the `DirectConnection` between calls, the caller's thread during
`submit`, then the `DirectCall` if the reply is late, and the event loop from `follow` on. Ownership
passes by `list.pop`, which is atomic, so no lock is needed.

`http.client` would take three times the processor time of all the rest. So this module parses only
the responses that nodes write, and treats any other response as lost.
"""

from __future__ import annotations

import asyncio
import json
import re
import socket
import ssl
from collections.abc import Mapping
from contextlib import AbstractContextManager, suppress
from typing import Any
from urllib.parse import urlsplit

import msgpack
import msgspec

from quorate.base.errors import ConfigurationError
from quorate.base.system.clocks import monotonic_seconds
from quorate.client.connection import Connection, Reply, ReplyLost
from quorate.client.credentials import Credentials
from quorate.conversion.sizes import check_size
from quorate.conversion.values import simplified

WAIT_SECONDS = 0.1  # How long the caller's thread waits for a response by itself.
OPEN_SECONDS = 0.5  # For each step of opening the connection.
# A connection that was idle for longer is not used, because a router may have forgotten it.
IDLE_SECONDS = 30.0
CHECK_SECONDS = 0.5  # After a longer pause, check whether the server has closed the connection.
CALLS_BEFORE_OPENING = 8  # For fewer calls in a row, the handshake would cost more than it saves.
CALLS_AFTER_FAILURE = 1_000  # How many calls use the WebSocket after this connection has failed.
BODY_BYTES_MAX = 16 << 10  # It fits into the socket's buffer, so sending never waits.
HEADER_CHARACTERS_MAX = 512
_RESPONSE_BYTES_MAX = 1 << 20
_READ_BYTES = 16 << 10
_WOULD_BLOCK = (TimeoutError, BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError)
_STATUS = re.compile(rb"http/1\.1 (\d{3}) ")
_LENGTH = re.compile(rb"\r\ncontent-length: (\d+)")
_INDEX = re.compile(rb"\r\nquorate-applied-index: (\d+)")


def submit_direct(
    connection: Connection,
    credentials: Credentials,
    task: Mapping[str, object],
    extras: Mapping[str, Any],
) -> DirectCall | None:
    """Send a task to the node of *connection*, and wait briefly. None: nothing was sent."""
    if (direct := connection.direct) is None:
        if not _allows_direct(connection):
            return None
        direct = connection.direct = DirectConnection(connection, credentials)
    return direct.submit(task, extras)


def parse_response(received: bytes) -> tuple[Reply, bool] | None:
    """Return the reply, and whether the server closes the connection. None: more must arrive.

    Raises:
        ValueError, msgspec.DecodeError: the response is not a node's.
    """
    if len(received) > _RESPONSE_BYTES_MAX:
        raise ValueError(f"the response has more than {_RESPONSE_BYTES_MAX:,} bytes")
    head, has_head, body = received.partition(b"\r\n\r\n")
    if not has_head:
        return None
    head = head.lower()
    status, length, index = _STATUS.match(head), _LENGTH.search(head), _INDEX.search(head)
    is_problem = b"\r\ncontent-type: application/problem+json" in head
    if not status or not length or not (index or is_problem):
        raise ValueError(f"the response is not a node's: {received[:40]!r}")
    if len(body) < int(length[1]):
        return None
    value = json.loads(body) if is_problem else msgspec.msgpack.decode(body)
    if is_problem and (type(value) is not dict or value.get("type") != _type_of(value)):
        raise ValueError(f"the problem is not a node's: {body[:80]!r}")
    reply = Reply(int(status[1]), value, int(index[1]) if index else 0)
    return reply, b"\r\nconnection: close" in head


class DirectConnection:
    """Serves one call at a time, from any thread. Concurrent calls share the WebSocket instead."""

    def __init__(self, connection: Connection, credentials: Credentials) -> None:
        self.connection = connection
        self._credentials = credentials
        self._parts = parts = urlsplit(connection.url)
        headers = credentials.headers(connection.url) | {
            "Host": parts.netloc,
            "Content-Type": "application/msgpack",
            "Accept": "application/msgpack",
        }
        self._head = f"POST {parts.path}/tasks HTTP/1.1\r\n{_header_lines(headers)}"
        # At most one item. The thread that pops it owns the socket, or may open one if it is None.
        self._idle: list[socket.socket | None] = [None]
        self._packer = msgpack.Packer(default=simplified)  # It belongs to the socket's owner.
        self._is_closed = False
        self._used_at = monotonic_seconds()
        self._calls_to_skip = CALLS_BEFORE_OPENING  # This many further calls use the WebSocket.

    def submit(self, task: Mapping[str, object], extras: Mapping[str, Any]) -> DirectCall | None:
        """Send a task, and wait briefly for the response. Returns None if nothing was sent."""
        try:
            stream = self._idle.pop()
        except IndexError:
            return None
        call = None
        try:
            stream = self._usable_socket(stream)
            if stream is not None and (request := self._request(task, extras)) is not None:
                call = DirectCall(self, stream)
                call.exchange(request)
        except BaseException:  # Such as Ctrl-C. The node cancels a call whose connection ends.
            self.discard(stream)
            raise
        if call is None:
            self.take_back(stream)
        elif call.reply is not None:  # Otherwise the call keeps the socket, to read on in `follow`.
            call.release()
        return call

    def discard(self, stream: socket.socket | None) -> None:
        """Close a socket that has failed, and leave the next calls to the WebSocket."""
        if stream is not None:
            stream.close()
        self._calls_to_skip = CALLS_AFTER_FAILURE
        self.take_back(None)

    def take_back(self, stream: socket.socket | None) -> None:
        """Take the socket from its owner, and keep it for the next call."""
        self._idle.append(stream)
        if self._is_closed:
            self.close()

    def close(self) -> None:
        """Close the socket now, or after the call that is using it."""
        self._is_closed = True
        with suppress(IndexError):
            if (stream := self._idle.pop()) is not None:
                stream.close()

    def _usable_socket(self, stream: socket.socket | None) -> socket.socket | None:
        """Count this call. Return *stream*, a new socket in its place, or None for "WebSocket"."""
        now = monotonic_seconds()
        idle_seconds = now - self._used_at
        self._used_at = now
        if idle_seconds > IDLE_SECONDS:
            self._calls_to_skip = max(self._calls_to_skip, CALLS_BEFORE_OPENING)
        must_check = idle_seconds > CHECK_SECONDS
        if stream is not None and (self._calls_to_skip or (must_check and not _is_open(stream))):
            stream.close()
            stream = None
        if self._calls_to_skip:
            self._calls_to_skip -= 1
            return None
        try:
            return stream or self._open()
        except (OSError, ConfigurationError):
            self._calls_to_skip = CALLS_AFTER_FAILURE
            return None

    def _open(self) -> socket.socket:
        assert self.connection.address is not None
        with socket.create_connection(self.connection.address, OPEN_SECONDS) as plain:
            plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if self._parts.scheme != "https":
                stream = plain.dup()  # The `with` block closes the original, also after an error.
            else:
                context = self._credentials.tls_context
                stream = context.wrap_socket(plain, server_hostname=self._parts.hostname)
        stream.settimeout(WAIT_SECONDS)
        return stream

    def _request(self, task: Mapping[str, object], extras: Mapping[str, Any]) -> bytes | None:
        """Encode the HTTP request. None leaves the call, and any error in it, to the WebSocket."""
        for text in extras.values():
            if type(text) is not str or len(text) > HEADER_CHARACTERS_MAX or not text.isprintable():
                return None
        try:
            check_size(task, BODY_BYTES_MAX)
            body = self._packer.pack(task)
            headers = f"{self._head}{_header_lines(extras)}Content-Length: {len(body)}\r\n\r\n"
            head = headers.encode("ascii")
        except (TypeError, ValueError, OverflowError):
            return None
        if len(body) > BODY_BYTES_MAX:
            self._packer = msgpack.Packer(default=simplified)  # Its buffer would never shrink.
            return None
        return head + body


class DirectCall(AbstractContextManager["DirectCall"]):
    """A call that may have reached the node. It owns the socket until `release` or `follow`."""

    def __init__(self, direct: DirectConnection, stream: socket.socket) -> None:
        self.reply: Reply | None = None
        self.connection = direct.connection
        self._direct = direct
        self._owned = [stream]  # Whoever removes the socket must release it.
        self._received = b""
        self._failure = ""  # Why no reply will come. Empty as long as one may.
        self._is_last = False  # Whether the server closes the connection after the response.

    def __exit__(self, *_raised: object) -> None:
        self.release()

    @property
    def success(self) -> Reply | None:
        """The reply, if the task is stored. Otherwise pass this object to `Caller.call`."""
        return self.reply if self.reply is not None and self.reply.status < 300 else None

    def exchange(self, request: bytes) -> None:
        """Send *request*, and wait up to `WAIT_SECONDS` for each part of the response."""
        (stream,) = self._owned
        try:
            stream.sendall(request)
        except OSError as error:
            self._failure = f"{type(error).__name__}: {error}"
        self._read(stream)

    def release(self) -> None:
        """Give the socket back, unless `follow` has taken it. The `with` block ends with this."""
        with suppress(IndexError):
            self._give_back(self._owned.pop())

    def follow(self, response: asyncio.Future[Reply]) -> None:
        """Read the reply on the event loop, which owns the socket until *response* is done."""
        if self._settle(response):
            return
        try:
            stream = self._owned.pop()
        except IndexError:  # The caller was interrupted.
            response.cancel()
            return
        loop = response.get_loop()

        def on_readable() -> None:
            self._read(stream)
            self._settle(response)

        def on_done(_response: object) -> None:
            loop.remove_reader(stream.fileno())
            stream.settimeout(WAIT_SECONDS)
            self._give_back(stream)

        stream.setblocking(False)
        loop.add_reader(stream.fileno(), on_readable)
        response.add_done_callback(on_done)
        on_readable()

    def _settle(self, response: asyncio.Future[Reply]) -> bool:
        """Pass the reply or the failure, if any, to *response*. Returns whether that is done."""
        if not response.done():
            if self.reply is not None:
                response.set_result(self.reply)
            elif self._failure:
                response.set_exception(ReplyLost(self.connection.url, self._failure))
        return response.done()

    def _give_back(self, stream: socket.socket) -> None:
        if self.reply is None or self._is_last:
            self._direct.discard(stream)
        else:
            self._direct.take_back(stream)

    def _read(self, stream: socket.socket) -> None:
        try:
            while self.reply is None and not self._failure:
                data = stream.recv(_READ_BYTES)
                if not data:
                    raise ConnectionError("closed by the server")
                self._received += data
                if parsed := parse_response(self._received):
                    self.reply, self._is_last = parsed
        except _WOULD_BLOCK:
            return
        except (OSError, ValueError, msgspec.DecodeError) as error:
            self._failure = f"{type(error).__name__}: {error}"


def _allows_direct(connection: Connection) -> bool:
    """Whether *connection* may get a `DirectConnection`."""
    # gevent replaces this class with its own, whose sockets cannot pass between threads. A test
    # checks that the replacement has another module.
    is_patched = socket.socket.__module__ != "socket"
    has_login = "@" in urlsplit(connection.url).netloc  # Only aiohttp makes a header of it.
    # A node decides this once, in the handshake, so later calls need not check it again.
    is_node_full = connection.leadership is not None and not connection.leadership.has_room
    return connection.address is not None and not (is_patched or has_login or is_node_full)


def _type_of(problem: Mapping[str, object]) -> str:
    """The `type` that a node gives to a problem with this code. A proxy's would have another."""
    return f"/docs#{problem.get('code')}"


def _header_lines(headers: Mapping[str, str]) -> str:
    return "".join([f"{name}: {value}\r\n" for name, value in headers.items()])


def _is_open(stream: socket.socket) -> bool:
    """An open connection has nothing to read between two calls."""
    stream.setblocking(False)
    try:
        stream.recv(1)
    except _WOULD_BLOCK:
        stream.settimeout(WAIT_SECONDS)
        return True
    except OSError:
        return False
    return False
