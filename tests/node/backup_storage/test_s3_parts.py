"""The parts of an upload, of which there are too many for a real store to take in a test."""

import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from benchmarks.s3_server import variables_for
from quorate.base.errors import StorageError
from quorate.node.backup_storage import s3
from tests.ports import HOST

pytestmark = pytest.mark.long


class Store(BaseHTTPRequestHandler):
    """Accepts every request, and notes the sizes of the parts."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def answer(self):
        content = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.command == "PUT":
            self.server.sizes.append(len(content))
        self.send_response(200)
        self.send_header("ETag", "e")
        self.send_header("Connection", "close")
        self.end_headers()
        self.wfile.write(b"<Result><UploadId>u</UploadId></Result>")

    do_PUT = do_POST = do_DELETE = answer  # noqa: N815 - The base class's names.

    def log_message(self, *_):
        pass


@pytest.fixture
def sizes(monkeypatch, _no_store):
    monkeypatch.setattr(s3, "PART_BYTES", 10)
    with HTTPServer((HOST, 0), Store) as server:
        server.sizes = []
        for name, value in variables_for(f"http://{HOST}:{server.server_port}").items():
            monkeypatch.setenv(name, value)
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server.sizes
        server.shutdown()


def test_all_parts_but_the_last_have_one_size_as_cloudflare_r2_demands(sizes):
    writing = s3.S3Object(s3.S3Path("backups", "b")).begin()

    for _ in range(3):
        writing.add(bytes(7_001))
    writing.commit()
    writing.discard()

    assert sizes == [10] * 2_100 + [3]


def test_a_backup_that_needs_too_many_parts_names_the_limit(sizes, monkeypatch):
    monkeypatch.setattr(s3, "PARTS_MAX", 3)
    writing = s3.S3Object(s3.S3Path("backups", "b")).begin()

    with pytest.raises(StorageError, match="may have at most 30 bytes"):
        writing.add(bytes(31))
    writing.discard()

    assert len(sizes) < 3
