"""`/queues`: their depth and settings, and pausing and purging them.

Queues need not be created: any valid name is a queue.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from typing import cast

from prometheus_client.core import GaugeMetricFamily, Metric

from quorate.base.values.constants import LENGTH_MAX, TENANTS_WEIGHTED_MAX, WEIGHT_MAX
from quorate.cluster.state_machine.flow_control.commands import SetQueue
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.operations.commands import PurgeQueue
from quorate.cluster.state_machine.owners.disowning import Kind
from quorate.cluster.state_machine.read_only.wanted_slots import (
    CountMissingSlots,
    CountWantedSlots,
)
from quorate.cluster.state_machine.records.settings import QueueSettings
from quorate.cluster.state_machine.scheduling.commands import PauseQueue, ResumeQueue
from quorate.cluster.state_machine.scheduling.queries import (
    CountWorkers,
    CountWorkerSlots,
    GetQueue,
    ListLiveQueues,
    ListQueues,
    QueueView,
)
from quorate.cluster.state_machine.tasks.queries import GetCounts
from quorate.gateway import time_slices
from quorate.gateway.access.roles import MONITOR, OPERATE
from quorate.gateway.resources import owners
from quorate.gateway.resources.flow_control import (
    check_maximum,
    check_rate,
    keep_field,
    serialize_rate,
)
from quorate.gateway.resources.operations import start_operation
from quorate.gateway.routing.calls import Body, BodyParser, Call
from quorate.gateway.routing.resource import (
    EMPTY_BODY,
    LOCATION,
    OWN_QUEUES,
    PATH_NAME,
    Resource,
)
from quorate.gateway.schema import metrics, problems, queries
from quorate.gateway.schema.outcomes import read_headers, succeeded, write_headers
from quorate.gateway.schema.queries import READING, PageRequest, Reading
from quorate.gateway.schema.response_sizes import (
    HEADER_BYTES_MAX,
    OVERHEAD_BYTES_MAX,
    fitting_count,
    text_bytes_max,
)
from quorate.gateway.schema.responses import Reply
from quorate.gateway.server.measurements import OTHER
from quorate.gateway.server.service import Service
from quorate.protocol import types
from quorate.protocol.validation import field_types
from quorate.protocol.validation.field_types import Check, number
from quorate.protocol.validation.fields import Field, FieldValues, Shape
from quorate.protocol.validation.task_options import check_tenant
from quorate.protocol.wire.ids import new_id
from quorate.protocol.wire.retry_safety import RetrySafety

resource = Resource("/queues", key=PATH_NAME)
_post = partial(
    resource.route,
    "POST",
    roles=OPERATE,
    scope=OWN_QUEUES,
    retry=RetrySafety.ALWAYS,
    is_audited=True,
)

MEASURED_MAX = 100  # At most this many queues have their own label; the others are combined.
PAGING = queries.paging_by_name("q")

_check_weight = field_types.integer(1, WEIGHT_MAX)


def _check_tenant_weights() -> Check[tuple[tuple[str, int], ...]]:
    weights = field_types.object_of(check_tenant, _check_weight, entries_max=TENANTS_WEIGHTED_MAX)
    return Check(lambda value: tuple(sorted(weights(value).items())), weights.schema)


MAX_CONCURRENCY = Field(
    "max_concurrency", check_maximum, "How many tasks of the queue may run at the same time."
)
RATE = Field("rate", check_rate, "How many tasks of the queue may start in a period.")
MAX_LENGTH = Field(
    "max_length",
    field_types.or_null(field_types.integer(1, LENGTH_MAX)),
    "How many tasks of the queue may wait. Further submissions are refused with `queue_full`.",
)
WEIGHT = Field(
    "weight",
    _check_weight,
    "A worker that serves several queues takes tasks from them in proportion to their weights. "
    "Weights apply only among tasks of equal priority.",
    default=1,
)
TENANT_CONCURRENCY = Field(
    "tenant_concurrency", check_maximum, "How many tasks of each tenant may run at the same time."
)
TENANT_RATE = Field(
    "tenant_rate", check_rate, "How many tasks of each tenant may start in a period."
)
TENANT_WEIGHTS = Field(
    "tenant_weights",
    _check_tenant_weights(),
    "Each tenant's relative share of task starts. Tenants that are not listed have weight 1, or"
    " their stored weight if `keep` names this setting.",
    default={},
)
ONLY_IF_MISSING = Field(
    "only_if_missing",
    field_types.boolean,
    "If the queue has or has had settings, change nothing.",
    default=False,
)
KEEP = keep_field({name: name for name in QueueSettings._fields})
SETTINGS = Shape(
    "QueueSettings",
    MAX_CONCURRENCY,
    RATE,
    MAX_LENGTH,
    WEIGHT,
    TENANT_CONCURRENCY,
    TENANT_RATE,
    TENANT_WEIGHTS,
    owners.OWNERS,
    owners.WORKER,
    ONLY_IF_MISSING,
    KEEP,
)


def _command_of(body: Body) -> SetQueue:
    fields = problems.parse(SETTINGS, body.value)
    settings = QueueSettings(
        max_concurrency=fields[MAX_CONCURRENCY],
        rate=fields[RATE],
        max_length=fields[MAX_LENGTH],
        weight=fields[WEIGHT],
        tenant_concurrency=fields[TENANT_CONCURRENCY],
        tenant_rate=fields[TENANT_RATE],
        tenant_weights=fields[TENANT_WEIGHTS],
    )
    return SetQueue(
        body.call.path["name"],
        settings,
        owners=fields[owners.OWNERS],
        kept=fields[KEEP],
        worker_id=fields[owners.WORKER],
        only_if_missing=fields[ONLY_IF_MISSING],
    )


@resource.get("", roles=MONITOR, scope=OWN_QUEUES, query=PAGING.query)
async def list_queues(call: Call, page: PageRequest[str]) -> Reply[types.QueuePage]:
    """List the queues that have tasks or settings, or are paused."""
    result = await call.service.read(ListQueues(page.limit, page.cursor), page.reading)
    count = fitting_count(map(_bytes_max, result.value.queues))
    if count < len(result.value.queues):
        result = await call.service.read(ListQueues(count, page.cursor), page.reading)
    queues = await _serialize_queues(call.service, result.value.queues)
    return Reply(
        {"queues": queues, "count": len(queues), "next": PAGING.format_cursor(result.value.next)},
        headers=read_headers(result, page.reading),
    )


@resource.get("/{name}", roles=MONITOR, scope=OWN_QUEUES, query=READING)
async def get_queue(call: Call, name: str, reading: Reading) -> Reply[types.Queue]:
    """Get a queue. An unused queue name returns an empty queue, not an error."""
    result = await call.service.read(GetQueue(name), reading)
    [queue] = await _serialize_queues(call.service, [result.value or _empty_queue(name)])
    return Reply(queue, headers=read_headers(result, reading))


@resource.route(
    "PUT",
    "/{name}",
    roles=OPERATE,
    scope=OWN_QUEUES,
    retry=RetrySafety.ALWAYS,
    is_audited=True,
    body=BodyParser(SETTINGS, _command_of),
    problems=["queues_full", *owners.PROBLEMS],
)
async def set_queue(call: Call, name: str, command: SetQueue) -> Reply[types.Queue]:
    """Replace all settings of a queue, except those in `keep`. An omitted one is removed."""
    committed = await call.service.propose(command)
    view = (await call.service.read_after(GetQueue(name), committed.index)).value
    [queue] = await _serialize_queues(call.service, [view or _empty_queue(name)])
    return Reply(queue, headers=write_headers(committed))


@_post("/{name}/pause", body=EMPTY_BODY, problems=["queues_full"])
async def pause_queue(call: Call, name: str) -> Reply[types.Success]:
    """Pause a queue: waiting tasks do not start, running ones continue."""
    return succeeded(await call.service.propose(PauseQueue(name)))


@_post("/{name}/resume", body=EMPTY_BODY)
async def resume_queue(call: Call, name: str) -> Reply[types.Success]:
    """Resume a paused queue."""
    return succeeded(await call.service.propose(ResumeQueue(name)))


@resource.route(
    "DELETE",
    "/{name}/tasks",
    roles=OPERATE,
    scope=OWN_QUEUES,
    retry=RetrySafety.NEVER,
    is_audited=True,
    statuses=[202],
    problems=["operations_full"],
    response_headers=LOCATION,
)
async def purge_queue(call: Call, name: str) -> Reply[types.Started]:
    """Remove all waiting tasks from a queue."""
    return await start_operation(call, PurgeQueue(new_id(), name))


@_post("/{name}/disown", body=owners.DISOWNING, problems=owners.OF_WORKER)
async def disown_queue(call: Call, name: str, body: FieldValues) -> Reply[types.Disowned]:
    """Remove owners from a queue. If they were its last, the queue's settings are removed."""
    return await owners.disown(call, Kind.QUEUE, name, body)


@resource.metrics
def _metrics(service: Service) -> list[Metric]:
    counts = service.replica.machine.answer(GetCounts())
    queues = service.replica.machine.answer(ListLiveQueues(MEASURED_MAX))
    now_ms = service.replica.cluster_now_ms()
    since_ms = {queue.name: queue.pending_since_ms for queue in queues}
    dead = {queue.name: queue.dead_letters for queue in queues}
    return [
        _task_counts(queues, dict(counts.by_status)),
        metrics.gauges(
            "queue_dead_letters",
            "Failed tasks, without the children of other tasks.",
            "queue",
            {**dead, OTHER: counts.dead_letters - sum(dead.values())},
        ),
        metrics.gauges(
            "queue_oldest_seconds",
            "How long the oldest pending task has waited.",
            "queue",
            {name: 0 if ms is None else (now_ms - ms) / 1000 for name, ms in since_ms.items()},
        ),
        metrics.gauges(
            "queue_wanted_slots",
            "Running tasks, and those that could start now if there were enough workers.",
            "queue",
            _wanted_slots(service, queues),
        ),
        metrics.gauges(
            "queue_paused",
            "Whether the queue is paused.",
            "queue",
            {queue.name: queue.is_paused for queue in queues},
        ),
        metrics.gauges(
            "queue_length",
            "Waiting tasks that count towards the queue's maximum length. Only for queues that "
            "have one.",
            "queue",
            {queue.name: queue.length for queue in queues if queue.settings.max_length is not None},
        ),
        metrics.gauges(
            "queue_length_max",
            "Maximum number of waiting tasks in the queue.",
            "queue",
            {queue.name: queue.settings.max_length for queue in queues},
        ),
    ]


@resource.metrics
def _slot_metrics(service: Service) -> list[Metric]:
    machine = service.replica.machine
    names = tuple(queue.name for queue in machine.answer(ListLiveQueues(MEASURED_MAX)))
    return [
        metrics.gauges(
            "queue_missing_slots",
            "Tasks that wait only for a worker, and not for a limit or a key. A batch counts once.",
            "queue",
            machine.answer(CountMissingSlots(names)),
        ),
        metrics.gauges(
            "queue_worker_slots",
            "Slots of the active workers that serve the queue, without blocked slots.",
            "queue",
            machine.answer(CountWorkerSlots(names)),
        ),
    ]


def _task_counts(queues: Iterable[QueueView], totals: Mapping[TaskStatus, int]) -> Metric:
    """Task counts by queue and status. What is left of *totals* gets the label `OTHER`."""
    tasks = GaugeMetricFamily(
        "quorate_queue_tasks", "Tasks by queue and status.", labels=["queue", "status"]
    )
    remaining = dict(totals)
    for queue in queues:
        for status, count in queue.by_status:
            tasks.add_metric([queue.name, status.value], count)
            remaining[status] -= count
    for status, count in remaining.items():
        tasks.add_metric([OTHER, status.value], count)
    return tasks


def _wanted_slots(service: Service, views: Iterable[QueueView]) -> dict[str, int]:
    names, replica = tuple(view.name for view in views), service.replica
    return replica.machine.answer(CountWantedSlots(names, replica.cluster_now_ms()))


async def _serialize_queues(service: Service, views: Sequence[QueueView]) -> list[types.Queue]:
    await time_slices.next_step()
    wanted = _wanted_slots(service, views)
    return await time_slices.convert_all(
        lambda view: _serialize_queue(service, view, wanted[view.name]), views
    )


def _serialize_queue(service: Service, view: QueueView, wanted_slots: int) -> types.Queue:
    since_ms, now_ms = view.pending_since_ms, service.replica.cluster_now_ms()
    settings, rate = view.settings, view.settings.rate
    return {
        "name": view.name,
        "paused": view.is_paused,
        "depth": cast("types.QueueDepth", {name.value: count for name, count in view.by_status}),
        "dead_letters": view.dead_letters,
        "workers": service.replica.machine.answer(CountWorkers(view.name)),
        "wanted_slots": wanted_slots,
        "oldest_seconds": None if since_ms is None else number(max(0, now_ms - since_ms)),
        "submitted_per_second": service.recorder.rate(view.name, "submitted"),
        "completed_per_second": service.recorder.rate(view.name, "completed"),
        "max_concurrency": settings.max_concurrency,
        "rate_per_second": rate and round(rate.count * 1000 / rate.period_ms, 6),
        "max_length": settings.max_length,
        "weight": settings.weight,
        "settings": _serialize_settings(settings),
        "owners": list(view.owners),
    }


def _serialize_settings(settings: QueueSettings) -> types.QueueSettings:
    """The settings of a queue, as `PUT /queues/{name}` takes them."""
    return {
        "max_concurrency": settings.max_concurrency,
        "rate": serialize_rate(settings.rate),
        "max_length": settings.max_length,
        "weight": settings.weight,
        "tenant_concurrency": settings.tenant_concurrency,
        "tenant_rate": serialize_rate(settings.tenant_rate),
        "tenant_weights": dict(settings.tenant_weights),
    }


def _empty_queue(name: str) -> QueueView:
    by_status = tuple((status, 0) for status in TaskStatus)
    return QueueView(name, is_paused=False, by_status=by_status, pending_since_ms=None)


def _bytes_max(queue: QueueView) -> int:
    # The tenants are measured as one text, because a page may have hundreds of thousands.
    weights = dict(queue.settings.tenant_weights)
    headers = 2 * HEADER_BYTES_MAX * len(weights)
    size = OVERHEAD_BYTES_MAX + headers + text_bytes_max("".join(weights))
    return size + owners.bytes_max(queue.owners)
