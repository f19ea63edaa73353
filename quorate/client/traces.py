"""Middleware that sends a trace context with each submission."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager

from quorate.client.middleware import Outgoing
from quorate.tracing.active import active


def with_traceparent(traceparent: Callable[[], str | None], outgoing: Outgoing) -> None:
    """Send the trace context that the program's function *traceparent* returns, if any."""
    if (trace := traceparent()) is not None:
        outgoing.headers["traceparent"] = trace


def traced(outgoing: Outgoing) -> AbstractContextManager[None] | None:
    """Record the span `submit`, if tracing is on and the submission has no trace context yet."""
    spans = None if "traceparent" in outgoing.headers else active()
    return None if spans is None else spans.submit(outgoing.tasks, outgoing.headers)
