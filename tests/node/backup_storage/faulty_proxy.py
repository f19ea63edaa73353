"""A proxy for an S3 server on this host. It breaks or stalls chosen requests."""

import contextlib
import http.client
import socket
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, urlsplit

from tests.ports import HOST

POINTS = ("request", "answer", "half of the answer")
WAYS = ("break", "stall")


class FaultyProxy(ThreadingHTTPServer):
    """Runs during the `with` block.

    `faults` has a list for each kind of request, from which each request takes one item: None, or
    a point and a way. A stall lasts until the client gives up. The ways `pause` and `refuse` go on
    after `pause_seconds`, and answer with 503.
    """

    def __init__(self, endpoint):
        super().__init__((HOST, 0), _Handler)
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65_536)
        self.store = urlsplit(endpoint).netloc
        self.endpoint = f"http://{HOST}:{self.server_port}"
        self.faults = {}
        self.pause_seconds = 0
        self.authorization = ""
        self.closed = threading.Event()

    def __enter__(self):
        threading.Thread(target=self.serve_forever, args=(0.01,)).start()
        return self

    def __exit__(self, *_):
        self.closed.set()
        self.shutdown()
        self.server_close()


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def relay(self):
        self.close_connection = True
        kind, size = self._kind(), int(self.headers.get("Content-Length", 0))
        point, way = (self.server.faults.get(kind) or [None]).pop(0) or (None, None)
        self.server.authorization = self.headers["Authorization"]
        if way == "pause":
            self.server.closed.wait(self.server.pause_seconds)
        elif way == "refuse":
            self.rfile.read(size)
            return self.send_error(503)
        elif point == "request":
            self.rfile.read(size // 8)
            return self._fail(way)
        head, body = self._ask_store(self.rfile.read(size))
        if point == "answer":
            return self._fail(way)
        if point == "half of the answer":
            self.wfile.write(head + body[: len(body) // 2] if body else b"")
            return self._fail(way)
        return self.wfile.write(head + body)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = relay  # noqa: N815 - The base class's names.

    def handle(self):
        with contextlib.suppress(ConnectionError):
            super().handle()

    def log_message(self, *_):
        pass

    def _kind(self):
        query = parse_qs(urlsplit(self.path).query, keep_blank_values=True)
        if "uploadId" in query:
            return {"PUT": "part", "POST": "complete", "DELETE": "abort"}[self.command]
        if "uploads" in query:
            return {"POST": "create", "GET": "list uploads"}[self.command]
        return "list" if "list-type" in query else self.command.lower()

    def _ask_store(self, content):
        headers = {name: value for name, value in self.headers.items() if name != "Expect"}
        with contextlib.closing(http.client.HTTPConnection(self.server.store)) as store:
            store.request(self.command, self.path, content, headers)
            answer = store.getresponse()
            body = answer.read()
        own = {"connection": "close", "content-length": len(body)}
        kept = {name.lower(): value for name, value in answer.getheaders()} | own
        kept.pop("transfer-encoding", None)
        lines = "".join(f"{name}: {value}\r\n" for name, value in kept.items())
        return f"HTTP/1.1 {answer.status} {answer.reason}\r\n{lines}\r\n".encode(), body

    def _fail(self, way):
        if way == "stall":
            self.server.closed.wait()
