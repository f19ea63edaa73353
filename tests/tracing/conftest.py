"""The spans of this process, kept in memory."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.sdk.trace.sampling import DEFAULT_ON

from quorate.tracing import active
from quorate.tracing.spans import Spans


@pytest.fixture
def provider() -> Iterator[TracerProvider]:
    """A provider that records every span, unless its parent is not sampled."""
    provider = TracerProvider(sampler=DEFAULT_ON, shutdown_on_exit=False)
    yield provider
    provider.shutdown()


@pytest.fixture
def recorded(provider: TracerProvider, monkeypatch: pytest.MonkeyPatch) -> InMemorySpanExporter:
    """The spans that have ended in this process: client, node and worker record theirs here."""
    exporter = InMemorySpanExporter()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    monkeypatch.setattr(active, "_choice", active.ProviderChoice(Spans(provider)))
    return exporter
