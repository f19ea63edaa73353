"""Decides whether this process records traces, and with which tracer provider.

A tracer provider set by the application takes precedence. Otherwise, the standard `OTEL_*`
environment variables configure tracing. If they are not set either, OpenTelemetry is not imported,
and a call to this module takes less than a microsecond.
"""

from __future__ import annotations

import importlib
import logging
import os
import sys
import threading
from collections.abc import Mapping
from contextlib import AbstractContextManager, nullcontext
from typing import TYPE_CHECKING, Any

from quorate.base.errors import how_to_install

if TYPE_CHECKING:
    from quorate.tracing.spans import Spans

log = logging.getLogger(__name__)

NODE = "quorate-node"  # The default names of Quorate's services.
WORKER = "quorate-worker"

_API = "opentelemetry.trace"
_EXPORTER = "OTEL_TRACES_EXPORTER"
_NAMES_PROVIDER = "OTEL_PYTHON_TRACER_PROVIDER" in os.environ
_CONFIGURING = (_EXPORTER, "OTEL_EXPORTER_OTLP_ENDPOINT", "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT")


def is_configured(variables: Mapping[str, str] = os.environ) -> bool:
    """Whether the environment *variables* enable tracing."""
    if variables.get("OTEL_SDK_DISABLED", "").strip().lower() == "true":
        return False
    if variables.get(_EXPORTER, "").strip().lower() == "none":
        return False
    return any(variables.get(name, "").strip() for name in _CONFIGURING)


class ProviderChoice:
    """Chooses this process's tracer provider: either the application's or Quorate's own."""

    def __init__(self, default: Spans | None = None) -> None:
        """Use *default* unless the application has set a tracer provider.

        If *default* is None, the `OTEL_*` environment variables determine whether to create one.
        """
        self._lock = threading.Lock()
        self._of_application: Spans | None = None
        self._default = default
        self._is_decided = default is not None  # Whether the `OTEL_*` variables have been read.
        self.is_off = False  # Whether tracing is off according to the `OTEL_*` variables.

    def spans(self) -> Spans | None:
        """Return the span recorder, or None if tracing is off."""
        provider = _provider_of_program()
        if provider is not None:
            if self._of_application is None or self._of_application.provider is not provider:
                self._of_application = _load("spans").Spans(provider)
            return self._of_application
        if not self._is_decided:
            self.decide(None, None)
        return self._default

    def decide(self, service: str | None, instance: str | None) -> None:
        """Create a provider if `OTEL_*` variables enable tracing. Later calls do nothing."""
        with self._lock:
            if self._is_decided:
                return
            if is_configured():
                self._default = _create_spans(service, instance)
            self.is_off = self._default is None
            self._is_decided = True

    def finish(self) -> None:
        """Shut down Quorate's own tracer provider, if there is one."""
        if self._default is not None:
            # `_create_spans` always uses the SDK's provider class, which has a `shutdown` method.
            provider: Any = self._default.provider
            provider.shutdown()


_choice = ProviderChoice()


def active() -> Spans | None:
    """Return this process's span recorder, or None if tracing is off."""
    # Fast path for when tracing is off.
    if _choice.is_off and _API not in sys.modules:
        return None
    return _choice.spans()


def start(service: str, instance: str) -> None:
    """Start tracing in a Quorate process, such as a worker, if tracing is configured.

    The whole process uses the same provider, so that handlers can add spans. If the user's code has
    set another provider, that one is used. *service* is the service name to use if
    `OTEL_SERVICE_NAME` is not set.
    """
    if _provider_of_program() is not None:
        return
    _choice.decide(service, instance)
    spans = _choice.spans()
    if spans is not None:
        spans.make_global()


def finish() -> None:
    """Send the last spans. This is for processes that end without exit hooks."""
    _choice.finish()


def attached(carrier: Mapping[str, object]) -> AbstractContextManager[object]:
    """Make the trace context in *carrier* the current one, if traces are recorded.

    *carrier* contains HTTP headers, or the options of a WebSocket call. Its values have not been
    validated yet.
    """
    spans = active() if "traceparent" in carrier else None
    if spans is None:
        return nullcontext()
    headers = {name: carrier.get(name) for name in ("traceparent", "tracestate", "baggage")}
    return spans.attached({name: text for name, text in headers.items() if isinstance(text, str)})


def carried() -> dict[str, str]:
    """Return the current trace context as headers; empty if no traces are recorded."""
    spans = active()
    return {} if spans is None else spans.carried()


def current_ids() -> tuple[str, str] | None:
    """Return the ids of the current trace and span, as hexadecimal numbers, for log lines."""
    api: Any = sys.modules.get(_API)
    if api is None:
        return None
    context = api.get_current_span().get_span_context()
    if not context.is_valid:
        return None
    return api.format_trace_id(context.trace_id), api.format_span_id(context.span_id)


def _provider_of_program() -> Any:
    """The tracer provider that the program has set, or None."""
    api: Any = sys.modules.get(_API)
    if api is None:
        return None
    # Without a provider, `get_tracer_provider` reads the environment at each call, which is slow.
    # So peek at the API's private variable. If a version lacks it, the slow way is taken.
    if getattr(api, "_TRACER_PROVIDER", api) is None and not _NAMES_PROVIDER:
        return None
    provider = api.get_tracer_provider()
    return None if type(provider) is api.ProxyTracerProvider else provider


def _create_spans(service: str | None, instance: str | None) -> Spans | None:
    try:
        spans: Spans = _load("provider").create(service, instance)
    except ImportError as error:
        log.warning("no traces are recorded: %s; %s", error, how_to_install("tracing"))
        return None
    except Exception as error:  # noqa: BLE001 - Invalid tracing settings must not stop a task.
        log.warning("no traces are recorded: %s", error)
        return None
    return spans


def _load(name: str) -> Any:
    return importlib.import_module(f"quorate.tracing.{name}")
