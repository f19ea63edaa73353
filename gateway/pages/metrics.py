"""`GET /metrics`: this node's metrics for Prometheus.

Values are read at the time of the scrape and encoded on a thread. The number of series is limited,
so clients cannot flood Prometheus by using many different queue or limit names.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from inspect import isawaitable
from math import isinf

from aiohttp import web
from prometheus_client import CollectorRegistry, ProcessCollector, exposition
from prometheus_client.core import GaugeMetricFamily, HistogramMetricFamily, Metric
from prometheus_client.registry import Collector

from quorate.cluster.agreement.trouble import Kind
from quorate.cluster.histogram import Distribution
from quorate.cluster.replication.status import ClusterStatus, Role, Usage
from quorate.cluster.settings import ReplicaSettings
from quorate.gateway import time_slices
from quorate.gateway.access.redaction import has_harmless_labels, hides_content
from quorate.gateway.access.roles import MONITOR
from quorate.gateway.resources.catalogue import RESOURCES
from quorate.gateway.routing.negotiation import accept_header
from quorate.gateway.routing.resource import ALL_QUEUES, stream
from quorate.gateway.schema.metrics import counter, counters, gauge, gauges
from quorate.gateway.server.installation import Installation
from quorate.gateway.server.measurements import Measures
from quorate.gateway.server.service import BackupAge, Service
from quorate.protocol.wire.ids import wall_ms
from quorate.protocol.wire.offload import run_on_thread

CLUSTER_LABEL = "quorate_cluster"  # Many installations use `cluster` for that of Kubernetes.


@stream("/metrics", "text/plain", roles=MONITOR, scope=ALL_QUEUES, is_audited=False)
async def scrape(request: web.Request, service: Service) -> web.StreamResponse:
    """Get this node's metrics for Prometheus."""
    has_state = service.readiness.has_caught_up and not service.replica.is_out
    families = await read_families(service, has_state=has_state)
    encode, content_type = exposition.choose_encoder(accept_header(request))
    visible = filter(has_harmless_labels, families) if hides_content() else families
    body = await run_on_thread(lambda: encode(_registry(visible, service.shared.cluster_name)))
    return web.Response(body=body, headers={"Content-Type": content_type})


async def read_families(service: Service, *, has_state: bool) -> list[Metric]:
    """Quorate's own metrics. Those of the replicated state are included only with *has_state*."""
    return [
        *_node_metrics(service),
        _upkeep_metric(service),
        *_installation_metrics(service.installation),
        *_token_metrics(service),
        *(await _state_metrics(service) if has_state else ()),
        *_gateway_metrics(service),
    ]


def _registry(families: Iterable[Metric], cluster_name: str | None) -> CollectorRegistry:
    """Add process metrics, and label all series with the cluster's name so alerts need no join."""
    families = [*families, *ProcessCollector(registry=None).collect()]
    if cluster_name is not None:
        label = {CLUSTER_LABEL: cluster_name}
        for family in families:
            family.samples = [
                sample._replace(labels=sample.labels | label) for sample in family.samples
            ]
    registry = CollectorRegistry(auto_describe=False)
    registry.register(_Collected(families))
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
        "quorate_node_info",
        "Always 1. The labels give the node's id and version.",
        labels=["node_id", "version"],
    )
    node.add_metric([status.node_id, status.version], 1)
    yield node
    yield gauge("is_leader", "Whether this node is the leader.", status.role is Role.LEADER)
    yield gauge("has_quorum", "Whether this node sees a leader with a quorum.", status.has_quorum)
    yield gauge("term", "The current Raft term of this node.", status.term)
    yield gauge("rules_version", "The cluster version in use.", status.rules_version)
    yield gauge(
        "clock_error_seconds",
        "Difference between this host's clock and the clocks of a majority of the nodes.",
        status.clock_error_seconds,
    )
    yield gauge("commit_index", "Newest log index known to be committed.", status.commit_index)
    yield gauge(
        "applied_index", "Newest log index that this node has applied.", status.applied_index
    )
    yield gauge("log_first_index", "Index of the oldest log entry.", usage.log_first)
    yield gauge("log_last_index", "Index of the newest log entry.", usage.log_last)
    yield gauge("log_bytes", "Size of the log's files.", usage.log_bytes)
    yield gauge("snapshot_bytes", "Size of the snapshot files.", usage.snapshot_bytes)
    yield gauge("state_bytes", "Estimated memory used by the state.", usage.state_bytes)
    if usage.state_bytes_max is not None:
        yield gauge("state_max_bytes", "Memory quota of the state.", usage.state_bytes_max)
        yield gauge("state_bytes_max", "Former name of state_max_bytes.", usage.state_bytes_max)
    yield gauge(
        "leader_silence_seconds",
        "Time since this node last heard from its leader: 0 on the leader, +Inf if never.",
        status.staleness_seconds,
    )
    if service.backups is not None:
        yield from _backup_metrics(service.backups)
    yield from _member_metrics(status)
    yield from _disk_space_metrics(usage, service.replica.settings)
    yield from _disk_fault_metrics(status, usage)
    yield from _trouble_metrics(status, usage)
    yield _histogram(
        "log_sync_duration_seconds",
        "Duration of fdatasync on the log.",
        service.replica.sync_seconds,
    )


def _backup_metrics(backups: BackupAge) -> Iterator[Metric]:
    yield gauge(
        "backup_age_seconds", "Age of the newest complete regular backup.", backups.age_seconds
    )
    yield gauge(
        "backup_interval_seconds", "Intended time between two backups.", backups.interval_seconds
    )
    yield gauge(
        "backup_failing", "Whether the last backup failed or was incomplete.", backups.is_failing
    )


def _upkeep_metric(service: Service) -> Metric:
    description = "Errors in this node's background work, which it tries again later."
    return counter("upkeep_failures", description, service.replica.upkeep_failures.count)


def _dead_letter_metrics(usage: Usage) -> Iterator[Metric]:
    whose = "used by dead letters, and by the ended children of uncompleted workflows."
    yield gauge("dead_letter_bytes", f"Memory {whose}", usage.protected_bytes)
    yield gauge("dead_letter_stored_bytes", f"Disk space {whose}", usage.protected_stored_bytes)


def _disk_space_metrics(usage: Usage, settings: ReplicaSettings) -> Iterator[Metric]:
    yield from _dead_letter_metrics(usage)
    for name, description, value in (
        ("disk_bytes", "Size of this node's files.", usage.disk_bytes),
        ("disk_max_bytes", "This node's --disk-bytes-max.", settings.disk_bytes_max),
        (
            "cluster_disk_max_bytes",
            "Disk quota that the cluster applies.",
            min(usage.disk_quotas.values(), default=None),
        ),
        (
            "memory_max_bytes",
            "This node's --memory-bytes-max, given or measured.",
            settings.memory_bytes_max,
        ),
        (
            "unfinished_bytes",
            "Estimated memory used by unfinished tasks and dead letters.",
            usage.unfinished_bytes,
        ),
        (
            "unfinished_max_bytes",
            "Memory that unfinished tasks may use.",
            usage.unfinished_bytes_max,
        ),
        ("stored_bytes", "Estimated disk space used by all tasks.", usage.stored_bytes),
        ("stored_max_bytes", "Disk space that all tasks may use.", usage.stored_bytes_max),
        (
            "unfinished_stored_bytes",
            "Estimated disk space used by unfinished tasks and dead letters.",
            usage.unfinished_stored_bytes,
        ),
        (
            "unfinished_stored_max_bytes",
            "Disk space that unfinished tasks may use.",
            usage.unfinished_stored_bytes_max,
        ),
    ):
        if value is not None:
            yield gauge(name, description, value)


def _disk_fault_metrics(status: ClusterStatus, usage: Usage) -> Iterator[Metric]:
    awaited = sum(len(member.waits_for) for member in status.members if member.id == status.node_id)
    yield gauge("awaited_members", "Members without which this node does not vote.", awaited)
    yield gauge("lost_backups", "Files with tasks that the cluster has lost.", usage.lost_backups)
    yield gauge("missing_bodies", "Payloads that could not be repaired.", usage.missing_bodies)
    yield gauge(
        "disk_too_slow",
        "Whether this node is not ready because its disk is too slow.",
        status.is_disk_too_slow,
    )
    yield counter(
        "slow_disk_transfers",
        "Leadership transfers that this node began because its disk was slower than a majority's.",
        status.slow_disk_transfers,
    )
    yield counter("damaged_files", "Damaged files that this node has found.", usage.damaged_files)


def _trouble_metrics(status: ClusterStatus, usage: Usage) -> Iterator[Metric]:
    for kind, description in (
        (Kind.HALTED, "Whether this node has halted at a log entry that raises an exception."),
        (Kind.DIVERGED, "Whether this node is out of service because a majority contradicts it."),
        (Kind.DISPUTED, "Whether the members differ, and no majority agrees."),
    ):
        yield gauge(kind, description, status.trouble is not None and status.trouble.kind is kind)
    yield counter("heals", "Replacements of this node's state by the majority's.", status.heals)
    yield gauge("evidence_files", "Reports of bugs in the data directory.", usage.evidence_files)


def _installation_metrics(installation: Installation) -> Iterator[Metric]:
    if (free_bytes := installation.free_bytes()) is not None:
        yield gauge("disk_free_bytes", "Free space on the file system of the data.", free_bytes)
    yield gauges(
        "certificate_remaining_seconds",
        "Time until a certificate in use expires, by the option that names its file. Negative "
        "afterwards.",
        "option",
        {name: (ms - wall_ms()) / 1000 for name, ms in installation.expiries_ms().items()},
    )


def _token_metrics(service: Service) -> Iterator[Metric]:
    left = {
        name: (ms - wall_ms()) / 1000 for name, ms in service.authenticator.expiries_ms().items()
    }
    description = "Time until the first token of this name expires. Negative afterwards."
    yield gauges("token_remaining_seconds", description, "token", left)
    faults = service.authenticator.faults(service.shared.audit_reads_by)
    yield gauges(
        "access_faults",
        "Access settings that do not work. tokens_file: 1 if the file has changed and is "
        "invalid. issuer: how many issuers give no keys. audit_reads_by: how many patterns match "
        "nobody.",
        "kind",
        faults,
    )


def _member_metrics(status: ClusterStatus) -> Iterator[Metric]:
    reachable = {member.id: member.is_reachable for member in status.members}
    matched = {member.id: member.match_index for member in status.members}
    yield gauges(
        "member_reachable", "Whether this node is connected to the member.", "member", reachable
    )
    yield gauges(
        "member_match_index", "Newest log index that the member has stored.", "member", matched
    )
    trips = {member.id: member.round_trip_seconds for member in status.members}
    yield gauges("member_round_trip_seconds", "Round trip to the member.", "member", trips)
    priorities = {member.id: member.priority for member in status.members}
    yield gauges("member_priority", "The member's priority as the leader.", "member", priorities)
    is_lost = bool(status.lost_majority)
    yield gauge("majority_lost", "Whether too many members have new disks for a leader.", is_lost)


async def _state_metrics(service: Service) -> list[Metric]:
    """The metrics of all resources, from the state that this node has applied.

    Call this only after the node has caught up. While a restarted node replays its log, its
    counters are lower than before the restart. Prometheus would treat that as a counter reset, and
    count the replayed tasks a second time.
    """
    readers = [read for resource in RESOURCES for read in resource.metrics_readers]
    families: list[Metric] = []
    for read in readers:
        await time_slices.next_step()
        found = read(service)
        families += await found if isawaitable(found) else found
    return families


def _gateway_metrics(service: Service) -> Iterator[Metric]:
    """Events, requests and delays on this node since it started."""
    measures = service.measures
    yield counters(
        "events",
        "Events that this node has applied since it started, without its initial catch-up.",
        "kind",
        service.notifier.event_counts,
    )
    yield counter(
        "dead_letters",
        "Tasks that have become dead letters since this node started.",
        service.notifier.dead_letters,
    )
    yield counter(
        "failed_children",
        "Children of workflows that have failed permanently since this node started. Their "
        "parents may have handled the failure.",
        service.notifier.event_counts["failed"] - service.notifier.dead_letters,
    )
    yield counters(
        "tasks_evicted",
        "Finished tasks that were removed early to free memory or disk, since this node started.",
        "limit",
        service.notifier.evictions.counts,
    )
    yield gauges(
        "eviction_age_seconds",
        "Time since a finished task was last removed early, if one was since this node started.",
        "limit",
        service.notifier.evictions.ages_seconds(service.replica.cluster_now_ms()),
    )
    yield gauge("event_readers", "Clients that are reading /events.", len(service.readers))
    yield from _response_metrics(measures)
    yield _histogram(
        "commit_duration_seconds",
        "Time from proposing a command on this node to its reply, without the writes that may "
        "wait for another write.",
        measures.commit_seconds,
    )
    yield _histogram(
        "loop_lag_seconds",
        "Delay of the event loop, measured twice a second.",
        measures.lag_seconds,
    )


def _response_metrics(measures: Measures) -> Iterator[Metric]:
    requests = HistogramMetricFamily(
        "quorate_http_request_duration_seconds",
        "Duration of HTTP requests, including their waits. Streams are not counted. Most "
        "submissions of a busy BlockingClient are.",
        labels=["method", "route", "status"],
    )
    for (method, route, status), seconds in measures.requests.items():
        requests.add_metric([method, route, str(status)], _buckets(seconds), seconds.sum_seconds)
    yield requests
    calls = HistogramMetricFamily(
        "quorate_call_duration_seconds", "Duration of calls over /connect.", labels=["operation"]
    )
    for name, seconds in measures.calls.items():
        calls.add_metric([name], _buckets(seconds), seconds.sum_seconds)
    yield calls
    yield counters(
        "problems",
        "Error responses over HTTP and /connect, by problem code.",
        "code",
        measures.problems,
    )


def _histogram(name: str, description: str, measured: Distribution) -> Metric:
    return HistogramMetricFamily(
        f"quorate_{name}", description, buckets=_buckets(measured), sum_value=measured.sum_seconds
    )


def _buckets(measured: Distribution) -> list[tuple[str, float]]:
    return [("+Inf" if isinf(bound) else str(bound), count) for bound, count in measured.up_to()]
