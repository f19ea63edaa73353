"""How many records fit into a response.

A WebSocket message that exceeds the receiver's size limit would end the connection, and the same
message would end it again after each reconnect. Sizes are estimated from the stored size of the
payloads, without encoding them. Encoded payloads can be larger: in the worst case, the four bytes
of a JSON number such as `1.0,` become nine in msgpack.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from quorate.cluster.state_machine.model import Lease
from quorate.cluster.state_machine.scheduling.queries import QueueView
from quorate.cluster.state_machine.searches.queries import TaskView
from quorate.gateway.wire.encoding import pack

# The maximum size of a response before encoding. Once encoded, such a response still fits into the
# message size limit of 16 MiB.
ANSWER_BYTES_MAX = 7 << 20
# An upper bound on each task's overhead: field names, ids, numbers and timestamps.
_AROUND_BYTES_MAX = 2 << 10
_HEADER_BYTES_MAX = 9


def leases_fitting(leases: Sequence[Lease], bytes_max: int) -> int:
    """Count how many *leases*, taken in order, fit into *bytes_max*. The first always counts."""
    return fitting_count(map(_lease_bytes_max, leases), bytes_max)


def tasks_fitting(tasks: Sequence[TaskView], bytes_max: int) -> int:
    """Count how many *tasks*, taken in order, fit into *bytes_max*. One task always fits."""
    return fitting_count(map(_task_bytes_max, tasks), bytes_max)


def fitting_count(sizes: Iterable[int], bytes_max: int) -> int:
    """Count how many *sizes*, taken in order, fit into *bytes_max*. The first always counts."""
    count = total = 0
    for size in sizes:
        total += size
        if total > bytes_max and count > 0:
            break
        count += 1
    return count


def _lease_bytes_max(lease: Lease) -> int:
    size = _AROUND_BYTES_MAX + _text_bytes_max(lease.type) + len(lease.payload)
    if lease.meta:
        size += _map_bytes_max(lease.meta)
    if lease.progress:
        size += len(lease.progress)
    return size + 2 * _HEADER_BYTES_MAX


def _task_bytes_max(task: TaskView) -> int:
    exceptions = [description for _, _, description, _ in task.exceptions]
    stored = (task.payload, task.progress, task.result, *exceptions)
    return (
        _AROUND_BYTES_MAX
        + len(pack((task.kind, task.extras, task.error, task.waiting_detail)))
        + sum(map(_stored_bytes, stored))
    )


def _map_bytes_max(pairs: Iterable[tuple[str, str]]) -> int:
    return sum(_text_bytes_max(name) + _text_bytes_max(text) for name, text in pairs)


def _text_bytes_max(text: str) -> int:
    return _HEADER_BYTES_MAX + len(text) * (1 if text.isascii() else 4)


def _stored_bytes(payload: bytes | None) -> int:
    return _HEADER_BYTES_MAX + len(payload or b"")


def queues_fitting(queues: Iterable[QueueView]) -> int:
    """Count how many *queues*, taken in order, fit into one response."""
    return fitting_count(map(_queue_bytes_max, queues), ANSWER_BYTES_MAX)


def _queue_bytes_max(queue: QueueView) -> int:
    # The tenants are measured as one text, because a page may have hundreds of thousands.
    weights = dict(queue.settings.tenant_weights)
    headers = 2 * _HEADER_BYTES_MAX * len(weights)
    return _AROUND_BYTES_MAX + headers + _text_bytes_max("".join(weights))
