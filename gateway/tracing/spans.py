"""Records the spans of tasks with one tracer provider."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

from opentelemetry import context, trace
from opentelemetry.context import Context
from opentelemetry.trace import Span, SpanKind, StatusCode, TracerProvider
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from quorate.gateway.tracing import conventions

# Nodes store only the headers of the W3C standard, so `OTEL_PROPAGATORS` does not apply.
_W3C = TraceContextTextMapPropagator()
_NANOSECONDS = 1_000_000_000


class Spans:
    """Records the spans of tasks."""

    def __init__(self, provider: TracerProvider) -> None:
        self.provider = provider
        self._tracer = provider.get_tracer("quorate")

    def make_global(self) -> None:
        """Let all code of this process use the provider."""
        if trace.get_tracer_provider() is not self.provider:
            trace.set_tracer_provider(self.provider)

    def carried(self) -> dict[str, str]:
        """The current trace context as headers."""
        return _headers(context.get_current())

    @contextmanager
    def attached(self, carrier: Mapping[str, str]) -> Iterator[None]:
        """Make the trace context in *carrier* the current one."""
        with _current(_W3C.extract(carrier, Context())):
            yield

    @contextmanager
    def submit(self, tasks: Sequence[Mapping[str, Any]], headers: dict[str, str]) -> Iterator[None]:
        """Record the submission of these request bodies, and add its span to *headers*.

        The span is not made the current span. Otherwise a connection that is opened during the
        submission would inherit the span, and would keep it after it has ended.
        """
        name = conventions.name_of("submit", [task["type"] for task in tasks])
        attributes = conventions.submit(tasks)
        span = self._tracer.start_span(name, kind=SpanKind.PRODUCER, attributes=attributes)
        with _ended(span):
            headers.update(_headers(trace.set_span_in_context(span)))
            yield

    @contextmanager
    def commit(self, headers: Mapping[str, str], node_id: str) -> Iterator[Commit]:
        """Record that this node commits a submission with these request headers."""
        parent = _W3C.extract(headers, Context())
        span = self._tracer.start_span("commit", parent, attributes=conventions.commit(node_id))
        own = trace.set_span_in_context(span, parent)
        with _current(own), _ended(span):
            yield Commit(span, {} if trace.INVALID_SPAN is not _span_in(parent) else _headers(own))

    def run(self, run: conventions.RunContext) -> RunSpan:
        """Record how long a leased task has waited, and begin the span of its run."""
        headers = {"traceparent": run.traceparent or "", "tracestate": run.tracestate or ""}
        parent = _W3C.extract(headers, Context())
        if _span_in(parent) is not trace.INVALID_SPAN:
            self._wait(run, parent)
        name = conventions.name_of("run", [run.type])
        attributes = conventions.attempt(run, "run")
        span = self._tracer.start_span(name, parent, SpanKind.CONSUMER, attributes)
        return RunSpan(span, parent)

    def _wait(self, run: conventions.RunContext, parent: Context) -> None:
        waited = run.waited_seconds
        if waited is None:  # Older nodes do not send it.
            return
        name = conventions.name_of("wait", [run.type])
        attributes = conventions.attempt(run, "wait")
        ended = time.time_ns()
        began = ended - int(waited * _NANOSECONDS)
        span = self._tracer.start_span(name, parent, attributes=attributes, start_time=began)
        span.end(ended)


class Commit:
    """The span of a submission that a node commits."""

    def __init__(self, span: Span, headers: Mapping[str, str]) -> None:
        # Headers with a new trace context. Empty if the request already had a trace context.
        self.headers = headers
        self._span = span

    def describe(self, answer: Mapping[str, Any], index: str | None) -> None:
        """Set the span's attributes from the submission's response."""
        self._span.set_attributes(conventions.committed(answer, index))


class RunSpan:
    """The span of one attempt."""

    def __init__(self, span: Span, parent: Context) -> None:
        self._span = span
        self._context = trace.set_span_in_context(span, parent)

    def make_current(self) -> None:
        """Make this span the current one for as long as the current context variables live."""
        context.attach(self._context)

    def end(self, error: str | None, exception: Mapping[str, Any] | None) -> None:
        """End the span. *error* and *exception* describe a failure, as the worker reports them."""
        if error is not None:
            self._span.set_status(StatusCode.ERROR, error)
        if exception is not None:
            described = {
                conventions.EXCEPTION_TYPE: exception["type"],
                conventions.EXCEPTION_MESSAGE: error or "",
                conventions.EXCEPTION_STACKTRACE: exception["traceback"],
            }
            self._span.set_attribute(conventions.ERROR_TYPE, exception["type"])
            self._span.add_event(conventions.EXCEPTION, described)
        self._span.end()


@contextmanager
def _current(own: Context) -> Iterator[None]:
    token = context.attach(own)
    try:
        yield
    finally:
        context.detach(token)


@contextmanager
def _ended(span: Span) -> Iterator[None]:
    """End *span* when the `with` block exits. If the block raises, record the error."""
    try:
        yield
    except Exception as error:
        span.set_attribute(conventions.ERROR_TYPE, getattr(error, "code", type(error).__name__))
        span.set_status(StatusCode.ERROR, str(error))
        raise
    finally:
        span.end()


def _headers(own: Context) -> dict[str, str]:
    headers: dict[str, str] = {}
    _W3C.inject(headers, own)
    return headers


def _span_in(parent: Context) -> Span:
    return trace.get_current_span(parent)
