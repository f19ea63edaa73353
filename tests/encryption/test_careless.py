"""No secret of a careless application is in anything that nodes store, log or answer."""

import asyncio
import gzip
import threading
import zlib
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import httpx
import msgspec
import pytest

from quorate import BlockingClient, RequestRefused, Submission
from tests.encryption import careless
from tests.encryption.judge import MARKER, VARIABLE, shows
from tests.encryption.test_no_trace import CLEAR, TRACING, read_all
from tests.test_sentry import SETUP

pytestmark = pytest.mark.slow

TOKEN = "Tk5Marker3Jd7Qs9Lm2Vc8Xb4Rf6"  # noqa: S105
KEY_SECRET = "9f2c7be41d8a56f03c1e97b2a4d86e5f70b3c9a1e8d24f6b5a0c7e3d91f8b642"  # noqa: S105
SECRETS = {"argument": MARKER, "token": TOKEN, "key": KEY_SECRET, "header": careless.HEADER}
SCRIPTS = ("cat=cat", "env=env", "fail_env=sh -c 'env | grep QUORATE_ >&2; exit 65'")


@pytest.mark.parametrize("marker", SECRETS.values(), ids=SECRETS)
@pytest.mark.parametrize("compress", [bytes, gzip.compress, zlib.compress])
def test_the_judge_sees_into_packed_and_compressed_files(marker, compress):
    packed = msgspec.msgpack.encode({"rows": [f"some text, {marker}, " * 20]})

    assert shows(b"\0header" + compress(packed) + b"rest", marker)
    assert not shows(compress(packed.replace(marker.encode(), b"***")), marker)


@contextmanager
def refusing_service():
    """Yields a URL that answers 403, or hangs up for `/drop`, and the headers that it gets."""
    received = []

    class Refusing(BaseHTTPRequestHandler):
        def do_GET(self):
            received.append(str(self.headers))
            if not self.path.startswith("/drop"):
                self.send_error(403)

        def log_message(self, *_arguments):
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Refusing) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}", received
        server.shutdown()


@pytest.mark.long
async def test_no_marker_is_anywhere(start_cluster, command_line, tmp_path, monkeypatch):
    tracing = TRACING.replace("bank import mirror", "careless import plain")
    (tmp_path / "observed.py").write_text(SETUP + tracing)
    monkeypatch.chdir(tmp_path)
    with refusing_service() as (url, received):
        variables = {
            "PYTHONPATH": str(Path(__file__).parents[2]),
            "QUORATE_TOKENS": TOKEN,
            "QUORATE_TOKEN": TOKEN,
            VARIABLE: f"one:{KEY_SECRET}",
            "QUORATE_SNAPSHOT_BYTES": "100000",
            "SERVICE_URL": url,
            "AWS_EC2_METADATA_DISABLED": "true",
        }
        for name, value in variables.items():
            monkeypatch.setenv(name, value)
        modules = ("observed", careless.__name__)
        cluster = await start_cluster(nodes=3, workers=1, modules=modules, keep_logs=True)
        command_line.environment |= variables | {"QUORATE_URL": cluster.urls[0]}
        assert command_line.run("apply", careless.__name__).returncode == 0
        scripts = [part for script in SCRIPTS for part in ("--exec", script)]
        with command_line.running("worker", "--keep-logs", *scripts) as worker:
            seen = await asyncio.to_thread(run_everything, cluster.urls, tmp_path)
            worker.terminate()
            seen["the log of the scripts' worker"] = worker.stdout.read()
        await cluster.stop()

    files = read_all(tmp_path)
    sentry = files.pop("events")  # Sentry itself reads the libraries' local variables.
    places = files | seen
    found = {(kind, at) for kind in SECRETS for at in places if shows(places[at], SECRETS[kind])}
    assert found == set()
    assert not any(shows(sentry, marker) for marker in (MARKER, TOKEN, KEY_SECRET))
    assert len(received) >= 16
    assert all(careless.HEADER in headers for headers in received)
    # What is plain on purpose is found in each kind of place.
    plain = [at for at in places if shows(places[at], CLEAR)]
    assert {"backup", "tasks", "metrics 0"} <= set(plain)
    for node in cluster.places:
        assert any(at.startswith(f"{node}/") and at.endswith(".snapshot") for at in plain)
    assert "QUORATE_TOKEN=***" in seen["the log of the scripts' worker"]
    assert "QUORATE_TOKEN=***" in str(seen["task_logs"])
    assert b"fail_call" in sentry
    assert b"fail_call" in files["spans"]


def run_everything(urls, directory):
    """Returns all that the nodes have answered, by its kind."""
    calls = [
        handler.submission(library, path)
        for handler in (careless.fail_call, careless.fail_call_in_step)
        for library in careless.LIBRARIES
        for path in ("/", "/drop")
    ]
    others = [each.submission() for each in (careless.fail_exit, careless.show, careless.fail_show)]
    scripts = [Submission("env"), Submission("fail_env")]
    with BlockingClient(urls) as client:
        client.submit_many([*calls, *others, *scripts, careless.fail_agent.submission(MARKER)])
        for handler in (careless.plain, careless.agent):
            assert client.submit(handler, MARKER).result(timeout=120) == MARKER
        results = client.submit(careless.flow, CLEAR, MARKER).result(timeout=120)
        assert results == [MARKER, [CLEAR, MARKER], MARKER, MARKER]
        with pytest.raises(RequestRefused, match="iban is not encrypted") as refused:
            client.submit("plain", MARKER)
        tasks = [client.handle(each["id"]).ended(timeout=120) for each in list(client.tasks())]
        assert all((t["status"] == "failed") == t["type"].startswith("fail_") for t in tasks)
        seen = {"tasks": tasks, "refusal": str(refused.value)}
        for name in ("task_logs", "task_output", "task_events", "steps"):
            seen[name] = [client.call(name, {"id": each["id"]}) for each in tasks]
        for _ in range(5):  # The log grows, so each node takes a snapshot.
            client.submit("idle", CLEAR * 10_000, queue=CLEAR)
        client.backup(directory / "backup")
    with httpx.Client(headers={"Authorization": f"Bearer {TOKEN}"}, trust_env=False) as http:
        for number, url in enumerate(urls):
            seen[f"metrics {number}"] = http.get(f"{url}/metrics").raise_for_status().text
    return seen
