"""The listener: accepts a limited number of clients, and serves each one on its own thread.

It exchanges the HELLO frames and rejects clients. It does not handle requests.
"""

from __future__ import annotations

import contextlib
import logging
import selectors
import socket
import threading
from collections.abc import Callable

from quorate.node.config import Address as Place
from quorate.node.queuesync import frames
from quorate.node.queuesync.frames import Deadline, Frame, FrameError, FrameKind
from quorate.node.queuesync.requests import Address
from quorate.node.queuesync.status_updates import Updates

FAREWELL_SECONDS = 10.0  # How long `close` waits for responses that are being sent.
_PAUSE_SECONDS = 0.1  # The pause after a failed `accept`, for example with too many open files.

_log = logging.getLogger(__name__)

Serve = Callable[[socket.socket, Address], None]


class ConnectionAcceptor:
    """Listens as soon as it is created. Connections stay in the backlog until `run` is called."""

    def __init__(
        self, host: str, port: int, *, clients_max: int, serve: Serve, updates: Updates
    ) -> None:
        """*serve* is called for each client after the handshake. Raises `OSError` if bind fails."""
        self._listener = _listen(host, port, backlog=clients_max)
        self._wake_sender, self._wake_receiver = socket.socketpair()
        self._wake_sender.setblocking(False)
        self._clients_max = clients_max
        self._serve = serve
        self._updates = updates
        self._clients: dict[socket.socket, threading.Thread] = {}
        self._lock = threading.Lock()
        bound_host, bound_port = self._listener.getsockname()[:2]
        self.address: Address = (str(bound_host), int(bound_port))

    def run(self) -> None:
        """Accept clients until `interrupt` is called."""
        with selectors.DefaultSelector() as selector:
            selector.register(self._listener, selectors.EVENT_READ)
            selector.register(self._wake_receiver, selectors.EVENT_READ)
            while True:
                ready = {key.fileobj for key, _events in selector.select()}
                if self._wake_receiver in ready:
                    return
                self._accept()

    def interrupt(self) -> None:
        """Make `run` return. Never blocks, so it can be called from a signal handler."""
        with contextlib.suppress(OSError):  # It was already called, or the listener is closed.
            self._wake_sender.send(b"!")

    def stop_accepting(self) -> None:
        self._listener.close()

    def close(self) -> None:
        """Disconnect all clients. Responses that are being sent get `FAREWELL_SECONDS` to end."""
        self.stop_accepting()
        with self._lock:
            clients = dict(self._clients)
        for client in clients:
            _shut(client, socket.SHUT_RD)
        deadline = Deadline(FAREWELL_SECONDS)
        for client, thread in clients.items():
            thread.join(max(0.0, deadline.left_seconds))
            _shut(client, socket.SHUT_RDWR)
        self._wake_sender.close()
        self._wake_receiver.close()

    def _accept(self) -> None:
        try:
            client, address = self._listener.accept()
        except OSError as error:
            _log.warning("cannot accept a client: %s", error)
            threading.Event().wait(_PAUSE_SECONDS)
            return
        place = (str(address[0]), int(address[1]))
        if reason := self._start(client, place):
            self._updates.say(f"Rejected {Place(*place)}: {reason}")
            with client:
                _try_to_send(client, later(reason))

    def _start(self, client: socket.socket, address: Address) -> str | None:
        """Start a thread for the client. If that is not possible, return the reason."""
        with self._lock:
            if len(self._clients) >= self._clients_max:
                return f"the limit of {self._clients_max} clients is reached"
            thread = threading.Thread(
                target=self._receive, args=(client, address), name=f"client {address}", daemon=True
            )
            try:
                thread.start()
            except RuntimeError as error:
                return f"cannot start a thread for the client: {error}"
            self._clients[client] = thread
        return None

    def _receive(self, client: socket.socket, address: Address) -> None:
        self._updates.say(f"{Place(*address)} connected")
        try:
            _handshake(client)
            self._serve(client, address)
        except FrameError as error:
            _try_to_send(client, Frame(FrameKind.REFUSED, content=str(error).encode()))
            self._updates.say(f"Rejected {Place(*address)}: {error}")
        except OSError as error:
            _log.debug("lost the connection to %s: %s", Place(*address), error)
        except Exception:  # noqa: BLE001 - An override may raise any exception.
            _log.exception("serving %s failed", Place(*address))
        finally:
            with self._lock:
                del self._clients[client]
            client.close()
            self._updates.say(f"{Place(*address)} disconnected")


def later(reason: str) -> Frame:
    """Return the frame that asks a client to retry later or on another coordinator."""
    return Frame(FrameKind.LATER, content=reason.encode())


def _listen(host: str, port: int, *, backlog: int) -> socket.socket:
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    try:
        return socket.create_server((host, port), family=family, backlog=backlog)
    except OSError as error:
        message = f"cannot listen on {Place(host, port)}: {error.strerror or error}"
        raise OSError(error.errno, message) from None


def _handshake(client: socket.socket) -> None:
    frame = frames.receive(client, silence_seconds=frames.FRAME_SECONDS)
    if frame != frames.hello():
        raise FrameError(f"the first frame must be HELLO with {frames.PROTOCOL.decode()!r}")
    frames.send(client, frames.hello())


def _try_to_send(client: socket.socket, frame: Frame) -> None:
    with contextlib.suppress(OSError):  # The client has disconnected.
        frames.send(client, frame)


def _shut(client: socket.socket, how: int) -> None:
    with contextlib.suppress(OSError):  # Already closed.
        client.shutdown(how)
