"""The coordinator: serves many clients, and handles their requests one at a time, in order.

It is a base class: override `handle_request` to compute the response to a request.
"""

from __future__ import annotations

import concurrent.futures
import logging
import socket
import threading
from abc import ABC, abstractmethod
from collections.abc import Mapping
from pathlib import Path
from typing import Self

from quorate.base.errors import ConfigurationError
from quorate.node.config import Address as Place
from quorate.node.queuesync import frames
from quorate.node.queuesync.frames import DATA_BYTES_MAX, Frame, FrameError, FrameKind
from quorate.node.queuesync.listener import ConnectionAcceptor, later
from quorate.node.queuesync.replicated_queue import open_replicated
from quorate.node.queuesync.requests import (
    Address,
    AnotherRequest,
    AskLater,
    MemoryQueue,
    Request,
    RequestOutcome,
    RequestQueue,
)
from quorate.node.queuesync.signals import forget, stop_on_signals
from quorate.node.queuesync.status_updates import Updates
from quorate.worker.outcomes import failure

CLIENTS_MAX = 100
# Disconnect clients that are idle for longer than this. Workers reconnect automatically.
SILENCE_SECONDS = 60.0
WAITING_SECONDS = 1.0  # How often a client is told that its request is still waiting.
STOP_SECONDS = 10.0  # How long `stop` waits for the request that is being handled.

_log = logging.getLogger(__name__)


class Coordinator(ABC):
    """Serves clients between `start` and `stop`. It can be used as a context manager.

    By default, the queue is in memory. To replicate the queue, pass *peers* (the id and address of
    every coordinator, including this one), this coordinator's *node_id* and a *data_directory*.
    Then every coordinator accepts requests, and the leader handles them. If the leader dies, the
    next leader continues with the queue. Each request is handled at least once.
    """

    def __init__(
        self,
        host: str,
        port: int,
        max_num_of_clients: int = CLIENTS_MAX,
        are_updates_displayed: bool = False,
        *,
        peers: Mapping[str, str] | None = None,
        node_id: str | None = None,
        data_directory: str | Path | None = None,
        secret: bytes | None = None,
    ) -> None:
        """Check the settings, and raise ConfigurationError if they are invalid. Opens no socket."""
        if max_num_of_clients < 1:
            message = f"max_num_of_clients is {max_num_of_clients}, must be at least 1"
            raise ConfigurationError(message)
        self.host = host
        self.port = port
        self.max_num_of_clients = max_num_of_clients
        self._updates = Updates(are_updates_displayed)
        if peers is None:
            self._queue: RequestQueue = MemoryQueue()
        else:
            self._queue = open_replicated(
                peers, node_id=node_id, data_directory=data_directory, secret=secret
            )
        self._listener: ConnectionAcceptor | None = None
        self._thread: threading.Thread | None = None

    @abstractmethod
    def handle_request(
        self, client_socket: socket.socket | None, client_address: Address, received_data: bytes
    ) -> bytes:
        """Return the response to a request. If this raises, the client gets the error message.

        *client_socket* identifies the client; do not send on it. It is None if the client is
        connected to another coordinator. No other request is handled while this runs.
        """

    # Starting and stopping.

    def start(self) -> None:
        """Start listening and return at once.

        Background threads serve clients until `stop`, Ctrl-C or SIGTERM.

        Raises:
            OSError: cannot bind the address.
            QuorateError: the replicated queue cannot be opened.
        """
        if self._listener is not None:
            raise ConfigurationError("a coordinator can only be started once")
        listener = ConnectionAcceptor(
            self.host,
            self.port,
            clients_max=self.max_num_of_clients,
            serve=self.queue_client_request,
            updates=self._updates,
        )
        try:
            self._queue.start(on_failure=listener.interrupt)
        except BaseException:
            listener.close()
            raise
        self._listener = listener
        self._updates.say(f"Listening on {Place(*listener.address)}")
        self._thread = threading.Thread(target=self._run, args=(listener,), name="coordinator")
        self._thread.start()
        stop_on_signals(listener.interrupt)

    def stop(self) -> None:
        """Finish the current request, send its response, and stop all threads."""
        if self._listener is not None:
            self._listener.interrupt()
        self.wait()

    def wait(self) -> None:
        """Wait until the coordinator has stopped, for any reason."""
        if self._thread is not None:
            self._thread.join()

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: object
    ) -> None:
        self.stop()

    @property
    def address(self) -> Address:
        """The address that the coordinator listens on, with the actual port if `port` is 0."""
        assert self._listener is not None, "a coordinator has no address before it is started"
        return self._listener.address

    # These methods may be overridden too.

    def queue_client_request(self, client_socket: socket.socket, client_address: Address) -> None:
        """Queue a client's requests and send the responses, until the client disconnects.

        Each client has its own thread. To reject a client, a subclass can override this method and
        return at once.
        """
        while frame := frames.receive(client_socket, silence_seconds=SILENCE_SECONDS):
            if frame.kind is not FrameKind.REQUEST:
                raise FrameError(f"expected a REQUEST frame, got {frame.kind.name}")
            self._updates.say(f"Received {len(frame.content)} bytes from {Place(*client_address)}")
            request = Request(
                client_socket=client_socket,
                client_address=client_address,
                received_data=frame.content,
                id=frame.id,
            )
            response = self._response_to(request)
            frames.send(client_socket, response)
            self._updates.say(f"Sent {len(response.content)} bytes to {Place(*client_address)}")
            if response.kind in {FrameKind.REFUSED, FrameKind.LATER}:
                return

    def process_requests(self) -> None:
        """Handle requests one at a time until the coordinator stops."""
        while request := self.next_request():
            try:
                response = self.handle_request(
                    request.client_socket, request.client_address, request.received_data
                )
                self.answer_request(request, response)
            except BaseException as error:  # noqa: BLE001 - A handler may call `sys.exit`.
                _log.exception("handling request %s failed", request.id)
                self.fail_request(request, failure(error).error)

    def Process_requests(self) -> None:  # noqa: N802 - The original QueueSync library spells it this way.
        """Call `process_requests`. A subclass may override either method."""
        self.process_requests()

    # Methods that an override of `process_requests` can call.

    def next_request(self) -> Request | None:
        """Wait for the next request. Returns None when the coordinator stops."""
        return self._queue.next()

    def answer_request(self, request: Request, response: bytes) -> None:
        """Complete the request with a response.

        Raises:
            TypeError, ValueError: the response is not bytes or too large. The request stays open.
        """
        if not isinstance(response, bytes | bytearray | memoryview):
            raise TypeError(f"a response must be bytes, not {type(response).__name__}")
        content = bytes(response)
        if len(content) > DATA_BYTES_MAX:
            raise ValueError(
                f"the response has {len(content):,} bytes, the limit is {DATA_BYTES_MAX:,}"
            )
        self._queue.complete(request, RequestOutcome(content))

    def fail_request(self, request: Request, reason: str) -> None:
        """Complete the request as failed, and send *reason* to the client."""
        reason_bytes = reason.encode(errors="replace")[:DATA_BYTES_MAX]
        self._queue.complete(request, RequestOutcome(reason_bytes, is_failure=True))

    # Threads.

    def _run(self, listener: ConnectionAcceptor) -> None:
        """Accept clients until `listener.interrupt` is called, then shut down in order."""
        handling = threading.Thread(
            target=self._handle, args=(listener,), name="requests", daemon=True
        )
        handling.start()
        listener.run()
        listener.stop_accepting()
        self._queue.close()
        handling.join(STOP_SECONDS)
        listener.close()
        self._queue.stop()
        forget(listener.interrupt)
        self._updates.say("Stopped")

    def _handle(self, listener: ConnectionAcceptor) -> None:
        try:
            self.Process_requests()
        except BaseException:  # noqa: BLE001 - An override may call `sys.exit`.
            _log.exception("process_requests failed, the coordinator is stopping")
        finally:
            listener.interrupt()

    def _response_to(self, request: Request) -> Frame:
        """Queue the request and wait for its outcome. Meanwhile, send the client WAITING frames."""
        assert request.client_socket is not None
        future = self._queue.ask(request)
        while not concurrent.futures.wait([future], timeout=WAITING_SECONDS).done:
            frames.send(request.client_socket, Frame(FrameKind.WAITING, request.id))
        try:
            outcome = future.result()
        except AskLater as error:
            return later(str(error))
        except AnotherRequest as error:
            return Frame(FrameKind.REFUSED, request.id, str(error).encode())
        kind = FrameKind.FAILED if outcome.is_failure else FrameKind.RESPONSE
        return Frame(kind, request.id, outcome.content)
