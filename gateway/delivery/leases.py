"""Serializes leased tasks for their worker, and estimates their size."""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache
from typing import cast

from quorate.client.copies import SCHEDULED_FOR_META
from quorate.cluster.state_machine.model import Lease
from quorate.gateway.responses.steps import page_bytes_max, serialize_page
from quorate.gateway.schema.response_sizes import (
    AROUND_BYTES_MAX,
    HEADER_BYTES_MAX,
    fitting_count,
    text_bytes_max,
)
from quorate.gateway.schema.responses import stored
from quorate.protocol import types
from quorate.protocol.validation.field_types import number
from quorate.protocol.wire import timestamps, trace_context
from quorate.protocol.wire.encoding import Stored, pack


def leases_fitting(leases: Sequence[Lease], bytes_max: int) -> int:
    """Count how many *leases*, taken in order, fit into *bytes_max*. The first always counts."""
    return fitting_count(map(_lease_bytes_max, leases), bytes_max)


# Copying this template is much faster than building so large a dict for each task. The deleted keys
# are sent only if they have a value.
_EMPTY = cast("types.LeasedTask", dict.fromkeys(types.LeasedTask.__annotations__))
del _EMPTY["data_bytes"], _EMPTY["batch"], _EMPTY["other_code_was_cut_off"], _EMPTY["origin_tenant"]
del _EMPTY["holds_units"], _EMPTY["first_attempt"], _EMPTY["baggage"], _EMPTY["created_at"]


def serialize_lease(given: Lease) -> types.LeasedTask:
    """The leased task as its worker gets it, by a long poll or by a push."""
    shown = _EMPTY.copy()
    shown["id"] = given.task_id
    shown["lease_token"] = given.token
    shown["attempt"] = given.attempt
    shown["type"] = given.type
    shown["data"] = Stored(given.payload, given.content_type)
    shown["queue"] = given.queue
    shown["priority"] = given.priority
    shown["timeout"] = number(given.timeout_ms)
    shown["meta"] = dict(given.meta) if given.meta else {}
    shown["cancel_requested"] = given.cancel_requested
    shown["argument"] = given.argument
    shown["failed_starts"] = given.failed_starts
    shown["deliveries"] = given.deliveries
    shown["max_attempts"] = given.max_attempts
    shown["tenant"] = given.tenant
    shown["key"] = given.key
    shown["parent"] = given.parent
    shown["replay"] = given.replay
    if given.first_attempt is not None:
        shown["first_attempt"] = _shown_first_attempt(*given.first_attempt)
    if given.created_at_ms is not None:
        shown["created_at"] = timestamps.format_ms(given.created_at_ms)
    if given.payload_bytes:
        shown["data"] = None
        shown["data_bytes"] = given.payload_bytes
    if given.batch is not None:
        batch_id, has_more = given.batch
        shown["batch"] = {"id": batch_id, "more": has_more}
    if given.other_code_was_cut_off:
        shown["other_code_was_cut_off"] = True
    if given.holds_units:
        shown["holds_units"] = True
    if given.origin_tenant is not None:
        shown["origin_tenant"] = given.origin_tenant
    if given.traceparent:
        _add_trace(shown, given.traceparent, given.waited_ms)
    if given.progress is not None:
        shown["progress"] = stored(given.progress, given.progress_content_type)
    if given.scheduled_for_ms is not None or SCHEDULED_FOR_META in shown["meta"]:
        # A copied task has its original's time in `meta`. An invalid time is left out.
        due_ms = given.scheduled_for_ms
        due_ms = timestamps.parse(shown["meta"][SCHEDULED_FOR_META]) if due_ms is None else due_ms
        shown["scheduled_for"] = timestamps.format_ms(due_ms)
    if given.steps is not None:
        shown["steps"] = serialize_page(given.steps)
        shown["depends_on"] = list(given.depends_on) or None
    return shown


def _add_trace(shown: types.LeasedTask, traceparent: str, waited_ms: int | None) -> None:
    shown["traceparent"], shown["tracestate"] = trace_context.parts(traceparent)
    if baggage := trace_context.baggage_of(traceparent):
        shown["baggage"] = baggage
    shown["waited"] = number(waited_ms)


@lru_cache(maxsize=64)  # The tasks of one log entry have the same times.
def _shown_first_attempt(
    worker_id: str, created_at_ms: int, run_at_ms: int | None, started_at_ms: int
) -> types.FirstAttempt:
    return {
        "worker_id": worker_id,
        "created_at": timestamps.format_ms(created_at_ms),
        "run_at": timestamps.format_ms(run_at_ms),
        "started_at": timestamps.format_ms(started_at_ms),
    }


def _lease_bytes_max(lease: Lease) -> int:
    size = AROUND_BYTES_MAX + text_bytes_max(lease.type) + len(lease.payload)
    if lease.meta or lease.tenant or lease.key or lease.origin_tenant:
        size += len(pack((lease.meta, lease.tenant, lease.key, lease.origin_tenant)))
    if lease.progress:
        size += len(lease.progress)
    if lease.steps is not None:
        size += page_bytes_max(lease.steps) + sum(map(text_bytes_max, lease.depends_on))
    return size + 2 * HEADER_BYTES_MAX
