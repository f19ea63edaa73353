"""How many records fit into a response.

A message over the receiver's limit would end the connection, and the same message would end it
again after each reconnect. Sizes are estimated from the stored size of the payloads, without
encoding them. Encoded payloads can be larger: in the worst case, the four bytes of a JSON number
such as `1.0,` become nine in msgpack.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from quorate.cluster.state_machine.model import Lease
from quorate.cluster.state_machine.queries import Progress, QueueView, TaskView

ANSWER_BYTES_MAX = 7 << 20  # Encoding can grow this to at most 16 MiB, the size limit of a message.
_AROUND_BYTES_MAX = 2 << 10  # Limit for the field names, ids, numbers and times of one task.
_HEADER_BYTES_MAX = 9


def leases_fitting(leases: Sequence[Lease], progress: Iterable[Progress], bytes_max: int) -> int:
    """How many of the first *leases* fit into *bytes_max* with their progress; at least one."""
    reported = {each.lease_token: each for each in progress}
    sizes = (_lease_bytes_max(lease, reported.get(lease.token)) for lease in leases)
    return fitting_count(sizes, bytes_max)


def tasks_fitting(tasks: Sequence[TaskView], bytes_max: int) -> int:
    """How many of the first *tasks* fit into *bytes_max*; at least one, which always fits."""
    return fitting_count(map(_task_bytes_max, tasks), bytes_max)


def fitting_count(sizes: Iterable[int], bytes_max: int) -> int:
    """How many of the first records with these *sizes* fit; at least one."""
    count = total = 0
    for size in sizes:
        total += size
        if total > bytes_max and count > 0:
            break
        count += 1
    return count


def _lease_bytes_max(lease: Lease, progress: Progress | None) -> int:
    size = _AROUND_BYTES_MAX + _text_bytes_max(lease.type) + len(lease.payload)
    if lease.meta:
        size += _map_bytes_max(lease.meta)
    if progress is not None and progress.progress:
        size += len(progress.progress)
    return size + 2 * _HEADER_BYTES_MAX


def _task_bytes_max(task: TaskView) -> int:
    exceptions = [description for _, _, description, _ in task.exceptions]
    stored = (task.payload, task.progress, task.result, *exceptions)
    texts = (
        *(task.type, task.error or "", task.waiting_detail or "", task.key or ""),
        *(task.tenant or "", *task.requires, *(name for name, _ in task.limits)),
    )
    return (
        _AROUND_BYTES_MAX
        + sum(map(_text_bytes_max, texts))
        + _map_bytes_max(task.meta)
        + sum(map(_stored_bytes, stored))
    )


def _map_bytes_max(pairs: Iterable[tuple[str, str]]) -> int:
    return sum(_text_bytes_max(name) + _text_bytes_max(text) for name, text in pairs)


def _text_bytes_max(text: str) -> int:
    return _HEADER_BYTES_MAX + len(text) * (1 if text.isascii() else 4)


def _stored_bytes(payload: bytes | None) -> int:
    return _HEADER_BYTES_MAX + len(payload or b"")


def queues_fitting(queues: Iterable[QueueView]) -> int:
    """How many of the first *queues* fit into a response."""
    weights = (queue.settings.tenant_weights for queue in queues)
    sizes = (
        _AROUND_BYTES_MAX + sum(_text_bytes_max(tenant) + _HEADER_BYTES_MAX for tenant, _ in each)
        for each in weights
    )
    return fitting_count(sizes, ANSWER_BYTES_MAX)
