"""A receiver of webhooks on this host, which records its requests."""

import os
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer


class Answer(BaseHTTPRequestHandler):
    """Gives the server's next answer: a status, or raw bytes. It repeats the path where it can."""

    def do_POST(self):
        body = self.rfile.read(int(self.headers["content-length"]))
        self.server.requests.append((body, dict(self.headers)))
        answer = self.server.answers.pop(0) if self.server.answers else 204
        if answer == "never":
            self.rfile.read()
        elif isinstance(answer, bytes):
            self.wfile.write(answer)
        else:
            self.send_response_only(answer, self.path)
            self.send_header("location", self.path)
            self.end_headers()


@contextmanager
def receiving(monkeypatch):
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    with HTTPServer(("127.0.0.1", 0), Answer) as server:
        server.requests, server.answers = [], []
        server.url = f"http://ann:hidden@127.0.0.1:{server.server_port}/hidden?key=hidden"
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield server
        finally:
            server.shutdown()
