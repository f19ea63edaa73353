"""Records the spans of tasks with one tracer provider."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from typing import Any

from opentelemetry import context, trace
from opentelemetry.baggage.propagation import W3CBaggagePropagator
from opentelemetry.context import Context
from opentelemetry.trace import (
    NonRecordingSpan,
    Span,
    SpanContext,
    SpanKind,
    StatusCode,
    TracerProvider,
)
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from quorate.protocol.wire import trace_context
from quorate.tracing import conventions
from quorate.tracing.sampling import Sampling

# Nodes store only the headers of the W3C standards, so `OTEL_PROPAGATORS` cannot add others.
_W3C = TraceContextTextMapPropagator()
_BAGGAGE = W3CBaggagePropagator()
_EMPTY = Context()
_NANOSECONDS = 1_000_000_000


class Spans:
    """Records the spans of tasks."""

    def __init__(self, provider: TracerProvider) -> None:
        self.provider = provider
        self._tracer = provider.get_tracer("quorate")
        self._sampling = Sampling(self._tracer)
        self._sends_baggage = "baggage" in (os.environ.get("OTEL_PROPAGATORS") or "baggage")

    def make_global(self) -> None:
        """Let all code of this process use the provider."""
        if trace.get_tracer_provider() is not self.provider:
            trace.set_tracer_provider(self.provider)

    def carried(self) -> dict[str, str]:
        """The current trace context as headers."""
        current = context.get_current()
        headers = _headers(current)
        if self._sends_baggage:
            _BAGGAGE.inject(headers, current)
        return headers

    @contextmanager
    def attached(self, carrier: Mapping[str, str]) -> Iterator[None]:
        """Make the trace context in *carrier* the current one."""
        with _current(_W3C.extract(carrier, _BAGGAGE.extract(carrier, _EMPTY))):
            yield

    def submit(
        self, tasks: Sequence[Mapping[str, Any]], headers: dict[str, str]
    ) -> AbstractContextManager[None] | None:
        """Begin the span of a submission with these request bodies, and add it to *headers*.

        Returns a context manager that ends the span, or None if the span is dropped.

        The span is not made the current span. Otherwise a connection that is opened during the
        submission would inherit the span, and would keep it after it has ended.
        """
        current, drawn = context.get_current(), None
        if current and self._sends_baggage:
            _BAGGAGE.inject(headers, current)
        if current and (parent := _headers(current)):
            if self._sampling.drops_child_of(parent["traceparent"]):
                headers.update(parent)
                return None
        else:
            drawn, is_dropped = self._sampling.new_trace()
            if drawn is not None:
                headers["traceparent"] = drawn
            if is_dropped:
                return None
        name = conventions.name_of("submit", [task["type"] for task in tasks])
        tracer = self._sampling.tracer_for(drawn)
        span = tracer.start_span(name, current, SpanKind.PRODUCER, conventions.submit(tasks))
        headers.update(_headers(trace.set_span_in_context(span)))
        return RequestSpan(span)

    def begin_commit(self, received: str | None, node_id: str) -> tuple[str | None, Commit | None]:
        """Begin the span in which this node commits a submission with the *received* context.

        Returns the context to store, which is new if none was received, and the span unless it is
        dropped.
        """
        if received is None:
            drawn, is_dropped = self._sampling.new_trace()
        else:
            drawn, is_dropped = None, self._sampling.drops_child_of(received)
        stored = received or drawn
        if is_dropped:
            return stored, None
        parent = _EMPTY
        if received is not None:
            parent = _W3C.extract(trace_context.carrier(received), _EMPTY)
        tracer = self._sampling.tracer_for(drawn)
        span = tracer.start_span("commit", parent, attributes=conventions.commit(node_id))
        if stored is None:
            headers = _headers(trace.set_span_in_context(span, _EMPTY))
            stored = trace_context.read(headers)
        return stored, Commit(span)

    def run(self, run: conventions.RunContext) -> RunSpan | None:
        """Record how long a leased task has waited, and begin the span of its run.

        Returns None if the span is dropped. Either way, the task's trace stays the current one for
        as long as the current context variables live.
        """
        headers = {"traceparent": run.traceparent or "", "tracestate": run.tracestate or ""}
        base = _BAGGAGE.extract({"baggage": run.baggage}, _EMPTY) if run.baggage else _EMPTY
        if run.traceparent and self._sampling.drops_child_of(run.traceparent):
            context.attach(trace.set_span_in_context(_DroppedSpan(headers), base))
            return None
        parent = _W3C.extract(headers, base)
        if trace.get_current_span(parent) is not trace.INVALID_SPAN:
            self._wait(run, parent)
        name = conventions.name_of("run", [run.type])
        attributes = conventions.attempt(run, "run")
        span = self._tracer.start_span(name, parent, SpanKind.CONSUMER, attributes)
        context.attach(trace.set_span_in_context(span, parent))
        return RunSpan(span)

    def _wait(self, run: conventions.RunContext, parent: Context) -> None:
        waited = run.waited_seconds
        if waited is None:
            return
        name = conventions.name_of("wait", [run.type])
        attributes = conventions.attempt(run, "wait")
        ended = time.time_ns()
        began = ended - int(waited * _NANOSECONDS)
        span = self._tracer.start_span(name, parent, attributes=attributes, start_time=began)
        span.end(ended)


class RequestSpan:
    """The span of a request. As a context manager, it ends with the `with` block."""

    def __init__(self, span: Span) -> None:
        self._span = span

    def __enter__(self) -> None:
        pass

    def __exit__(self, _kind: object, error: BaseException | None, _frames: object) -> None:
        self.end(error if isinstance(error, Exception) else None)

    def end(self, error: Exception | None) -> None:
        """End the span, as failed if there is an *error*."""
        span = self._span
        if error is not None:
            span.set_attribute(conventions.ERROR_TYPE, getattr(error, "code", type(error).__name__))
            span.set_status(StatusCode.ERROR, str(error))
        span.end()


class Commit(RequestSpan):
    """The span of a submission that a node commits."""

    @contextmanager
    def current(self) -> Iterator[None]:
        """Make the span the current one, and end it when the `with` block exits."""
        with _current(trace.set_span_in_context(self._span, _EMPTY)), self:
            yield

    def describe(self, response: Mapping[str, Any], index: str | None) -> None:
        """Set the span's attributes from the submission's response."""
        self._span.set_attributes(conventions.committed(response, index))


class RunSpan:
    """The span of one attempt."""

    def __init__(self, span: Span) -> None:
        self._span = span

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


class _DroppedSpan(NonRecordingSpan):
    """Stands for the run of a task that is not sampled. Most handlers never ask for its ids."""

    def __init__(self, headers: Mapping[str, str]) -> None:
        self._headers = headers
        self._context = trace.INVALID_SPAN_CONTEXT

    def get_span_context(self) -> SpanContext:
        if self._context is trace.INVALID_SPAN_CONTEXT:
            parent = trace.get_current_span(_W3C.extract(self._headers, _EMPTY)).get_span_context()
            flags = trace.TraceFlags(parent.trace_flags & ~trace.TraceFlags.SAMPLED)
            self._context = SpanContext(
                parent.trace_id,
                parent.span_id,
                is_remote=False,
                trace_flags=flags,
                trace_state=parent.trace_state,
            )
        return self._context


@contextmanager
def _current(new: Context) -> Iterator[None]:
    token = context.attach(new)
    try:
        yield
    finally:
        context.detach(token)


def _headers(source: Context) -> dict[str, str]:
    headers: dict[str, str] = {}
    _W3C.inject(headers, source)
    return headers
