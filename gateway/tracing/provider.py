"""A tracer provider from the standard `OTEL_*` variables. The SDK itself reads most of them."""

from __future__ import annotations

import os
from collections.abc import Callable
from importlib.metadata import entry_points

from opentelemetry.sdk.resources import SERVICE_INSTANCE_ID, SERVICE_NAME, Resource
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SpanExporter

from quorate.gateway.tracing.export import Export

# Shorter than the default of 5 s, so that a killed process loses fewer spans.
DELAY_MS = 200
BATCH_MAX = 512
WAITING_MAX = 8_192

_PROTOCOLS = {"http/protobuf": "otlp_proto_http", "grpc": "otlp_proto_grpc"}


def create(service: str | None, instance: str | None) -> TracerProvider:
    """Create a provider that sends its spans until the process ends.

    *service* and *instance* identify the process. `OTEL_*` environment variables override them.

    Raises:
        ImportError: an exporter is not installed.
        ValueError: a variable has an invalid value.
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
    return provider


def _resource(service: str | None, instance: str | None) -> Resource:
    standard = {SERVICE_NAME: service, SERVICE_INSTANCE_ID: instance}
    given = Resource.create()
    is_named = not str(given.attributes[SERVICE_NAME]).startswith("unknown_service")
    named = {SERVICE_NAME} if is_named else set()
    if SERVICE_INSTANCE_ID in os.environ.get("OTEL_RESOURCE_ATTRIBUTES", ""):
        named.add(SERVICE_INSTANCE_ID)
    return given.merge(
        Resource({name: text for name, text in standard.items() if text and name not in named})
    )


def _exporters() -> list[Callable[[], SpanExporter]]:
    names = os.environ.get("OTEL_TRACES_EXPORTER", "").strip() or "otlp"
    return [_exporter(name.strip()) for name in names.split(",")]


def _exporter(name: str) -> Callable[[], SpanExporter]:
    if name == "otlp":
        protocol = (
            os.environ.get("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL")
            or os.environ.get("OTEL_EXPORTER_OTLP_PROTOCOL")
            or "http/protobuf"
        )
        name = _PROTOCOLS.get(protocol.strip(), protocol)
    for found in entry_points(group="opentelemetry_traces_exporter", name=name):
        exporter: Callable[[], SpanExporter] = found.load()
        return exporter
    raise ImportError(f"the exporter {name!r} is not installed")


def _number(variable: str, standard: int, *, least: int = 1) -> int:
    text = os.environ.get(variable, "").strip()
    if not text:
        return standard
    if not text.isdecimal() or int(text) < least:
        raise ValueError(f"{variable} must be a number from {least} up, not {text!r}")
    return int(text)
