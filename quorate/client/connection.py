"""A client's connection to one node: a WebSocket that carries many concurrent calls.

A connection never retries a call. The code that uses it chooses the node and decides which calls
may be retried.
"""

from __future__ import annotations

import asyncio
import itertools
import math
from collections.abc import Callable, Coroutine, Mapping
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple, Self

import aiohttp
import msgpack
from msgspec import Struct

from quorate.base.errors import NotCommitted, OutcomeUnknown
from quorate.client import open_connections
from quorate.client.addresses import Address, addresses_of, first_to_open
from quorate.client.client_socket import ClientSocket
from quorate.client.credentials import Credentials
from quorate.client.known_cluster import KnownCluster, OtherCluster
from quorate.client.send_once import AnswerNotReceived, SentOnce, is_unauthorized, why_not
from quorate.client.urls import without_password
from quorate.conversion.sizes import Oversized
from quorate.conversion.values import simplified
from quorate.protocol.wire import frames
from quorate.protocol.wire.frames import (
    ARRIVING,
    FRAME_BYTES_MAX,
    MESSAGE_BYTES_MAX,
    NEWEST_PROTOCOL,
    Misframed,
    PushFrame,
    ReplyFrame,
)
from quorate.protocol.wire.headers import CLUSTER_ID
from quorate.protocol.wire.send_buffer import SendBuffer

if TYPE_CHECKING:
    from quorate.client.blocking_submissions import DirectCall, DirectConnection

OPEN_SECONDS = 3.0
ALIVE_SECONDS = 10.0  # Time between two pings; a node must answer within half of that time.
STALE_SECONDS = 1.5 * ALIVE_SECONDS
# The interval between unsolicited pongs. They tell the node that the client is alive, even if the
# node's ping is stuck behind other data on a slow link.
PONG_SECONDS = 15.0
# Timeouts of large calls assume that the uplink has at least this speed.
BYTES_PER_SECOND_MIN = 64 << 10
CLOSE_SECONDS = 2.0
# Smaller than asyncio's default of 256 KiB, because allocating a buffer of that size takes three
# extra system calls for each read.
READ_BYTES_MAX = 64 << 10


OnPushed = Callable[[PushFrame], None]


class Unreachable(NotCommitted):
    """The connection could not be opened or is closed: the request was not sent."""

    def __init__(self, url: str, reason: str, *, needs_token: bool = False) -> None:
        super().__init__(f"{without_password(url)}: {reason}")
        self.reason = reason
        self.needs_token = needs_token


class ReplyLost(OutcomeUnknown):
    """The connection closed, or the call timed out, before the response arrived."""

    def __init__(self, url: str, reason: str) -> None:
        super().__init__(f"{without_password(url)}: {reason}")
        self.reason = reason


class Reply(NamedTuple):
    """The reply to a call. Status and value are the same as over HTTP."""

    status: int
    value: Any
    index: int  # type: ignore[assignment]  # The log index of the state; for `min_index`.


class _Timed(Struct):
    """A call with a timeout."""

    name: str
    body: Mapping[str, object] | None
    size: int
    timeout_seconds: float
    deadline: float
    transfer_seconds: float  # The value of `Transfers.seconds` when the deadline was set.


class Transfers:
    """Measures the time that a connection spends on transferring large messages.

    On a slow link a large message takes minutes. Timeouts must not mistake such a transfer for an
    unresponsive node.
    """

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        # When the previous part of the current message arrived. None between two messages.
        self._continued_at: float | None = None
        # The total transfer time. It grows only when data arrives, not during silence.
        self.seconds = 0.0
        self.heard_at = self._loop.time()  # When data last arrived.
        self.moved_at = -math.inf  # When a further part of a message last arrived.

    def note_data(self) -> None:
        """Record that data has arrived."""
        now = self._loop.time()
        if self._continued_at is not None:
            self.seconds += now - self._continued_at
            self.moved_at = now
        self._continued_at = self.heard_at = now

    def end(self) -> None:
        """Record that the message is complete."""
        if self._continued_at is None:  # `note_data` depends on a private method of aiohttp.
            self.heard_at = self._loop.time()
        self._continued_at = None


class Connection:
    """A WebSocket to `/connect`. It can only be used on the event loop that opened it."""

    def __init__(
        self,
        url: str,
        session: aiohttp.ClientSession,
        socket: ClientSocket,
        on_pushed: OnPushed,
        cluster: KnownCluster,
    ) -> None:
        self.url = url
        self._cluster = cluster
        self.closed = asyncio.Event()  # Set once no more calls can be made.
        self.close_reason = ""
        # With `watches_leader`, the node's last report. None once the node stops or is gone.
        self.leadership: frames.Leadership | None = None
        self.on_change: Callable[[], None] = lambda: None  # Called whenever `leadership` is set.
        self.address = socket.address
        self._resolver: Address | None = None  # The host name's address that is in use.
        self.direct: DirectConnection | None = None  # It is closed with this connection.
        self._session = session
        self._socket = socket
        self.on_pushed = on_pushed
        self._loop = asyncio.get_running_loop()
        self._numbers = itertools.count(1)
        self._calls: dict[int, asyncio.Future[Reply]] = {}  # Open calls, by their number.
        self._timed: dict[int, _Timed] = {}  # The calls with a timeout. They share `_timer`.
        self._called = asyncio.Event()  # Set by each call, for `next_call`.
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = math.inf  # The loop time at which `_timer` fires.
        self._packer = msgpack.Packer(default=simplified)
        self._buffer = SendBuffer()
        self.transfers = Transfers()
        if hasattr(transport := socket.transport, "max_size"):
            transport.max_size = READ_BYTES_MAX
        socket.on_data = self.transfers.note_data
        self._background_tasks: list[asyncio.Task[None]] = []
        self._running = asyncio.create_task(
            self._run(), name=f"connection to {without_password(url)}"
        )
        self._running.add_done_callback(self._on_done)
        open_connections.add(self._loop, self)
        cluster.leave_listeners[self._leave_cluster] = None

    @classmethod
    async def open(
        cls,
        url: str,
        *,
        on_pushed: OnPushed = lambda _pushed: None,
        credentials: Credentials | None = None,
        cluster: KnownCluster | None = None,
        watches_leader: bool = False,
    ) -> Self:
        """Connect to the node at *url*, `http://host:port`.

        *on_pushed* is called on this loop with each message that the server pushes. It must not
        raise. Without *credentials*, the environment variables are used.

        Raises:
            Unreachable: there was no connection within `OPEN_SECONDS`, the server does not
                support the protocol, or it does not belong to *cluster*.
        """
        credentials = credentials or Credentials.given()
        cluster = cluster or KnownCluster()
        watching = {frames.WATCH_LEADER: "true"} if watches_leader else {}
        handshake = partial(_handshake, url, credentials, watching)
        try:
            async with asyncio.timeout(OPEN_SECONDS):
                addresses = await addresses_of(url)
                opened = await first_to_open(addresses, handshake, _Opened.close)
        except (aiohttp.ClientError, TimeoutError, OSError) as error:
            raise _unreachable(url, error, cluster) from None
        if (objection := _why_unusable(url, opened.socket, cluster)) is not None:
            await opened.close()
            raise Unreachable(url, objection)
        connection = cls(url, opened.session, opened.socket, on_pushed, cluster)
        connection._resolver = opened.address
        return connection

    @property
    def has_other_addresses(self) -> bool:
        """Whether a new connection to the same URL could reach another node."""
        return self._resolver is not None and self._resolver.has_others

    def avoid_address(self) -> None:
        """Let new connections to the same URL try its other addresses first."""
        if self._resolver is not None:
            self._resolver.avoid()

    @property
    def is_stale(self) -> bool:
        """Whether the pings have stopped, as in a frozen process. The node may have hung up."""
        return self._loop.time() - self.transfers.heard_at > STALE_SECONDS

    async def call(
        self,
        name: str,
        body: Mapping[str, object] | None = None,
        *,
        timeout_seconds: float,
        extras: Mapping[str, object] | None = None,
        bytes_max: int = FRAME_BYTES_MAX,
        sent: DirectCall | None = None,
    ) -> Reply:
        """Call the operation *name*. *body* also contains the path and query parameters.

        The timeout does not include the time that large messages take on a slow link.

        If the caller is cancelled or the call times out, the node is told to cancel the call too.
        If the call was already *sent* on the `direct` connection, only wait for its response.

        Raises:
            Unreachable: the connection is closed; the call was not sent.
            ReplyLost: the call may have been executed.
            TypeError, ValueError, OverflowError: the body cannot be serialized, or is too large.
        """
        buffered_before = self._buffer.size
        number, response = self._adopt(sent) if sent else self.begin(name, body, extras, bytes_max)
        deadline = self._loop.time() + timeout_seconds + self._buffer.size / BYTES_PER_SECOND_MIN
        size = self._buffer.size - buffered_before
        transfer_seconds = self.transfers.seconds
        self._timed[number] = _Timed(name, body, size, timeout_seconds, deadline, transfer_seconds)
        if deadline < self._timer_at:
            self._set_timer(deadline)
        try:
            return await response
        finally:
            del self._timed[number]
            self.give_up(number)

    def give_up(self, number: int) -> None:
        """Tell the node to cancel a call, unless it has been answered."""
        if self._calls.pop(number, None) is not None and not self.closed.is_set():
            self._buffer.put(frames.packed_cancel(number))

    def ask(
        self,
        name: str,
        body: Mapping[str, object] | None = None,
        *,
        extras: Mapping[str, object] | None = None,
    ) -> asyncio.Future[Reply]:
        """Make a call without a timeout. If the connection ends, the future raises `ReplyLost`."""
        return self.begin(name, body, extras)[1]

    def begin(
        self,
        name: str,
        body: Mapping[str, object] | None,
        extras: Mapping[str, object] | None,
        bytes_max: int = FRAME_BYTES_MAX,
    ) -> tuple[int, asyncio.Future[Reply]]:
        """Send a call. Returns its number and the future of its response."""
        if self.closed.is_set():
            raise Unreachable(self.url, f"the connection has ended: {self.close_reason}")
        number = next(self._numbers)
        response: asyncio.Future[Reply] = self._loop.create_future()
        frame = frames.packed_call(self._packer, number, name, body or {}, extras or {})
        if len(frame) > bytes_max:
            self._packer = msgpack.Packer(default=simplified)  # Its buffer would never shrink.
            raise Oversized(
                f"the call {name!r} has {len(frame):,} bytes, the limit is {bytes_max:,}"
            )
        self._calls[number] = response
        self._buffer.put(frame)
        self._called.set()
        return number, response

    def _adopt(self, sent: DirectCall) -> tuple[int, asyncio.Future[Reply]]:
        """Like `begin`, for a call that was already sent on the `direct` connection."""
        number = next(self._numbers)
        response = self._calls[number] = self._loop.create_future()
        response.add_done_callback(lambda _response: self._calls.pop(number, None))
        sent.follow(response)
        if self.closed.is_set() and not response.done():
            response.set_exception(self._lost())
        self._called.set()
        return number, response

    @property
    def is_idle(self) -> bool:
        """Whether no call is waiting for its response."""
        return not self._calls

    @property
    def unanswered_bytes(self) -> int:
        """The size of the calls with a timeout that wait for their response."""
        return sum(call.size for call in self._timed.values())

    async def next_call(self) -> None:
        """Wait until another call is made."""
        self._called.clear()
        await self._called.wait()

    async def ping(self) -> None:
        """Ask the node for a sign of life, which will change `transfers.heard_at`."""
        with suppress(ConnectionError):  # The reader reports that.
            await self._socket.ping()

    def time_out(self, is_chosen: Callable[[str, object], bool], reason: str) -> None:
        """Fail the calls with a timeout for which `is_chosen(name, body)` is true, at once."""
        for number, call in self._timed.items():
            response = self._calls.get(number)
            if response is not None and not response.done() and is_chosen(call.name, call.body):
                response.set_exception(ReplyLost(self.url, reason))

    def run_in_background(self, work: Coroutine[Any, Any, None]) -> None:
        """Run *work* until it or the connection ends."""
        self._background_tasks.append(asyncio.create_task(work))

    async def close(self) -> None:
        """Close the connection. Calls that still wait for a response raise `ReplyLost`."""
        await asyncio.gather(self.start_closing(), return_exceptions=True)

    def start_closing(self) -> asyncio.Task[None]:
        """Begin to close the connection. Returns the task that ends when it is closed."""
        self._running.cancel()
        return self._running

    def abandon(self) -> None:
        """Free the connection without its event loop, so that no destructor warns or fails."""
        for task in (self._running, *self._background_tasks):
            task._log_destroy_pending = False  # type: ignore[attr-defined]
        self._session.detach()
        self.on_change = lambda: None
        transport = self._socket.transport  # Without it, the garbage collector closes the socket.
        # A closed loop raises RuntimeError for each callback that is scheduled on it.
        with suppress(RuntimeError):
            self._end("its event loop has stopped")
        with suppress(RuntimeError, AttributeError):
            transport.abort()
        if (borrowed := self._socket._response.connection) is not None:
            borrowed.close()
        if self._loop.is_closed():
            with suppress(RuntimeError, AttributeError):
                transport._call_connection_lost(None)  # The callback that closes the socket.

    async def _run(self) -> None:
        self.run_in_background(self._buffer.run(self._socket.send_bytes))
        self.run_in_background(self._send_pongs())
        # Not `finally`, which would also run when an abandoned connection is collected.
        try:
            reason = await self._read()
        except (Exception, asyncio.CancelledError):
            await self._shut_down("closed by the client")
            raise
        await self._shut_down(reason)

    async def _shut_down(self, reason: str) -> None:
        for task in self._background_tasks:
            task.cancel()
        self._end(reason)
        try:
            await self._socket.close()
        finally:  # The end of `asyncio.run` may cancel a connection that is closing.
            # TLS would wait for the node's last message, but the loop may stop before that comes.
            with suppress(RuntimeError, AttributeError):
                self._socket.transport.abort()
            await self._session.close()
        await asyncio.gather(*self._background_tasks, return_exceptions=True)

    def _on_done(self, _running: asyncio.Task[None]) -> None:
        # A task that is cancelled before its first step has closed nothing.
        if open_connections.remove(self._loop, self) and not self.closed.is_set():
            for task in self._background_tasks:
                task.cancel()
            self.abandon()

    async def _send_pongs(self) -> None:
        """Send a pong every `PONG_SECONDS`, until cancelled or the connection is lost."""
        while True:
            await asyncio.sleep(PONG_SECONDS)
            await self._socket.pong()

    async def _read(self) -> str:
        """Handle messages until the connection ends. Returns the reason why it ended."""
        socket = self._socket
        while True:
            message = await socket.receive()
            if message.type is aiohttp.WSMsgType.PONG and message.data == ARRIVING:
                continue  # A large message is still in transit, so keep measuring its transfer.
            self.transfers.end()
            if message.type is aiohttp.WSMsgType.PONG:
                continue
            if message.type is aiohttp.WSMsgType.PING:
                await socket.pong(message.data)
                continue
            if message.type is not aiohttp.WSMsgType.BINARY:
                return _close_reason(message, socket)
            try:
                self._receive(message.data)
            except Misframed as error:
                await socket.close(code=error.close_code, message=error.reason)
                return f"the node sent an invalid message: {error}"
            except OtherCluster as error:
                return str(error)

    def _receive(self, message: bytes) -> None:
        for received in frames.read_server_frames(message):
            if isinstance(received, ReplyFrame):
                response = self._calls.pop(received.number, None)
                if response is not None and not response.done():
                    response.set_result(Reply(received.status, received.value, received.index))
            elif received.kind == "leader":
                leadership = frames.read_leadership(received.content)
                self._cluster.meet(self.url, leadership.cluster_id)  # It may have formed just now.
                self._set_leadership(leadership)
            else:
                self.on_pushed(received)
                if received.kind == "leaving":
                    self._set_leadership(None)

    def _set_leadership(self, leadership: frames.Leadership | None) -> None:
        self.leadership = leadership
        self.on_change()

    def _set_timer(self, deadline: float) -> None:
        """Reschedule `_expire` for *deadline*. If *deadline* is infinite, only cancel the timer."""
        if self._timer is not None:
            self._timer.cancel()
        self._timer_at = deadline
        self._timer = self._loop.call_at(deadline, self._expire) if deadline < math.inf else None

    def _expire(self) -> None:
        """Fail the calls that have timed out.

        A response may be stuck behind a large message. So a call's deadline is first extended by
        the time that was spent on transferring such messages.
        """
        now, earliest = self._loop.time(), math.inf
        for number, call in self._timed.items():
            response = self._calls.get(number)
            if response is None or response.done():
                continue
            extension = self.transfers.seconds - call.transfer_seconds
            if call.deadline > now:
                earliest = min(earliest, call.deadline)
            elif extension > 0:
                call.deadline, call.transfer_seconds = now + extension, self.transfers.seconds
                earliest = min(earliest, call.deadline)
            else:
                reason = f"no response to {call.name!r} within {call.timeout_seconds:g} seconds"
                response.set_exception(ReplyLost(self.url, reason))
        self._set_timer(earliest)

    def _leave_cluster(self) -> None:
        """Close the connection, from any thread, because the process has switched clusters."""
        with suppress(RuntimeError):  # Its event loop is closed.
            self._loop.call_soon_threadsafe(self.start_closing)

    def _end(self, reason: str) -> None:
        self._cluster.leave_listeners.pop(self._leave_cluster, None)
        self._set_timer(math.inf)
        self.close_reason = reason
        self.closed.set()
        if self.direct is not None:
            self.direct.close()
        lost = self._lost()
        for response in self._calls.values():
            if not response.done():
                response.set_exception(lost)
        self._set_leadership(None)

    def _lost(self) -> ReplyLost:
        return ReplyLost(self.url, f"the connection ended: {self.close_reason}")


class _Opened(NamedTuple):
    session: aiohttp.ClientSession
    socket: ClientSocket
    address: Address | None

    async def close(self) -> None:
        async with self.session:
            await self.socket.close()


async def _handshake(
    url: str, credentials: Credentials, headers: Mapping[str, str], address: Address | None
) -> _Opened:
    session = aiohttp.ClientSession(
        connector=aiohttp.TCPConnector(resolver=address),
        response_class=SentOnce,
        ws_response_class=ClientSocket,
    )
    try:
        socket = await session.ws_connect(
            f"{url}/connect",
            protocols=(NEWEST_PROTOCOL,),
            headers={**credentials.headers(url), **headers},
            ssl=credentials.tls,
            heartbeat=ALIVE_SECONDS,
            max_msg_size=MESSAGE_BYTES_MAX,
            autoping=False,
            timeout=aiohttp.ClientWSTimeout(ws_close=CLOSE_SECONDS),
        )
    except BaseException:
        await session.close()
        raise
    assert isinstance(socket, ClientSocket)
    return _Opened(session, socket, address)


def _unreachable(url: str, error: Exception, cluster: KnownCluster) -> Unreachable:
    """Explain a failed handshake. A node of another cluster is not reported as a token error."""
    headers = error.headers if isinstance(error, aiohttp.ClientResponseError) else None
    if cluster.id and headers and (CLUSTER_ID in headers or url in cluster.foreign_urls):
        try:
            cluster.meet(url, headers.get(CLUSTER_ID, ""))
        except OtherCluster as other:
            return Unreachable(url, str(other))
    reason = why_not(error, seconds=OPEN_SECONDS)
    if isinstance(error, AnswerNotReceived):
        reason = f"{reason} ({_tls_hint(url)})"
    return Unreachable(url, reason, needs_token=is_unauthorized(error))


def _why_unusable(url: str, socket: ClientSocket, cluster: KnownCluster) -> str | None:
    """Return why a newly opened socket cannot be used, or None if it can."""
    if socket.protocol != NEWEST_PROTOCOL:
        return f"the server does not support the protocol {NEWEST_PROTOCOL}"
    try:
        cluster.meet(url, socket.cluster_id)
    except OtherCluster as error:
        return str(error)
    return None


def _tls_hint(url: str) -> str:
    """Suggest why a node may have closed the connection without a response."""
    if url.lower().startswith("https:"):
        return "does it need a client certificate?"
    return "should the URL begin with https://?"


def _close_reason(message: aiohttp.WSMessage, socket: aiohttp.ClientWebSocketResponse) -> str:
    """Say why the connection ended; *message* is the last one received and is not binary."""
    if message.type is aiohttp.WSMsgType.CLOSE:
        return f"closed by the node with code {message.data}: {message.extra or 'no reason given'}"
    if message.type is aiohttp.WSMsgType.TEXT:
        return "the node sent a text message, but the protocol allows only binary ones"
    error = socket.exception()
    return "network connection lost" if error is None else f"{type(error).__name__}: {error}"
