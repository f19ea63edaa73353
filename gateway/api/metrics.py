"""`GET /metrics`: this node's metrics for Prometheus.

Values are read at the time of the scrape and encoded on a thread. The number of series is limited,
so clients cannot flood Prometheus by using many different queue or limit names.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import accumulate
from math import isinf

from aiohttp import web
from prometheus_client import CollectorRegistry, ProcessCollector, exposition
from prometheus_client.core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
    Metric,
)
from prometheus_client.registry import Collector

from quorate.cluster.histogram import Distribution
from quorate.cluster.replication.status import ClusterStatus, Role, Usage
from quorate.cluster.state_machine.flow_control.queries import LimitView, ListLimits
from quorate.cluster.state_machine.records.durations import BOUNDS_MS, DurationsRow, Plain
from quorate.cluster.state_machine.records.idempotency import KEYS_MAX, Keys
from quorate.cluster.state_machine.records.sizes import KEY_BYTES
from quorate.cluster.state_machine.schedules.queries import CountSchedules, ScheduleCounts
from quorate.cluster.state_machine.scheduling.queries import ListQueues, QueueView
from quorate.cluster.state_machine.tasks.queries import GetCounts, ListDurations
from quorate.gateway.access.permits import check_all_queues
from quorate.gateway.schema import queries
from quorate.gateway.schema.queries import STALE
from quorate.gateway.server.calls import HttpCall, header_of
from quorate.gateway.server.measurements import OTHER, Measures
from quorate.gateway.server.service import Service
from quorate.gateway.wire.offload import aside

QUEUES_MAX = 100  # At most this many queues have their own label; the others are combined.
LIMITS_MAX = 100  # Only the first 100 limits, sorted by name, have metrics.


async def scrape(request: web.Request, service: Service) -> web.StreamResponse:
    """All metrics, in the text format that the scraper accepts."""
    check_all_queues()
    queries.nothing(HttpCall(service, request).query)
    families = [
        *_node_metrics(service),
        *(await _state_metrics(service) if service.readiness.has_caught_up else ()),
        *_gateway_metrics(service),
    ]
    encode, content_type = exposition.choose_encoder(header_of(request))
    body = await aside(lambda: encode(_registry(families)))
    return web.Response(body=body, headers={"Content-Type": content_type})


def _registry(families: Iterable[Metric]) -> CollectorRegistry:
    registry = CollectorRegistry(auto_describe=False)
    registry.register(_Collected(families))
    ProcessCollector(registry=registry)
    return registry


class _Collected(Collector):
    """Metric families that the event loop has already collected."""

    def __init__(self, families: Iterable[Metric]) -> None:
        self._families = families

    def describe(self) -> Iterable[Metric]:
        return ()

    def collect(self) -> Iterable[Metric]:
        return self._families


def _node_metrics(service: Service) -> Iterator[Metric]:
    """Raft and the disk, as this node sees them."""
    status, usage = service.replica.status(), service.replica.usage()
    node = GaugeMetricFamily(
        "quorate_node_info", "The node's id and version.", labels=["node_id", "version"]
    )
    node.add_metric([status.node_id, status.version], 1)
    yield node
    yield _gauge("is_leader", "Whether this node is the leader.", status.role is Role.LEADER)
    yield _gauge("has_quorum", "Whether this node sees a leader with a quorum.", status.has_quorum)
    yield _gauge("term", "The current Raft term of this node.", status.term)
    yield _gauge("rules_version", "Version of the state machine's rules.", status.rules_version)
    yield _gauge(
        "clock_error_seconds",
        "Difference between this host's clock and the clocks of a majority of the nodes.",
        status.clock_error_seconds,
    )
    yield _gauge("commit_index", "Newest log index known to be committed.", status.commit_index)
    yield _gauge(
        "applied_index", "Newest log index that this node has applied.", status.applied_index
    )
    yield _gauge("log_first_index", "Index of the oldest log entry.", usage.log_first)
    yield _gauge("log_last_index", "Index of the newest log entry.", usage.log_last)
    yield _gauge("log_bytes", "Size of the log's files.", usage.log_bytes)
    yield _gauge("snapshot_bytes", "Size of the snapshot files.", usage.snapshot_bytes)
    yield _gauge("state_bytes", "Estimated memory used by the state.", usage.state_bytes)
    if usage.state_bytes_max is not None:
        yield _gauge("state_max_bytes", "Memory quota of the state.", usage.state_bytes_max)
        yield _gauge("state_bytes_max", "Former name of state_max_bytes.", usage.state_bytes_max)
    yield _gauge(
        "leader_silence_seconds",
        "Time since this node last heard from its leader.",
        status.staleness_seconds,
    )
    if service.backups is not None:
        yield _gauge("backup_age_seconds", "Age of the newest backup.", service.backups.age_seconds)
        yield _gauge(
            "backup_interval_seconds",
            "Intended time between two backups.",
            service.backups.interval_seconds,
        )
    yield from _member_metrics(status)
    yield from _disk_fault_metrics(status, usage)
    yield _histogram(
        "log_sync_duration_seconds",
        "Duration of fdatasync on the log.",
        service.replica.sync_seconds,
    )


def _disk_fault_metrics(status: ClusterStatus, usage: Usage) -> Iterator[Metric]:
    awaited = sum(len(each.waits_for) for each in status.members if each.id == status.node_id)
    yield _gauge("awaited_members", "Members without which this node does not vote.", awaited)
    yield _gauge("lost_backups", "Files with tasks that the cluster has lost.", usage.lost_backups)
    yield _gauge(
        "disk_too_slow",
        "Whether this node is not ready because its disk is too slow.",
        status.is_disk_too_slow,
    )
    yield _counter(
        "slow_disk_transfers",
        "Leadership transfers that this node began because its disk was slower than a majority's.",
        status.slow_disk_transfers,
    )
    yield _counter("damaged_files", "Damaged files that this node has found.", usage.damaged_files)


def _member_metrics(status: ClusterStatus) -> Iterator[Metric]:
    reachable = GaugeMetricFamily(
        "quorate_member_reachable",
        "Whether this node is connected to the member.",
        labels=["member"],
    )
    matched = GaugeMetricFamily(
        "quorate_member_match_index",
        "Newest log index that the member has stored.",
        labels=["member"],
    )
    for member in status.members:
        reachable.add_metric([member.id], member.is_reachable)
        if member.match_index is not None:
            matched.add_metric([member.id], member.match_index)
    yield reachable
    yield matched


async def _state_metrics(service: Service) -> list[Metric]:
    """The metrics of tasks, queues and workers, from the state that this node has applied.

    Call this only after the node has caught up. While a restarted node replays its log, its
    counters are lower than before the restart. Prometheus would treat that as a counter reset, and
    count the replayed tasks a second time.
    """
    counts = (await service.read(GetCounts(), STALE)).value
    queues = (await service.read(ListQueues(limit=QUEUES_MAX), STALE)).value.queues
    limits = (await service.read(ListLimits(limit=LIMITS_MAX), STALE)).value.limits
    schedules = (await service.read(CountSchedules(), STALE)).value
    durations = (await service.read(ListDurations(), STALE)).value
    by_status = {status.value: count for status, count in counts.by_status}
    tasks = GaugeMetricFamily("quorate_tasks", "Tasks by status.", labels=["status"])
    for status, count in by_status.items():
        tasks.add_metric([status], count)
    return [
        tasks,
        _counter("tasks_submitted", "Tasks submitted in total.", counts.submitted_ever),
        _counter("tasks_completed", "Tasks completed in total.", counts.completed_ever),
        _gauge("workers_active", "Workers with an active session.", counts.workers_active),
        _gauge(
            "worker_slots_blocked",
            "Blocked slots of active workers. A slot is blocked if its handler keeps running after "
            "it was cancelled or timed out.",
            counts.slots_blocked,
        ),
        *_queue_metrics(queues, by_status, service.replica.cluster_now_ms()),
        *_key_metrics(service.replica.machine.state.keys),
        *_limit_metrics(limits),
        *_schedule_metrics(schedules),
        *_duration_metrics(durations),
    ]


def _key_metrics(keys: Keys) -> Iterator[Metric]:
    yield _gauge("idempotency_keys", "Idempotency keys that are remembered.", len(keys))
    yield _gauge("idempotency_keys_max", "Maximum number of idempotency keys.", KEYS_MAX)
    yield _gauge(
        "idempotency_key_bytes",
        "The part of state_bytes that idempotency keys take.",
        len(keys) * KEY_BYTES,
    )
    yield _gauge(
        "idempotency_key_retention_seconds",
        "How long an idempotency key is remembered.",
        keys.retention_ms / 1000,
    )


def _limit_metrics(limits: Iterable[LimitView]) -> Iterator[Metric]:
    in_use = GaugeMetricFamily(
        "quorate_limit_in_use", "Units of the limit that running tasks use.", labels=["limit"]
    )
    concurrency = GaugeMetricFamily(
        "quorate_limit_concurrency",
        "Maximum number of the limit's units that running tasks may use in total. For a per-tenant "
        "limit, this maximum applies to each tenant separately.",
        labels=["limit"],
    )
    for limit in limits:
        in_use.add_metric([limit.name], limit.in_use)
        if limit.settings.concurrency is not None:
            concurrency.add_metric([limit.name], limit.settings.concurrency)
    yield from (in_use, concurrency)


def _schedule_metrics(counts: ScheduleCounts) -> Iterator[Metric]:
    schedules = GaugeMetricFamily("quorate_schedules", "Schedules by status.", labels=["status"])
    schedules.add_metric(["active"], counts.active)
    schedules.add_metric(["paused"], counts.paused)
    yield schedules
    moments = CounterMetricFamily(
        "quorate_schedule_moments",
        "Number of scheduled runs, by outcome: submitted, missed (during an outage or a pause), "
        "or skipped (because an earlier task had not ended).",
        labels=["outcome"],
    )
    moments.add_metric(["submitted"], counts.submitted_ever)
    moments.add_metric(["missed"], counts.missed_ever)
    moments.add_metric(["skipped"], counts.skipped_ever)
    yield moments


def _duration_metrics(rows: Iterable[DurationsRow]) -> Iterator[Metric]:
    waited = HistogramMetricFamily(
        "quorate_task_wait_duration_seconds",
        "Time from when a task was ready to run until a worker got it.",
        labels=["type"],
    )
    ran = HistogramMetricFamily(
        "quorate_task_run_duration_seconds",
        "Duration of attempts that completed or failed.",
        labels=["type"],
    )
    attempts = CounterMetricFamily(
        "quorate_task_attempts", "Attempts that completed or failed.", labels=["type", "outcome"]
    )
    for row in rows:
        waited.add_metric([row.type], _task_buckets(row.waited), row.waited[0] / 1000)
        ran.add_metric([row.type], _task_buckets(row.ran), row.ran[0] / 1000)
        attempts.add_metric([row.type, "completed"], sum(row.ran[1]) - row.failed_ever)
        attempts.add_metric([row.type, "failed"], row.failed_ever)
    yield from (waited, ran, attempts)


def _task_buckets(durations: Plain) -> list[tuple[str, float]]:
    bounds = [*(str(bound / 1000) for bound in BOUNDS_MS), "+Inf"]
    return list(zip(bounds, accumulate(durations[1]), strict=True))


def _queue_metrics(
    queues: Iterable[QueueView], by_status: dict[str, int], now_ms: int
) -> Iterator[Metric]:
    tasks = GaugeMetricFamily(
        "quorate_queue_tasks", "Tasks by queue and status.", labels=["queue", "status"]
    )
    oldest = GaugeMetricFamily(
        "quorate_queue_oldest_seconds", "Age of the oldest waiting task.", labels=["queue"]
    )
    paused = GaugeMetricFamily(
        "quorate_queue_paused", "Whether the queue is paused.", labels=["queue"]
    )
    length_max = GaugeMetricFamily(
        "quorate_queue_length_max",
        "Maximum number of waiting tasks in the queue.",
        labels=["queue"],
    )
    left = dict(by_status)
    for queue in queues:
        paused.add_metric([queue.name], queue.is_paused)
        if queue.settings.max_length is not None:
            length_max.add_metric([queue.name], queue.settings.max_length)
        since_ms = queue.pending_since_ms
        oldest.add_metric([queue.name], 0 if since_ms is None else (now_ms - since_ms) / 1000)
        for status, count in queue.by_status:
            tasks.add_metric([queue.name, status.value], count)
            left[status.value] -= count
    for status_name, count in left.items():
        tasks.add_metric([OTHER, status_name], count)
    yield from (tasks, oldest, paused, length_max)


def _gateway_metrics(service: Service) -> Iterator[Metric]:
    """Events, requests and delays on this node since it started."""
    measures = service.measures
    events = CounterMetricFamily(
        "quorate_events", "Task and worker events by kind.", labels=["kind"]
    )
    for kind, count in service.watching.told.items():
        events.add_metric([kind], count)
    yield events
    yield _counter(
        "tasks_evicted",
        "Finished tasks that were removed before their retention was over, to free memory.",
        service.watching.evictions.count,
    )
    yield _gauge("event_readers", "Clients that are reading /events.", len(service.readers))
    yield from _response_metrics(measures)
    yield _histogram(
        "commit_duration_seconds",
        "Time from proposing a command on this node to its reply.",
        measures.commit_seconds,
    )
    yield _histogram("loop_lag_seconds", "How late event loop timers fire.", measures.lag_seconds)


def _response_metrics(measures: Measures) -> Iterator[Metric]:
    requests = HistogramMetricFamily(
        "quorate_http_request_duration_seconds",
        "Duration of HTTP requests.",
        labels=["method", "route", "status"],
    )
    for (method, route, status), seconds in measures.requests.items():
        requests.add_metric([method, route, str(status)], _buckets(seconds), seconds.sum_seconds)
    yield requests
    calls = HistogramMetricFamily(
        "quorate_call_duration_seconds",
        "Duration of calls over /connect.",
        labels=["operation"],
    )
    for name, seconds in measures.calls.items():
        calls.add_metric([name], _buckets(seconds), seconds.sum_seconds)
    yield calls
    problems = CounterMetricFamily(
        "quorate_problems",
        "Error responses over HTTP and /connect, by problem code.",
        labels=["code"],
    )
    for code, count in measures.problems.items():
        problems.add_metric([code], count)
    yield problems


def _gauge(name: str, says: str, value: float) -> Metric:
    return GaugeMetricFamily(f"quorate_{name}", says, value=value)


def _counter(name: str, says: str, value: float) -> Metric:
    return CounterMetricFamily(f"quorate_{name}", says, value=value)


def _histogram(name: str, says: str, measured: Distribution) -> Metric:
    return HistogramMetricFamily(
        f"quorate_{name}", says, buckets=_buckets(measured), sum_value=measured.sum_seconds
    )


def _buckets(measured: Distribution) -> list[tuple[str, float]]:
    return [("+Inf" if isinf(bound) else str(bound), count) for bound, count in measured.up_to()]
