"""Sends ended spans to an exporter, on a separate thread. Tasks never wait for this.

This module replaces the SDK's `BatchSpanProcessor`, which can delay the exit of a process by 30
seconds and logs every failure. If the collector does not answer, this module drops the spans and
logs one warning. A forked process starts its own thread and exporter, and leaves the parent's spans
to the parent. That also holds under gevent, and for the forks of uWSGI, which skip Python's hooks.
"""

from __future__ import annotations

import logging
import threading
import weakref
from _queue import Empty, SimpleQueue  # gevent replaces `queue.SimpleQueue`.
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

from opentelemetry import context
from opentelemetry.sdk.trace import ReadableSpan, SpanProcessor
from opentelemetry.sdk.trace.export import SpanExporter, SpanExportResult

from quorate.runtime import forks
from quorate.runtime.threads import start_thread

END_SECONDS = 2.0  # The longest time to spend sending the remaining spans at process exit.

log = logging.getLogger(__name__)


class Export(SpanProcessor):
    """Sends the spans of a tracer provider to one exporter."""

    def __init__(
        self,
        create_exporter: Callable[[], SpanExporter],
        *,
        delay_seconds: float,
        batch_max: int,
        waiting_max: int,
    ) -> None:
        """Send spans in batches of up to *batch_max*, within *delay_seconds* after they end.

        New spans are dropped while *waiting_max* spans are already waiting to be sent.
        """
        self._create_exporter = create_exporter
        self._delay_seconds = delay_seconds
        self._batch_max = batch_max
        self._waiting_max = waiting_max
        self._is_closing = False
        self.begin()
        _exports.add(self)

    def begin(self) -> None:
        """Reset this object to a state without a thread. This is also needed after a fork."""
        self._lock = threading.Lock()  # Held while the thread is started.
        self._sending = threading.Lock()  # Held while a batch is sent.
        self._has_thread = False
        self._exporter: SpanExporter | None = None
        self._waiting: deque[ReadableSpan] = deque()
        self._has_spans = _Signal()
        self._is_due = _Signal()  # Set when the batch must be sent without waiting for more spans.
        self._may_end = _Signal()  # Set when all spans have been sent, or the collector fails.
        self._is_failing = False

    def on_end(self, span: ReadableSpan) -> None:
        """Queue a finished span for export."""
        forks.notice()
        if self._is_closing or span.context is None or not span.context.trace_flags.sampled:
            return
        if len(self._waiting) >= self._waiting_max:
            self._failed(f"more than {self._waiting_max:,} spans are waiting")
            return
        self._waiting.append(span)
        if not self._has_thread and forks.allows_threads():
            self._start()
        self._has_spans.set()
        if len(self._waiting) >= self._batch_max:
            self._is_due.set()

    def shutdown(self) -> None:
        """Send the remaining spans. Give up after `END_SECONDS`, or if the collector fails."""
        forks.notice()
        self._is_closing = True
        self._is_due.set()
        self._has_spans.set()
        if self._waiting:
            with suppress(RuntimeError):  # Since Python 3.12, no thread starts at exit.
                self._start()
        if self._has_thread and not self._may_end.wait(END_SECONDS):
            self._failed(f"no answer within {END_SECONDS:g} s")
        if self._exporter is not None:
            self._exporter.shutdown()

    def force_flush(self, timeout_millis: int = 30_000) -> bool:
        """Send all spans that have ended. Returns whether the exporter accepted them."""
        forks.notice()
        del timeout_millis  # Exporters have their own time limit.
        self._send_all()
        return not self._is_failing

    def _start(self) -> None:
        with self._lock:
            if not self._has_thread:
                self._has_thread = True
                start_thread(self._run, "traces")

    def _run(self) -> None:
        while not self._is_closing:
            self._has_spans.wait()
            self._is_due.wait(self._delay_seconds)
            self._has_spans.clear()
            self._is_due.clear()
            self._send_all()
        self._send_all()
        self._may_end.set()

    def _send_all(self) -> None:
        with self._sending:
            while self._waiting:
                count = min(len(self._waiting), self._batch_max)
                batch = [self._waiting.popleft() for _ in range(count)]
                reason = self._send(batch)
                if reason is None:
                    self._succeeded()
                    continue
                self._failed(reason)
                if self._is_closing:
                    return

    def _send(self, batch: list[ReadableSpan]) -> str | None:
        """Send *batch*. Returns None on success, or else the reason for the failure."""
        with _unobserved():
            try:
                if self._exporter is None:
                    self._exporter = self._create_exporter()
                with _silenced(type(self._exporter), self._failed):
                    result = self._exporter.export(batch)
            except Exception as error:  # noqa: BLE001 - An exporter may raise any error.
                return str(error) or type(error).__name__
        return None if result is SpanExportResult.SUCCESS else "the exporter failed"

    def _failed(self, reason: str) -> None:
        if not self._is_failing:
            self._is_failing = True
            log.warning("traces cannot be sent, and may be lost: %s", reason)
            self._may_end.set()

    def _succeeded(self) -> None:
        if self._is_failing:
            self._is_failing = False
            self._may_end.clear()
            log.info("traces can be sent again")


class _Signal:
    """`threading.Event` for one waiting thread.

    Unlike `threading.Event`, it still works between operating-system threads after gevent's monkey
    patching.
    """

    def __init__(self) -> None:
        self._is_set = False
        self._queue: SimpleQueue[None] = SimpleQueue()

    def set(self) -> None:
        if not self._is_set:
            self._is_set = True
            self._queue.put(None)

    def clear(self) -> None:
        self._is_set = False
        while not self._queue.empty():
            self._queue.get()

    def wait(self, seconds: float | None = None) -> bool:
        """Wait until the signal is set, or for *seconds*. Returns whether it is set."""
        if not self._is_set:
            with suppress(Empty):
                self._queue.get(timeout=seconds)
        return self._is_set


class _Silence(logging.Filter):
    """Passes the log messages of this thread to a function, not to the log."""

    def __init__(self, on_warning: Callable[[str], None]) -> None:
        super().__init__()
        self._on_warning = on_warning
        self._thread = threading.get_ident()

    def filter(self, record: logging.LogRecord) -> bool:
        if record.thread != self._thread:
            return True
        if record.levelno >= logging.WARNING:
            self._on_warning(record.getMessage())
        return False


@contextmanager
def _silenced(exporter: type[SpanExporter], on_warning: Callable[[str], None]) -> Iterator[None]:
    """Redirect the exporter's warnings on this thread from the log to *on_warning*."""
    loggers = [logging.getLogger(cls.__module__) for cls in exporter.__mro__]
    silence = _Silence(on_warning)
    for logger in loggers:
        logger.addFilter(silence)
    try:
        yield
    finally:
        for logger in loggers:
            logger.removeFilter(silence)


@contextmanager
def _unobserved() -> Iterator[None]:
    """Prevent instrumented HTTP libraries from recording spans about sending spans."""
    key = getattr(context, "_SUPPRESS_INSTRUMENTATION_KEY", "suppress_instrumentation")
    token = context.attach(context.set_value(key, True))
    try:
        yield
    finally:
        context.detach(token)


_exports: weakref.WeakSet[Export] = weakref.WeakSet()


@forks.in_child
def _begin_in_fork() -> None:
    for export in _exports:
        export.begin()
