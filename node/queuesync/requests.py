"""Requests, the interface of their queue, and the in-memory queue of a single coordinator."""

from __future__ import annotations

import socket
import threading
from collections import OrderedDict, deque
from collections.abc import Callable
from concurrent.futures import Future
from dataclasses import dataclass
from typing import NamedTuple, Protocol

from quorate.base.errors import QuorateError

Address = tuple[str, int]  # A client's host and port.

# How many responses, of up to 1 MiB each, are kept in case a client repeats a request.
REMEMBERED_MAX = 64


class RequestOutcome(NamedTuple):
    """The outcome of a request: the handler's response, or its error message."""

    content: bytes
    is_failure: bool = False


class AskLater(QuorateError):
    """The request was not handled. It can be retried later or on another coordinator."""


class AnotherRequest(QuorateError):
    """There is already a request with this id and different data."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    """A client's request."""

    client_socket: socket.socket | None  # None when the client is connected to another peer.
    client_address: Address
    received_data: bytes
    id: str
    lease_token: int = 0  # Always 0 in a `MemoryQueue`.


class RequestQueue(Protocol):
    """A queue of requests. Many client threads add to it, and one thread takes from it."""

    def start(self, *, on_failure: Callable[[], None]) -> None:
        """Start the queue. If the queue fails later, it calls *on_failure*."""

    def ask(self, request: Request) -> Future[RequestOutcome]:
        """Add a request and return a future for its outcome, or for AskLater or AnotherRequest.

        A request with a known id gets the same outcome as the earlier request.
        """

    def next(self) -> Request | None:
        """Wait for the next request. Returns None after `close`."""

    def complete(self, request: Request, outcome: RequestOutcome) -> None:
        """Complete a request that `next` returned."""

    def close(self) -> None:
        """Make `next` return None at least once, and reject waiting requests with AskLater."""

    def stop(self) -> None:
        """Release the queue's resources. Call `close` first."""


class MemoryQueue:
    """A queue in memory. Its requests are lost when the process ends."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._waiting: deque[Request] = deque()
        self._open: dict[str, _Entry] = {}
        self._completed: OrderedDict[str, _Entry] = OrderedDict()
        self._is_closed = False

    def start(self, *, on_failure: Callable[[], None]) -> None:
        """Do nothing: this queue cannot fail."""

    def ask(self, request: Request) -> Future[RequestOutcome]:
        """Add the request. If its id is known, return the future of the earlier request."""
        with self._changed:
            earlier = self._open.get(request.id) or self._completed.get(request.id)
            if earlier is not None and earlier.data != request.received_data:
                message = f"request id {request.id} was already used with different data"
                return failed(AnotherRequest(message))
            if earlier is not None:
                return earlier.future
            if self._is_closed:
                return failed(AskLater("the coordinator is stopping"))
            entry = _Entry(request.received_data, Future())
            self._open[request.id] = entry
            self._waiting.append(request)
            self._changed.notify()
            return entry.future

    def next(self) -> Request | None:
        """Wait for the oldest request in the queue."""
        with self._changed:
            self._changed.wait_for(lambda: self._waiting or self._is_closed)
            return None if self._is_closed else self._waiting.popleft()

    def complete(self, request: Request, outcome: RequestOutcome) -> None:
        """Complete the request, and keep the outcome for a while in case it is repeated."""
        with self._changed:
            entry = self._completed[request.id] = self._open.pop(request.id)
            if len(self._completed) > REMEMBERED_MAX:
                self._completed.popitem(last=False)
        entry.future.set_result(outcome)

    def close(self) -> None:
        """Reject waiting requests with AskLater. The one that is being handled still completes."""
        with self._changed:
            self._is_closed = True
            rejected = [self._open.pop(request.id) for request in self._waiting]
            self._waiting.clear()
            self._changed.notify_all()
        for entry in rejected:
            entry.future.set_exception(AskLater("the coordinator is stopping"))

    def stop(self) -> None:
        """Do nothing: this queue has no resources."""


class _Entry(NamedTuple):
    """A request's data, and the future for its outcome. Repeated requests share this future."""

    data: bytes
    future: Future[RequestOutcome]


def failed(error: QuorateError) -> Future[RequestOutcome]:
    """Return a future that raises *error*."""
    future: Future[RequestOutcome] = Future()
    future.set_exception(error)
    return future
