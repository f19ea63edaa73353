"""The process that keeps a worker's session alive, even while a handler blocks the worker.

`heartbeat.py` runs this file as a program. It imports only the standard library and a few small
modules, so that it starts fast and needs little memory. For a worker command, it also runs
`watchdog.py`.

The worker and this process exchange lines of JSON over a socket. Shortly before each heartbeat,
this process asks the worker how many of its slots are blocked. If the worker does not answer, all
of them count as blocked.
The leases are read from shared memory, so they are current even if the worker does not answer.
"""

from __future__ import annotations

import base64
import contextlib
import http.client
import json
import math
import mmap
import os
import signal
import socket
import ssl
import sys
import threading
import time
import urllib.parse
from collections.abc import Collection, Mapping
from types import MappingProxyType, ModuleType
from typing import Any, Final

REPLY_SECONDS = 1.0  # After this time without a reply, all slots of the worker count as blocked.
AGAIN_SECONDS = 0.5  # The pause before the next heartbeat if a busy node has rejected one.
POLL_SECONDS = 5.0  # The longest time until this process notices that the worker has ended.
OPEN_SECONDS = 3.0
_TLS_FILES = ("ca_file", "client_cert", "client_key")
_last_good: dict[tuple[str | None, ...], ssl.SSLContext] = {}  # By the names of their files.
TOKEN_FORMAT: Final = "Q"  # noqa: S105 - How the shared memory stores a lease token; 0 means none.
_BEATS_PER_LEASE = 3
_PACKAGES = ("quorate", "quorate.base", "quorate.worker")
_CLUSTER_ID = "Quorate-Cluster-Id"
_CHUNK_BYTES = 64 * 1024
_ACCEPTED = 200
_REFUSED = (401, 403)
_FULL = 429
_FAILED = 500
_SESSION_OVER = frozenset({"worker_unknown", "worker_lost"})


class HeartbeatLoop:
    """Sends the heartbeats of a worker until the worker closes the socket or ends."""

    def __init__(self, link: socket.socket, leases: mmap.mmap, *, worker_pid: int | None) -> None:
        """Prepare for a worker. *worker_pid* is None if this runs on a thread of the worker."""
        from quorate.base.system import process_status  # noqa: PLC0415 - See `main`.

        self._link = link
        self._tokens = memoryview(leases).cast(TOKEN_FORMAT)
        self._worker_pid = worker_pid
        self._has_parent = process_status.has_parent
        self._is_suspended = process_status.is_suspended
        self._rest = b""
        # The session's settings as `HeartbeatSender` sent them; None if no session is active.
        self._session: Any = None
        self._node = NodeConnection()
        # When to ask the worker for its blocked slots, and when to beat. Infinite means never.
        self._ask_at = self._beat_at = math.inf
        self._is_reply_due = False  # The worker was asked for its blocked slots, and is silent.
        self._blocked_slots = 0  # The number of blocked slots that the worker last reported.
        self._arriving_after: int | None = None  # From the same report.
        self._places: Mapping[str, str] | None = None  # Likewise.
        self._is_reported_stuck = False  # The last heartbeat said that all slots are blocked.
        self._refused_since = math.inf  # Since when each heartbeat has been refused for its token.
        self.lease_seconds = math.inf
        self.lost: Collection[int] = ()  # The leases that the last response calls lost or overdue.

    def tokens(self) -> list[int]:
        """The leases that the worker holds."""
        return [token for token in self._tokens if token]

    def run(self) -> None:
        """Send heartbeats while the worker runs."""
        with contextlib.closing(self._node):
            self._run()

    def _run(self) -> None:
        while self._worker_pid is None or self._has_parent(self._worker_pid):
            now = time.monotonic()
            if self._beat_at <= now:
                self._beat(self._session)
            elif self._ask_at <= now:
                self._ask()
            elif not self._listen(min(self._ask_at, self._beat_at, now + POLL_SECONDS) - now):
                return

    def _listen(self, seconds: float) -> bool:
        """Wait for messages from the worker. Return False if the worker has closed the socket."""
        self._link.settimeout(max(seconds, 0.001))
        try:
            chunk = self._link.recv(_CHUNK_BYTES)
        except TimeoutError:
            return True
        except OSError:
            return False
        *lines, self._rest = (self._rest + chunk).split(b"\n")
        for line in lines:
            self._receive(json.loads(line))
        return bool(chunk)

    def _receive(self, message: Any) -> None:
        if "blocked_slots" in message:
            self._is_reply_due = False
            self._blocked_slots = message["blocked_slots"]
            self._arriving_after = message.get("arriving_after")
            self._places = message.get("places")
            if self._is_reported_stuck:  # The worker responds again: tell the cluster at once.
                self._beat_at = time.monotonic()
            return
        self._node.credentials = message["credentials"]
        self._node.cluster_id = message["cluster_id"]
        is_new = self._session is None or self._session["worker_id"] != message["worker_id"]
        self._session = message
        self.lease_seconds = _BEATS_PER_LEASE * message["interval_seconds"]
        if is_new:
            self._refused_since = math.inf
            self._ask()  # This shows the worker that the process has started.
            self._plan(message["interval_seconds"])

    def _plan(self, seconds: float) -> None:
        self._beat_at = time.monotonic() + seconds
        self._ask_at = self._beat_at - min(REPLY_SECONDS, seconds / 2)

    def _ask(self) -> None:
        self._ask_at = math.inf
        if not self._is_reply_due:
            self._notify("ask")
            self._is_reply_due = True

    def _notify(self, *message: object) -> None:
        """Send a message to the worker.

        While the worker is not answering, send only the message that its session is over, because
        unread messages could fill the socket.
        """
        if self._is_reply_due and message[0] != "over":
            return
        self._link.settimeout(None)
        with contextlib.suppress(OSError):  # The worker has closed the socket.
            self._link.sendall(json.dumps(message).encode() + b"\n")

    def _beat(self, session: Any) -> None:
        """Send a heartbeat to one node after another, until one accepts it."""
        began = time.monotonic()
        # Any end but another refusal resets the time since when heartbeats have been refused.
        refused_since, self._refused_since = self._refused_since, math.inf
        self._plan(session["interval_seconds"])
        if self._worker_pid is not None and self._is_suspended(self._worker_pid):
            return  # A suspended worker must lose its leases.
        body = self._body(session)
        refusals = {}
        for url in tuple(session["urls"]):
            try:
                status, reply = self._send(url, session, body)
            except (OSError, http.client.HTTPException, ValueError) as error:
                self._notify("failed", url, describe(error))
                continue
            if self._handle_reply(session, status, reply):
                session["urls"].remove(url)
                session["urls"].insert(0, url)
                return
            reason = f"HTTP {status}: {reply.get('detail', 'no details')}"
            self._notify("failed", url, reason)
            if status in _REFUSED:
                refusals[url] = reason
        if self._node.has_other_addresses:
            self._plan(min(AGAIN_SECONDS, max(0, self._beat_at - time.monotonic())))
        # Leases expire only under a leader. Silence proves nothing: it may be an outage.
        if refusal := next((why for url, why in refusals.items() if self._is_ready(url)), None):
            self._refused_since = min(refused_since, began)
            if began - self._refused_since >= self.lease_seconds:
                self._end_session(refusal)

    def _is_ready(self, url: str) -> bool:
        """Whether the node has a leader. It says so without a token."""
        with contextlib.suppress(OSError, http.client.HTTPException, ValueError):
            return self._node.request(f"{url}/readyz", None, seconds=OPEN_SECONDS)[0] == _ACCEPTED
        return False

    def _end_session(self, *refusal: str) -> None:
        session, self._session = self._session, None
        self._ask_at = self._beat_at = math.inf
        self._is_reported_stuck = False  # The worker's late answer must not cause a heartbeat.
        self._notify("over", session["worker_id"], *refusal)

    def _body(self, session: Any) -> dict[str, object]:
        is_frozen = self._is_reported_stuck and self._is_reply_due  # For a whole interval.
        self._is_reported_stuck = self._is_reply_due
        body: dict[str, object] = {"lease_tokens": self.tokens()}
        if blocked := session["slots"] if self._is_reply_due else self._blocked_slots:
            body["blocked_slots"] = blocked
        if self._arriving_after is not None and not self._is_reply_due:
            body["arriving_after"] = self._arriving_after
        if self._places and not self._is_reply_due:
            body["places"] = self._places
        overrun_seconds = session["frozen_overrun_seconds" if is_frozen else "overrun_seconds"]
        if overrun_seconds and body["lease_tokens"]:
            body["overrun_seconds"] = overrun_seconds
        return body

    def _send(self, url: str, session: Any, body: dict[str, object]) -> tuple[int, Any]:
        endpoint = f"{url}/workers/{session['worker_id']}/heartbeat"
        return self._node.request(endpoint, body, seconds=session["answer_seconds"])

    def _handle_reply(self, session: Any, status: int, reply: Any) -> bool:
        """Handle a response. Return False if the heartbeat must be sent to another node."""
        if status == _ACCEPTED and "lost" in reply:
            self.lost = [*reply["lost"], *reply.get("overdue", ())]
            self._notify("orders", session["worker_id"], reply)
        elif status == _FULL:  # The node is busy but working.
            self._plan(min(AGAIN_SECONDS, session["interval_seconds"]))
        elif reply.get("code") in _SESSION_OVER:
            self._end_session()
        else:
            return False
        return True


class NodeConnection:
    """The connection over which the last heartbeat was sent."""

    def __init__(self) -> None:
        self.credentials: Mapping[str, str | None] = {}  # As in `quorate/client/credentials.py`.
        self.cluster_id = ""  # That of the session, if it is known.
        self._url = self._last_token = ""
        self._connection: http.client.HTTPConnection | None = None
        self.has_other_addresses = False  # Whether the host name of the last request has any.
        self._tried: dict[tuple[str, int], list[str]] = {}  # For each name, the newest last.

    def request(
        self, url: str, body: Mapping[str, object] | None, *, seconds: float
    ) -> tuple[int, Any]:
        """Send a request and return the HTTP status and the response.

        Raises:
            OSError, HTTPException, ValueError: there was no valid response within *seconds*.
        """
        is_reused = self._connection is not None and self._url == url
        if not is_reused:
            self.close()
            self._url, self._connection = url, connect(url, self.credentials)
            self._connection._create_connection = self._open_socket  # type: ignore[attr-defined]
        assert self._connection is not None, "a connection is reused or was just created"
        try:
            token = self._token()
            response = exchange(
                self._connection, url, body, seconds, token, cluster_id=self.cluster_id
            )
        except (OSError, http.client.HTTPException, ValueError) as error:
            self.close()
            if is_reused and isinstance(error, ConnectionError | http.client.HTTPException):
                # The node had closed the idle connection.
                return self.request(url, body, seconds=seconds)
            raise
        if response[0] >= _FAILED and self.has_other_addresses:
            self.close()
        return response

    def _open_socket(self, place: tuple[str, int], seconds: float, _source: None) -> socket.socket:
        """Take the name's addresses in turn, because a frozen node still accepts connections."""
        entries = socket.getaddrinfo(*place, type=socket.SOCK_STREAM)
        addresses = [str(sockaddr[0]) for *_, sockaddr in entries]
        tried = [address for address in self._tried.get(place, ()) if address in addresses]
        untried = dict.fromkeys(address for address in addresses if address not in tried)
        order = self._tried[place] = [*untried, *tried]
        self.has_other_addresses = len(order) > 1
        if not self.has_other_addresses:
            return socket.create_connection(place, seconds)
        # Each address moves to the end of `_tried` as it is used. Only the last one may raise.
        for _ in order[1:]:
            order.append(order.pop(0))
            with contextlib.suppress(OSError):
                return socket.create_connection((order[-1], place[1]), seconds)
        order.append(order.pop(0))
        return socket.create_connection((order[-1], place[1]), seconds)

    def _token(self) -> str | None:
        """As `Credentials.current_token`."""
        path = self.credentials.get("token_file")
        if path is None:
            return self.credentials.get("token")
        # If the file is unreadable or has not exactly one word, the last token stays.
        with contextlib.suppress(OSError, ValueError), open(path, encoding="utf-8-sig") as file:  # noqa: PTH123 - `pathlib` needs memory.
            (self._last_token,) = file.read().split()
        return self._last_token

    def close(self) -> None:
        if self._connection is not None:
            self._connection.close()
            self._connection = None


def exchange(
    connection: http.client.HTTPConnection,
    url: str,
    body: Mapping[str, object] | None,
    seconds: float,
    token: str | None = None,
    *,
    cluster_id: str = "",
) -> tuple[int, Any]:
    """Send a POST, or a GET without *body*. Return the status and the object in the response."""
    if connection.sock is None:
        connection.connect()
    connection.sock.settimeout(seconds)
    parts = urllib.parse.urlsplit(url)
    headers = {"Content-Type": "application/json", **authorization(parts, token)}
    method, sent = ("GET", None) if body is None else ("POST", json.dumps(body))
    connection.request(method, parts.path, sent, headers)
    response = connection.getresponse()
    content = response.read()
    if cluster_id and (named := response.getheader(_CLUSTER_ID, cluster_id)) != cluster_id:
        raise ValueError(f"it belongs to the cluster {named}, not to {cluster_id}")
    try:
        value = json.loads(content)
    except ValueError:  # The response is not JSON, so it came from something else, such as a proxy.
        value = None
    return response.status, value if isinstance(value, dict) else {}


def connect(
    url: str, credentials: Mapping[str, str | None] = MappingProxyType({})
) -> http.client.HTTPConnection:
    """Return a connection to the node at *url*. It is opened by the first request."""
    parts = urllib.parse.urlsplit(url)
    host = parts.hostname or ""
    if parts.scheme == "https":
        port, context = parts.port or 443, _tls_context(credentials)
        return http.client.HTTPSConnection(host, port, timeout=OPEN_SECONDS, context=context)
    return http.client.HTTPConnection(host, parts.port or 80, timeout=OPEN_SECONDS)


def _tls_context(credentials: Mapping[str, str | None]) -> ssl.SSLContext:
    """Load the TLS files. If that fails, as during a renewal, use the last good context."""
    files = ca_file, certificate, key = tuple(map(credentials.get, _TLS_FILES))
    try:
        context = ssl.create_default_context(cafile=ca_file)
        if certificate:
            context.load_cert_chain(certificate, key)
        _last_good[files] = context
    except OSError:
        if files not in _last_good:
            raise
    return _last_good[files]


def authorization(parts: urllib.parse.SplitResult, token: str | None = None) -> dict[str, str]:
    """The Authorization header: Basic if the URL has a user name, else Bearer with *token*."""
    if parts.username is None:
        return {} if token is None else {"Authorization": f"Bearer {token}"}
    login = (parts.username, parts.password or "")
    packed = ":".join(map(urllib.parse.unquote, login)).encode("latin-1")
    return {"Authorization": f"Basic {base64.b64encode(packed).decode()}"}


def describe(error: Exception) -> str:
    """The reason why a node did not answer."""
    if isinstance(error, TimeoutError):
        return "timed out"
    reason = getattr(error, "strerror", None) or str(error) or type(error).__name__
    return str(reason).lower()


def main(root: str, watch: str, link: str, leases: str, worker_pid: str) -> None:
    """Run as a child process of the worker, with inherited file descriptors.

    *root* is the folder of the package `quorate`. *watch* is a `Watch` or None, as JSON.
    """
    # Ignore SIGTERM, because a worker that is shutting down still needs its leases renewed.
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    for name in _PACKAGES:  # Their `__init__.py` must not run, because it may need libraries.
        package = sys.modules[name] = ModuleType(name)
        package.__path__ = [os.sep.join((root, *name.split(".")[1:]))]  # noqa: PTH118 - A string.
    from quorate.base.system import files, sockets  # noqa: PLC0415 - See above.

    loop = HeartbeatLoop(
        sockets.inherited_socket(int(link)),
        mmap.mmap(files.inherited(int(leases)), 0),
        worker_pid=int(worker_pid),
    )
    if settings := json.loads(watch):
        handle, *others = settings
        _run_with_watchdog(loop, [files.inherited(handle), *others], int(worker_pid))
    else:
        loop.run()


def _run_with_watchdog(loop: HeartbeatLoop, settings: list[Any], worker_pid: int) -> None:
    from quorate.worker.session import watch_board, watchdog  # noqa: PLC0415 - See `main`.

    def watch() -> None:
        board = watch_board.WatchBoard(watch_board.Watch(*settings))
        watchdog.Watchdog(board, loop, worker_pid).run()
        os._exit(0)

    thread = threading.Thread(target=watch, daemon=True)
    thread.start()
    loop.run()
    thread.join(POLL_SECONDS)  # It kills what the worker has left.


if __name__ == "__main__":
    main(*sys.argv[1:])
