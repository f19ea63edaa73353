"""Middleware that records a run in the trace of its task."""

from __future__ import annotations

import asyncio
import contextvars
import os
from collections.abc import Mapping
from contextlib import AbstractContextManager
from typing import TYPE_CHECKING, Any

from quorate.tracing import active as tracing
from quorate.worker.context import Context
from quorate.worker.outcomes import STOPPED, failure

if TYPE_CHECKING:
    from quorate.tracing.spans import RunSpan


def traced(context: Context) -> AbstractContextManager[object] | None:
    """Record the spans `wait` and `run`, if tracing is on.

    The worker does this also for a handler in a process, so that a killed process loses no span.
    """
    spans = tracing.active()
    # The span stays current after its end, for the worker's log line about a failure. Each run has
    # context variables of its own.
    span = None if spans is None else spans.run(context)
    return None if span is None else _Recording(span)


def span_of_item(lease: Mapping[str, Any]) -> RunSpan | None:
    """Record `wait`, and begin `run`, in the trace of an item that shares another one's run."""
    spans = tracing.active() if lease["traceparent"] else None
    if spans is None:
        return None
    names = ("type", "queue", "attempt", "deliveries", "tenant", "traceparent", "tracestate")
    fields = {name: lease[name] for name in names}
    fields["baggage"] = lease.get("baggage")
    context = Context(task_id=lease["id"], waited_seconds=lease["waited"], **fields)
    return contextvars.Context().run(spans.run, context)


def continued(
    trace: Mapping[str, str] | None, _context: Context
) -> AbstractContextManager[object] | None:
    """In a handler's process, make the worker's span `run` the current one. *trace* names it."""
    if trace is None:
        return None
    tracing.start(tracing.WORKER, str(os.getpid()))
    return tracing.attached(trace)


class _Recording(AbstractContextManager[object]):
    def __init__(self, span: RunSpan) -> None:
        self._span = span

    def __exit__(self, _kind: object, error: BaseException | None, _frames: object) -> None:
        if error is None:
            self._span.end(None, None)
            return
        is_stopped = isinstance(error, asyncio.CancelledError | GeneratorExit)
        failed = STOPPED if is_stopped else failure(error)
        self._span.end(None if failed.is_snooze else failed.error, failed.exception)
