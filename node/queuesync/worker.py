"""The worker: sends requests to a coordinator, with failover to its peers.

It is a base class: override `run_worker` with the worker's program.
"""

from __future__ import annotations

import socket
import threading
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable
from typing import Self, TypeVar

from quorate.base.errors import ConfigurationError, QuorateError
from quorate.client.rotation import Rotation
from quorate.node.config import Address as Place
from quorate.node.config import parse_address
from quorate.node.queuesync import frames
from quorate.node.queuesync.frames import DATA_BYTES_MAX, Deadline, Frame, FrameError, FrameKind
from quorate.node.queuesync.status_updates import Updates
from quorate.protocol.wire.ids import new_id

T = TypeVar("T")

PATIENCE_SECONDS = 30.0  # How long to keep retrying. This is enough for an election plus a restart.
CONNECT_SECONDS = 3.0
# Disconnect after this time without a frame. While a request waits, a healthy coordinator sends a
# frame every second.
SILENCE_SECONDS = 5.0
PAUSE_SECONDS = 0.1  # The pause after each failure. An election takes about a second.


class CoordinatorUnreachable(QuorateError):
    """No coordinator answered in time. The request may have been handled anyway."""


class QueryFailed(QuorateError):
    """The coordinator's handler raised an exception, or the coordinator rejected the request."""


class Worker(ABC):
    """Connects to the coordinator at *host* and *port*, or to one of its *peers* ("host:port").

    Call `start`, or send queries in a `with` block. A request whose answer was lost is repeated
    with the same id, so that a replicated queue contains it only once.
    """

    def __init__(
        self,
        host: str,
        port: int,
        are_updates_displayed: bool = False,
        *,
        peers: Iterable[str] = (),
        patience_seconds: float = PATIENCE_SECONDS,
    ) -> None:
        """Check the addresses, and raise ConfigurationError if one is invalid. Does not connect."""
        if isinstance(peers, str):
            raise ConfigurationError(f"peers must be a list of addresses, not a string: {peers!r}")
        places = dict.fromkeys((Place(host, port), *map(parse_address, peers)))
        self.host = host
        self.port = port
        self._patience_seconds = patience_seconds
        self._updates = Updates(are_updates_displayed)
        self._places = Rotation(places)
        self._connection: socket.socket | None = None
        self._query_lock = threading.Lock()

    @abstractmethod
    def run_worker(self) -> None:
        """Override this with the worker's main code, which calls `query_coordinator`."""

    def start(self) -> None:
        """Connect, call `run_worker`, and disconnect.

        Raises:
            CoordinatorUnreachable: no coordinator answered within `patience_seconds`.
        """
        with self._query_lock:
            self._retry(lambda _connection, _deadline: None)
        try:
            self.run_worker()
        finally:
            self.stop()

    def stop(self) -> None:
        """Disconnect. A later query connects again."""
        with self._query_lock:
            self._disconnect()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: object
    ) -> None:
        self.stop()

    def query_coordinator(self, data: bytes) -> bytes:
        """Send a request and return the coordinator's response. Concurrent calls run one by one.

        Raises:
            QueryFailed: the handler raised an exception, or the request was rejected.
            CoordinatorUnreachable: no coordinator answered within `patience_seconds`. This timeout
                restarts whenever a coordinator reports that the request is still waiting.
        """
        if not isinstance(data, bytes | bytearray | memoryview):
            raise TypeError(f"a request must be bytes, not {type(data).__name__}")
        content = bytes(data)
        if len(content) > DATA_BYTES_MAX:
            raise ValueError(
                f"the request has {len(content):,} bytes, the limit is {DATA_BYTES_MAX:,}"
            )
        request = Frame(FrameKind.REQUEST, new_id(), content)
        with self._query_lock:
            return self._retry(lambda peer, deadline: self._ask(peer, deadline, request))

    def _retry(self, query: Callable[[socket.socket, Deadline], T]) -> T:
        """Try *query* on one coordinator after another until it succeeds."""
        deadline = Deadline(self._patience_seconds)
        while True:
            try:
                return query(self._connected(), deadline)
            except (OSError, FrameError, _AskAgain) as error:
                self._disconnect()
                failure = f"{self._places.first}: {error}"
                self._updates.say(f"No answer from {failure}")
            if deadline.left_seconds <= PAUSE_SECONDS:
                raise CoordinatorUnreachable(
                    f"no coordinator answered within {self._patience_seconds:g} s;"
                    f" last error from {failure}"
                )
            self._places.avoid(self._places.first)
            threading.Event().wait(PAUSE_SECONDS)

    def _connected(self) -> socket.socket:
        if self._connection is None:
            connection = socket.create_connection(self._places.first, timeout=CONNECT_SECONDS)
            try:
                frames.send(connection, frames.hello())
                _check_handshake(_receive(connection))
            except BaseException:
                connection.close()
                raise
            self._connection = connection
            self._updates.say(f"Connected to {self._places.first}")
        return self._connection

    def _disconnect(self) -> None:
        if self._connection is not None:
            self._connection.close()
            self._connection = None
            self._updates.say(f"Disconnected from {self._places.first}")

    def _ask(self, connection: socket.socket, deadline: Deadline, request: Frame) -> bytes:
        frames.send(connection, request)
        self._updates.say(f"Sent {len(request.content)} bytes")
        while (frame := _receive(connection)).kind is FrameKind.WAITING:
            deadline.renew()
        if frame.kind is FrameKind.LATER:
            raise _AskAgain(frame.text)
        if frame.kind is FrameKind.REFUSED or frame.id != request.id:
            self._disconnect()
        if frame.kind in {FrameKind.REFUSED, FrameKind.FAILED}:
            raise QueryFailed(frame.text)
        if frame.kind is not FrameKind.RESPONSE or frame.id != request.id:
            raise FrameError(f"unexpected {frame.kind.name} frame, or one for another request")
        self._updates.say(f"Received {len(frame.content)} bytes")
        return frame.content


class _AskAgain(QuorateError):
    """The coordinator cannot answer now."""


def _receive(connection: socket.socket) -> Frame:
    frame = frames.receive(connection, silence_seconds=SILENCE_SECONDS)
    if frame is None:
        raise FrameError("connection closed by the coordinator")
    return frame


def _check_handshake(frame: Frame) -> None:
    if frame.kind is FrameKind.LATER:
        raise _AskAgain(frame.text)
    if frame.kind is FrameKind.REFUSED:
        raise FrameError(frame.text)
    if frame != frames.hello():
        raise FrameError(f"not a coordinator with protocol {frames.PROTOCOL.decode()!r}")
