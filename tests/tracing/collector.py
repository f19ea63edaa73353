"""A real collector of traces: rotel, which receives OTLP and prints each span."""

from __future__ import annotations

import importlib.util
import re
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.ports import next_port

HOST = "127.0.0.1"
_STOP_SECONDS = 30
_PART = re.compile(r"^(?:Span #|ResourceSpans #)", re.MULTILINE)
_FIELD = re.compile(r"^ *(Trace ID|Parent ID|ID|Name|Status code) *: (.*)$", re.MULTILINE)
_ATTRIBUTE = re.compile(r"^ +-> ([\w.]+): \w+\((.*)\)$", re.MULTILINE)


class Received(NamedTuple):
    """A span that the collector has received."""

    trace_id: str
    parent_id: str  # Empty for the first span of a trace.
    span_id: str
    name: str
    status: str
    attributes: dict[str, str]


class Collector:
    """A running collector. `received` is complete once its context has ended."""

    def __init__(self, output: Path) -> None:
        self._output = output
        self.url = f"http://{HOST}:{next_port()}"

    def command(self) -> list[str]:
        """The command that runs it in the foreground."""
        found = importlib.util.find_spec("rotel")
        if found is None or found.origin is None:
            pytest.skip("rotel has no wheel for this platform")
        return [
            str(Path(found.origin).with_name("rotel-agent")),
            "start",
            f"--otlp-http-endpoint={self.url.removeprefix('http://')}",
            f"--otlp-grpc-endpoint={HOST}:{next_port()}",
            "--exporter=blackhole",  # It does not forward the spans.
            "--debug-log=traces",
            "--debug-log-verbosity=detailed",
        ]

    @property
    def received(self) -> list[Received]:
        """All spans so far."""
        parts = re.split(
            r"^(?:Span #|ResourceSpans #)", self._output.read_text(), flags=re.MULTILINE
        )
        return [_received(part) for part in parts if "Trace ID" in part]


def _received(part: str) -> Received:
    fields = dict(_FIELD.findall(part))
    return Received(
        trace_id=fields["Trace ID"],
        parent_id=fields["Parent ID"],
        span_id=fields["ID"],
        name=fields["Name"],
        status=fields["Status code"],
        attributes=dict(_ATTRIBUTE.findall(part)),
    )


@contextmanager
def collecting(directory: Path) -> Iterator[Collector]:
    """Run a collector, whose output is saved in *directory*."""
    path = directory / "collector.log"
    collector = Collector(path)
    with path.open("wb") as output, subprocess.Popen(collector.command(), stdout=output) as process:
        try:
            yield collector
        finally:
            process.terminate()
            process.wait(_STOP_SECONDS)
