"""A tracer provider from the standard `OTEL_*` variables. The SDK itself reads most of them."""

from __future__ import annotations

import os
from collections.abc import Callable
from importlib.metadata import entry_points

from opentelemetry.sdk.resources import SERVICE_INSTANCE_ID, SERVICE_NAME, Resource
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SpanExporter

from quorate.base.errors import how_to_install
from quorate.tracing.export import Export
from quorate.tracing.spans import Spans

# Shorter than the default of 5 s, so that a killed process loses fewer spans. Each batch costs
# about 2 ms of processor time, however small it is.
DELAY_MS = 1_000
BATCH_MAX = 512
WAITING_MAX = 8_192

_PROTOCOLS = {"http/protobuf": "otlp_proto_http", "grpc": "otlp_proto_grpc"}
_ADVICE = {
    "otlp_proto_http": how_to_install("tracing"),
    "otlp_proto_grpc": "install opentelemetry-exporter-otlp-proto-grpc, or use http/protobuf",
}


def create(service: str | None, instance: str | None) -> Spans:
    """Create a recorder whose provider sends its spans until the process ends.

    *service* and *instance* identify the process. `OTEL_*` environment variables override them.

    Raises:
        ValueError: a variable has an invalid value, or names an exporter that is not installed.
    """
    provider = TracerProvider(resource=_resource(service, instance))
    for exporter in _exporters():
        export = Export(
            exporter,
            delay_seconds=_number("OTEL_BSP_SCHEDULE_DELAY", DELAY_MS, least=0) / 1_000,
            batch_max=_number("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", BATCH_MAX),
            waiting_max=_number("OTEL_BSP_MAX_QUEUE_SIZE", WAITING_MAX),
        )
        provider.add_span_processor(export)
    return Spans(provider)


def _resource(service: str | None, instance: str | None) -> Resource:
    defaults = {SERVICE_NAME: service, SERVICE_INSTANCE_ID: instance}
    resource = Resource.create()
    is_named = not str(resource.attributes[SERVICE_NAME]).startswith("unknown_service")
    named = {SERVICE_NAME} if is_named else set()
    if SERVICE_INSTANCE_ID in os.environ.get("OTEL_RESOURCE_ATTRIBUTES", ""):
        named.add(SERVICE_INSTANCE_ID)
    missing = {name: text for name, text in defaults.items() if text and name not in named}
    return resource.merge(Resource(missing))


def _exporters() -> list[Callable[[], SpanExporter]]:
    names = [name.strip() for name in _choice("OTEL_TRACES_EXPORTER").split(",") if name.strip()]
    return [_exporter(name) for name in dict.fromkeys(names or ["otlp"]) if name != "none"]


def _exporter(name: str) -> Callable[[], SpanExporter]:
    if name == "otlp":
        name = _otlp_exporter()
    for entry_point in entry_points(group="opentelemetry_traces_exporter"):
        if entry_point.name.lower() == name:
            exporter: Callable[[], SpanExporter] = entry_point.load()
            return exporter
    advice = _ADVICE.get(name, "install its package, or correct OTEL_TRACES_EXPORTER")
    raise ValueError(f"the exporter {name!r} is not installed; {advice}")


def _otlp_exporter() -> str:
    for variable in ("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "OTEL_EXPORTER_OTLP_PROTOCOL"):
        protocol = _choice(variable)
        if protocol in _PROTOCOLS:
            return _PROTOCOLS[protocol]
        if protocol:
            raise ValueError(f"{variable} must be {' or '.join(_PROTOCOLS)}, not {protocol!r}")
    return _PROTOCOLS["http/protobuf"]


def _choice(variable: str) -> str:
    """The value of a variable that selects from a list. OpenTelemetry ignores its letter case."""
    return os.environ.get(variable, "").strip().lower()


def _number(variable: str, default: int, *, least: int = 1) -> int:
    text = os.environ.get(variable, "").strip()
    if not text:
        return default
    if not text.isdecimal() or int(text) < least:
        raise ValueError(f"{variable} must be a number from {least} up, not {text!r}")
    return int(text)
