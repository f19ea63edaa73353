"""Handlers that run in separate processes, which import this file."""

from __future__ import annotations

from opentelemetry import baggage

from quorate import Context, task
from quorate.tracing.active import current_ids


@task("where_in_process", process=True)
def where_in_process(_context: Context) -> list[str]:
    """Return the ids of the current span."""
    return list(current_ids() or ())


@task("baggage_in_process", process=True)
def baggage_in_process() -> dict[str, object]:
    return dict(baggage.get_all())
