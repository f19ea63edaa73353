"""Makes the `Context` of a run from its lease, and passes on what the handler reports there."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import threading
from collections.abc import Mapping
from dataclasses import replace
from types import MappingProxyType
from typing import Any, Protocol

from quorate.conversion.reports import UNDECLARED
from quorate.protocol.wire import timestamps
from quorate.worker.cancellation import Cancellation
from quorate.worker.context import Context, ignore
from quorate.worker.kept_values import kept, kept_checkpoint
from quorate.worker.outcomes import Outcome
from quorate.worker.progress import NO_PROGRESS, Progress
from quorate.worker.resources import Resource
from quorate.worker.runs.run_meta import RunMeta
from quorate.worker.session.output import RunOutput

_NO_SIGNALS: Mapping[str, Any] = MappingProxyType({})
# One lock is enough for all runs, because each run holds it only briefly.
_PROGRESS_LOCK = threading.Lock()


class RunListener(Protocol):
    """Receives the progress and the outcome of runs, on the worker's event loop."""

    def on_progress(self, token: int, value: Any) -> None:
        """A handler reported progress or a checkpoint. *value* combines the latest of both."""

    def on_outcome(self, token: int, outcome: Outcome) -> None:
        """The task of this lease has finished running."""


def context_of(
    lease: Mapping[str, Any],
    reporter: Reporter,
    resources: Mapping[Resource[Any], Any],
    output: RunOutput | None,
) -> Context:
    """Create a run's context. It bypasses the constructor, which takes five times as long."""
    context = Context.__new__(Context)
    context.task_id = lease["id"]
    context.type = lease["type"]
    context.queue = lease["queue"]
    context.attempt = lease["attempt"]
    context.lease_token = lease["lease_token"]
    context.meta = RunMeta(lease["meta"])
    context.traceparent = lease["traceparent"]
    context.last_checkpoint = reporter.progress.checkpoint
    context.cancelled = Cancellation()
    context.resources = resources
    context.on_progress = reporter.on_progress
    context.on_checkpoint = reporter.on_checkpoint
    context.on_emit = ignore if output is None else output.emit
    context.on_submit = ignore
    context.items = ()
    context._is_origin = True
    context.signals = _NO_SIGNALS
    context._workflow = context._around_step = context._returns = context._replay_warning = None
    context._effect = None
    context._has_saved_steps = lease.get("steps") is not None
    context._reports = UNDECLARED
    context.max_attempts = lease["max_attempts"]
    context.deliveries = lease["deliveries"]
    context.tenant = lease.get("tenant")
    context._origin_tenant = lease.get("origin_tenant")
    context._first_attempt = lease.get("first_attempt")
    context._pauses = "pauses" in lease
    context._created_at = lease.get("created_at")
    context._timeout_seconds = lease.get("timeout")
    context.key = lease.get("key")
    context.parent = lease.get("parent")
    context.tracestate = lease.get("tracestate")
    context.baggage = lease.get("baggage")
    context.waited_seconds = lease.get("waited")
    scheduled_for = lease.get("scheduled_for")
    context.scheduled_for = scheduled_for and timestamps.as_datetime(scheduled_for)
    return context


class Reporter:
    """Passes the progress and the checkpoints of a run to its listener, from any thread.

    It is separate from `HandlerRun` to avoid a reference cycle between the run and its context. A
    cycle would keep the task's data in memory until the next garbage collection.
    """

    __slots__ = ("_listener", "_loop", "_token", "has_reported", "progress")

    def __init__(
        self, loop: asyncio.AbstractEventLoop, listener: RunListener, lease: Mapping[str, Any]
    ) -> None:
        self._loop = loop
        self._listener = listener
        self._token = lease["lease_token"]
        self.has_reported = False
        stored = lease["progress"]
        self.progress = NO_PROGRESS if stored is None else Progress.read(stored)

    def on_progress(self, value: Any) -> None:
        self._report(value=kept(value))

    def on_checkpoint(self, value: Any) -> None:
        self._report(checkpoint=kept_checkpoint(value))

    def _report(self, **changes: Any) -> None:
        with _PROGRESS_LOCK:  # A handler may use several threads.
            self.has_reported = True
            self.progress = replace(self.progress, **changes)
            value = self.progress.serialize()
            with contextlib.suppress(RuntimeError):  # The event loop is closed.
                # What the worker does next, and logs, is no part of this run.
                self._loop.call_soon_threadsafe(
                    self._listener.on_progress, self._token, value, context=contextvars.Context()
                )
