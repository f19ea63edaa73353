"""If the collector does not respond, tasks are not delayed, and one warning is logged."""

from __future__ import annotations

import logging
import os
import socket
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest
from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.sdk.trace import ReadableSpan, TracerProvider
from opentelemetry.sdk.trace.export import SpanExporter, SpanExportResult

from quorate.testing.cluster import MemoryCluster
from quorate.tracing.export import END_SECONDS, Export

pytestmark = pytest.mark.long

ANSWER_SECONDS = 60  # How long an exporter waits for the collector's answer.

WITH_GEVENT = """
from gevent import monkey
monkey.patch_all()
import sys
from quorate import BlockingClient

BlockingClient(sys.argv[1]).submit("noop")
"""


class FileExporter(SpanExporter):
    """Writes the process id and the name of each span to a file, unless it is broken."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.is_broken = False

    def export(self, spans: Sequence[ReadableSpan]) -> SpanExportResult:
        if self.is_broken:
            return SpanExportResult.FAILURE
        with self.path.open("a") as file:
            file.writelines(f"{os.getpid()} {span.name}\n" for span in spans)
        return SpanExportResult.SUCCESS


def provider_of(exporter: SpanExporter, *, waiting_max: int = 100) -> TracerProvider:
    """A provider that sends two spans at a time, and the rest when it is shut down."""
    provider = TracerProvider(shutdown_on_exit=False)
    provider.add_span_processor(
        Export(lambda: exporter, delay_seconds=600, batch_max=2, waiting_max=waiting_max)
    )
    return provider


def record(provider: TracerProvider, *names: str) -> None:
    """Record a span for each name."""
    for name in names:
        provider.get_tracer("test").start_span(name).end()


@pytest.fixture
def silent_port() -> Iterator[int]:
    """A port that accepts connections, but never answers."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield server.getsockname()[1]


def test_the_last_spans_are_sent_at_the_end(tmp_path: Path) -> None:
    provider = provider_of(FileExporter(tmp_path / "spans"))

    record(provider, "a", "b", "c")
    provider.shutdown()

    assert (tmp_path / "spans").read_text().split()[1::2] == ["a", "b", "c"]


def test_a_collector_that_does_not_answer_does_not_delay_the_end(silent_port: int) -> None:
    exporter = OTLPSpanExporter(f"http://127.0.0.1:{silent_port}/v1/traces", timeout=ANSWER_SECONDS)
    provider = provider_of(exporter)
    record(provider, "a", "b", "c")

    began = time.monotonic()
    provider.shutdown()

    assert time.monotonic() - began < ANSWER_SECONDS


def test_a_dead_collector_is_logged_once(free_port: int, caplog: pytest.LogCaptureFixture) -> None:
    exporter = OTLPSpanExporter(f"http://127.0.0.1:{free_port}/v1/traces", timeout=0.01)
    provider = provider_of(exporter)

    for _ in range(3):
        record(provider, "a")
        assert not provider.force_flush()
    provider.shutdown()

    (warning,) = caplog.records
    assert warning.levelno == logging.WARNING
    assert "traces cannot be sent" in warning.getMessage()


def test_a_dead_collector_does_not_delay_the_end(free_port: int) -> None:
    exporter = OTLPSpanExporter(f"http://127.0.0.1:{free_port}/v1/traces", timeout=ANSWER_SECONDS)
    provider = provider_of(exporter)
    record(provider, "a")

    began = time.monotonic()
    provider.shutdown()

    assert time.monotonic() - began < END_SECONDS


def test_it_is_logged_when_the_collector_is_back(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    exporter = FileExporter(tmp_path / "spans")
    provider = provider_of(exporter)

    for is_broken in (True, False, False):
        exporter.is_broken = is_broken
        record(provider, "a")
        provider.force_flush()
    provider.shutdown()

    assert [record.levelname for record in caplog.records] == ["WARNING", "INFO"]


def test_a_fork_sends_its_own_spans_only(tmp_path: Path) -> None:
    provider = provider_of(FileExporter(tmp_path / "spans"))
    record(provider, "parent")

    child = os.fork()
    if child == 0:
        record(provider, "child")
        provider.shutdown()
        os._exit(0)
    os.waitpid(child, 0)
    provider.shutdown()

    assert (tmp_path / "spans").read_text() == f"{child} child\n{os.getpid()} parent\n"


def test_a_program_with_gevent_sends_its_spans(quorate_cluster: MemoryCluster) -> None:
    done = subprocess.run(
        [sys.executable, "-P", "-c", WITH_GEVENT, quorate_cluster.url],
        env={**os.environ, "OTEL_TRACES_EXPORTER": "console"},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )

    assert '"name": "submit noop"' in done.stdout
    assert done.stderr == ""
