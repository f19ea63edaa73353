"""Serializes leased tasks for long polls and pushes, and estimates their size."""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache
from typing import cast

from quorate.client.copies import SCHEDULED_FOR_META
from quorate.cluster.state_machine.model import Lease
from quorate.gateway.responses.steps import page_bytes_max, serialize_page
from quorate.gateway.schema.response_sizes import (
    HEADER_BYTES_MAX,
    OVERHEAD_BYTES_MAX,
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
del _EMPTY["cluster_full"], _EMPTY["at_most_once"], _EMPTY["pauses"], _EMPTY["attempts_stated"]


def serialize_lease(lease: Lease) -> types.LeasedTask:
    task = _EMPTY.copy()
    task["id"] = lease.task_id
    task["lease_token"] = lease.token
    task["attempt"] = lease.attempt
    task["type"] = lease.type
    task["data"] = Stored(lease.payload, lease.content_type)
    task["queue"] = lease.queue
    task["priority"] = lease.priority
    task["timeout"] = number(lease.timeout_ms)
    task["meta"] = dict(lease.meta) if lease.meta else {}
    task["cancel_requested"] = lease.cancel_requested
    task["argument"] = lease.argument
    task["failed_starts"] = lease.failed_starts
    task["deliveries"] = lease.deliveries
    task["max_attempts"] = lease.max_attempts
    task["tenant"] = lease.tenant
    task["key"] = lease.key
    task["parent"] = lease.parent
    task["replay"] = lease.replay
    if lease.first_attempt is not None:
        task["first_attempt"] = _serialize_first_attempt(*lease.first_attempt)
    if lease.created_at_ms is not None:
        task["created_at"] = timestamps.format_ms(lease.created_at_ms)
    if lease.payload_bytes:
        task["data"] = None
        task["data_bytes"] = lease.payload_bytes
    if lease.batch is not None:
        batch_id, has_more = lease.batch
        task["batch"] = {"id": batch_id, "more": has_more}
    is_special = lease.holds_units or lease.lacks_space or lease.is_at_most_once
    if is_special or lease.other_code_was_cut_off or lease.pauses or lease.states_attempts:
        _add_flags(task, lease)
    if lease.origin_tenant is not None:
        task["origin_tenant"] = lease.origin_tenant
    if lease.traceparent:
        _add_trace(task, lease.traceparent, lease.waited_ms)
    if lease.progress is not None:
        task["progress"] = stored(lease.progress, lease.progress_content_type)
    if lease.scheduled_for_ms is not None or SCHEDULED_FOR_META in task["meta"]:
        # A copied task has its original's time in `meta`. An invalid time becomes null.
        due_ms = lease.scheduled_for_ms
        due_ms = timestamps.parse(task["meta"][SCHEDULED_FOR_META]) if due_ms is None else due_ms
        task["scheduled_for"] = timestamps.format_ms(due_ms)
    if lease.steps is not None:
        task["steps"] = serialize_page(lease.steps)
        task["depends_on"] = list(lease.depends_on) or None
    return task


def _add_flags(task: types.LeasedTask, lease: Lease) -> None:
    if lease.other_code_was_cut_off:
        task["other_code_was_cut_off"] = True
    if lease.holds_units:
        task["holds_units"] = True
    if lease.lacks_space:
        task["cluster_full"] = True
    if lease.is_at_most_once:
        task["at_most_once"] = True
    if lease.pauses:
        task["pauses"] = True
    if lease.states_attempts:
        task["attempts_stated"] = True


def _add_trace(task: types.LeasedTask, traceparent: str, waited_ms: int | None) -> None:
    task["traceparent"], task["tracestate"] = trace_context.parts(traceparent)
    if baggage := trace_context.baggage_of(traceparent):
        task["baggage"] = baggage
    task["waited"] = number(waited_ms)


@lru_cache(maxsize=64)  # The tasks of one log entry have the same times.
def _serialize_first_attempt(
    worker_id: str, created_at_ms: int, run_at_ms: int | None, started_at_ms: int
) -> types.FirstAttempt:
    return {
        "worker_id": worker_id,
        "created_at": timestamps.format_ms(created_at_ms),
        "run_at": timestamps.format_ms(run_at_ms),
        "started_at": timestamps.format_ms(started_at_ms),
    }


def _lease_bytes_max(lease: Lease) -> int:
    size = OVERHEAD_BYTES_MAX + text_bytes_max(lease.type) + len(lease.payload)
    if lease.meta or lease.tenant or lease.key or lease.origin_tenant:
        size += len(pack((lease.meta, lease.tenant, lease.key, lease.origin_tenant)))
    if lease.progress:
        size += len(lease.progress)
    if lease.steps is not None:
        size += page_bytes_max(lease.steps) + sum(map(text_bytes_max, lease.depends_on))
    return size + 2 * HEADER_BYTES_MAX
