"""`/cluster`, `/health`, `/time`, `/access`, `/livez` and `/readyz`: the cluster and this node.

Reads show this node's own view and, except for `/time`, need no quorum. Any node accepts membership
changes, leadership transfers and upgrades, and the leader carries them out. If a change has already
been made, a repeated request for it succeeds.
"""

from __future__ import annotations

import re
from functools import partial
from typing import cast

from quorate.base.timeouts import PROPOSE_TIMEOUT_SECONDS
from quorate.cluster.replication.log_reader import EntryView
from quorate.cluster.replication.newcomer import Joining
from quorate.cluster.replication.status import MemberStatus, Usage
from quorate.cluster.results import Committed
from quorate.cluster.state_machine.maintenance.records import Maintenance
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.tasks.queries import GetCounts
from quorate.gateway import time_slices
from quorate.gateway.access.permits import current_caller
from quorate.gateway.access.roles import ADMIN, ALL, MONITOR, OPEN, READ
from quorate.gateway.access.shared_settings import SharedSettings
from quorate.gateway.responses.events import serialize_in_entry
from quorate.gateway.responses.trouble import redact_trouble, serialize_trouble
from quorate.gateway.routing.calls import Call
from quorate.gateway.routing.resource import (
    ALL_QUEUES,
    EMPTY_BODY,
    OWN_QUEUES,
    PathParameter,
    Resource,
    fields_of,
)
from quorate.gateway.schema import queries
from quorate.gateway.schema.outcomes import succeeded
from quorate.gateway.schema.problems import RETRY_LATER, Problem
from quorate.gateway.schema.queries import FRESH, IGNORED_QUERY, STALE, WAIT_SECONDS_MAX
from quorate.gateway.schema.responses import Reply
from quorate.gateway.server import recorded_reads
from quorate.gateway.server.member_views import url_of
from quorate.gateway.server.service import Service
from quorate.protocol import types
from quorate.protocol.validation import field_types
from quorate.protocol.validation.field_types import number
from quorate.protocol.validation.fields import Field, FieldValues, Shape
from quorate.protocol.wire import timestamps
from quorate.protocol.wire.ids import wall_ms
from quorate.protocol.wire.offload import run_on_thread
from quorate.protocol.wire.retry_safety import RetrySafety

_ADDRESS = r"(\[[0-9A-Fa-f:.]{2,45}\]|[^\s:/\[\]]{1,253}):[0-9]{1,5}"
_PORT_MAX = 65_535
_ID_CHARACTERS_MAX = 128
_GRACE_SECONDS = 2.0  # Extra time for the leader to report why a change failed.


def _read_member_id(node_id: str) -> str:
    if len(node_id) > _ID_CHARACTERS_MAX:
        raise Problem("member_unknown", f"{node_id[:64]!r}… is not a member")
    return node_id


resource = Resource("", key=PathParameter(field_types.name().schema, _read_member_id))

# This node's view.


@resource.get("/health", roles=MONITOR, scope=OWN_QUEUES, query=IGNORED_QUERY, statuses=[200, 503])
async def get_health(call: Call) -> Reply[types.Health]:
    """Get a health summary of the cluster, as this node sees it."""
    status = call.service.replica.status()
    counts = (await call.service.read(GetCounts(), STALE)).value
    page: types.Health = {
        "status": "healthy" if status.has_quorum else "unhealthy",
        "gateway": status.node_id,
        "workers": counts.workers_active,
        "pending_tasks": dict(counts.by_status)[TaskStatus.PENDING],
        "completed_tasks": counts.completed_ever,
        "timestamp": timestamps.format_ms(wall_ms()),
        "leader": status.leader,
        "term": status.term,
    }
    return Reply(page) if status.has_quorum else Reply(page, 503, RETRY_LATER)


@resource.get("/cluster", roles=MONITOR, scope=OWN_QUEUES, query=IGNORED_QUERY)
async def get_cluster(call: Call) -> Reply[types.Cluster]:
    """Get the cluster's members and log positions, as this node sees them."""
    return Reply(_local_view(call.service))


@resource.get("/cluster/nodes", roles=MONITOR, scope=OWN_QUEUES)
async def list_nodes(call: Call) -> Reply[types.Nodes]:
    """Get each node's own view of the cluster."""
    return Reply({"nodes": await all_nodes(call.service)})


async def all_nodes(service: Service) -> list[types.Node]:
    """Ask each node for its view."""
    replica, local_view = service.replica, _local_view(service)
    nodes: dict[str, types.Node] = {}
    for id_, url, response, error in await service.member_views.ask():
        view = cast("types.Cluster | None", response)
        if view is not None and (trouble := view.get("trouble")):
            view = {**view, "trouble": redact_trouble(trouble)}
        nodes[id_] = {"id": id_, "url": url, "cluster": view, "error": error}
    members = replica.status().members
    for member in members:
        if member.id == replica.node_id:
            url = url_of(member, members)
            nodes[member.id] = {"id": member.id, "url": url, "cluster": local_view, "error": None}
    return [nodes[id_] for id_ in sorted(nodes)]


@resource.get("/cluster/history", roles=MONITOR, scope=ALL_QUEUES)
async def get_cluster_history(call: Call) -> Reply[types.History]:
    """Get the throughput and the elections of the last hour."""
    return Reply(call.service.recorder.history.serialize())


def _local_view(service: Service) -> types.Cluster:
    """This node's own view of the cluster, and the memory and disk space that it uses."""
    replica, installation, backups = service.replica, service.installation, service.backups
    status, usage = replica.status(), replica.usage()
    maintenance = replica.machine.state.of(Maintenance)
    return {
        **_shared_options(service.shared),
        "cluster_id": replica.cluster_id or None,
        "node_id": status.node_id,
        "role": status.role.value,
        "term": status.term,
        "leader": status.leader,
        "commit_index": status.commit_index,
        "applied_index": status.applied_index,
        "members": [_serialize_member(member, usage) for member in status.members],
        "joining": _serialize_joining(replica.joining()),
        "received_bytes": replica.received_bytes,
        "quorum": status.has_quorum,
        "forming": status.is_forming,
        "old_nodes": list(status.old_nodes),
        "majority_lost": bool(status.lost_majority),
        "state_hash": status.state_hash,
        "cluster_time": status.cluster_time_ms,
        "version": status.version,
        "rules": status.rules_version,
        "upgrade_pending": status.is_upgrade_pending,
        "maintenance": maintenance.mode is not None,
        "refused_types": len(maintenance.refused_types),
        "clock_error": number(round(status.clock_error_seconds * 1000)),
        **_used_space(usage),
        "disk_free_bytes": installation.free_bytes(),
        "backup_age_seconds": None if backups is None else backups.age_seconds,
        "backup_interval_seconds": None if backups is None else backups.interval_seconds,
        "certificates": _format_dates(installation.expiries_ms()),
        "protection": installation.protection,
        "damaged_files": usage.damaged_files,
        "lost_backups": usage.lost_backups,
        "missing_bodies": usage.missing_bodies,
        "trouble": serialize_trouble(status.trouble),
        "heals": status.heals,
        "evidence_files": usage.evidence_files,
        "erased_before": replica.erased_before,
        "sync_seconds": service.recorder.recent_syncs().percentile(0.99),
        "uptime_seconds": round(status.uptime_seconds, 3),
    }


def _used_space(usage: Usage) -> types.UsedSpace:
    return {
        "state_bytes": usage.state_bytes,
        "state_bytes_max": usage.state_bytes_max,
        "unfinished_bytes": usage.unfinished_bytes,
        "unfinished_bytes_max": usage.unfinished_bytes_max,
        "stored_bytes": usage.stored_bytes,
        "stored_bytes_max": usage.stored_bytes_max,
        "unfinished_stored_bytes": usage.unfinished_stored_bytes,
        "unfinished_stored_bytes_max": usage.unfinished_stored_bytes_max,
        "disk_bytes": usage.disk_bytes,
        "disk_bytes_max": min(usage.disk_quotas.values(), default=None),
    }


def _shared_options(shared: SharedSettings) -> types.SharedOptions:
    return {
        "cluster_name": shared.cluster_name,
        "monitor_meta": list(shared.monitor_meta),
        "monitor_steps": list(shared.monitor_steps),
        "audit_reads_by": list(shared.audit_reads_by),
    }


def _format_dates(times_ms: dict[str, int]) -> dict[str, str]:
    return {name: timestamps.format_ms(ms) for name, ms in times_ms.items()}


def _serialize_joining(node: Joining | None) -> types.JoiningMember | None:
    if node is None:
        return None
    return {"id": node.id, "copied_bytes": node.copied_bytes, "match_index": node.match_index}


def _serialize_member(member: MemberStatus, usage: Usage) -> types.Member:
    return {
        "id": member.id,
        "raft": member.raft,
        "http": member.http,
        "role": member.role.value if member.role else None,
        "match_index": member.match_index,
        "last_contact": _round_seconds(member.last_contact_seconds),
        "reachable": member.is_reachable,
        "round_trip": _round_seconds(member.round_trip_seconds),
        "priority": member.priority,
        "waits_for": list(member.waits_for),
        "new_disk": member.has_new_disk,
        "other_cluster": member.other_cluster,
        "disk_bytes_max": usage.disk_quotas.get(member.id),
    }


def _round_seconds(measured: float | None) -> float | None:
    return None if measured is None else round(measured, 3)


# The log.

FROM_INDEX = Field(
    "from",
    field_types.integer_text(field_types.integer(1, (1 << 63) - 1)),
    "Index of the first entry; if omitted, the newest entries are returned.",
)
BEFORE_INDEX = Field(
    "before",
    field_types.integer_text(field_types.integer(1, (1 << 63) - 1)),
    "Return only entries before this index.",
)
WITH_EVENTS = Field(
    "events",
    field_types.one_of({"true": True, "false": False}),
    "`true`: add the events that each entry caused.",
    default="false",
)
LOG_QUERY = queries.fields_query(FROM_INDEX, BEFORE_INDEX, queries.LIMIT, WITH_EVENTS)


@resource.get(
    "/cluster/log", roles=READ, scope=ALL_QUEUES, query=LOG_QUERY, problems=["entries_gone"]
)
async def get_cluster_log(call: Call, query: FieldValues) -> Reply[types.LogPage]:
    """Read the replicated log, with payloads truncated.

    It has only applied entries, and no values of `meta`.
    """
    await call.service.record_read(recorded_reads.OF_LOG)
    replica, has_events = call.service.replica, query[WITH_EVENTS]
    raw = replica.entries(
        query.get(FROM_INDEX, None),
        before_index=query.get(BEFORE_INDEX, None),
        limit=queries.limit_of(query),
        has_events=has_events,
    )
    serialize = partial(_serialize_entry, call.service, has_events=has_events)
    entries = await time_slices.convert_all(serialize, await run_on_thread(raw.views))
    return Reply({"entries": entries, "first": raw.first, "last": raw.last})


def _serialize_entry(service: Service, view: EntryView, *, has_events: bool) -> types.LogEntry:
    commit_seconds = service.replica.commit_seconds(view.index)
    entry: types.LogEntry = {
        "index": view.index,
        "term": view.term,
        "time": view.cluster_time_ms,
        "wall_time": timestamps.format_ms(view.wall_time_ms),
        "commit_seconds": None if commit_seconds is None else round(commit_seconds, 5),
        "commands": list(view.commands),
    }
    if has_events:
        entry["events"] = _events_of_entry(view)
    return entry


def _events_of_entry(view: EntryView) -> list[dict[str, object]] | None:
    if view.events is None:
        return None
    events = [serialize_in_entry(event) for event in view.events]
    if view.events_left_out:
        events.append({"kind": "more", "count": view.events_left_out})
    return events


# Changes.


def _read_address(value: object) -> str:
    if isinstance(value, str) and re.fullmatch(_ADDRESS, value):
        port = int(value.rpartition(":")[2])
        if 1 <= port <= _PORT_MAX:
            return value
    actual = field_types.format_value(value)
    raise field_types.refused(f"must be host:port such as 127.0.0.1:7600, not {actual}")


NODE_ID = Field("id", field_types.name(), "The id of the new node.", is_required=True)
RAFT = Field(
    "raft",
    field_types.Check(_read_address, {"type": "string", "pattern": f"^{_ADDRESS}$"}),
    "The address, as `host:port`, at which the other nodes reach the new node.",
    is_required=True,
)
WAIT = Field(
    "wait",
    field_types.wait_seconds,
    "Seconds to wait until the new node has caught up and become a voter; 60 at most.",
    default=WAIT_SECONDS_MAX,
)
TO = Field(
    "to",
    field_types.name(),
    "The id of the new leader; if omitted, the member with the most complete log.",
)
MEMBER = Shape("NewMember", NODE_ID, RAFT, WAIT)
LEADER = Shape("NewLeader", TO)
MISSING_ID = Field("id", field_types.name(), "The id of the missing member.", is_required=True)
MISSING = Shape("MissingMember", MISSING_ID)
_CHANGE_PROBLEMS = ("member_unknown", "change_refused")


@resource.route(
    "POST",
    "/cluster/members",
    roles=ADMIN,
    scope=ALL_QUEUES,
    retry=RetrySafety.NEVER,
    is_audited=True,
    body=fields_of(MEMBER),
    problems=["change_refused"],
)
async def add_member(call: Call, body: FieldValues) -> Reply[types.Success]:
    """Add a running node to the cluster.

    It becomes a voter once it has caught up. If that takes longer than a request may wait, repeat
    the request for as long as the leader's `GET /cluster` shows the node as `joining`.
    """
    wait_seconds = min(body[WAIT] / 1000, WAIT_SECONDS_MAX) + _GRACE_SECONDS
    await call.service.announce()
    await call.service.replica.add_member(body[NODE_ID], body[RAFT], timeout_seconds=wait_seconds)
    await call.service.note_change("member added", body[NODE_ID])
    return _success_reply(call)


@resource.route(
    "DELETE",
    "/cluster/members/{id}",
    roles=ADMIN,
    scope=ALL_QUEUES,
    retry=RetrySafety.NEVER,
    is_audited=True,
    problems=_CHANGE_PROBLEMS,
)
async def remove_member(call: Call, node_id: str) -> Reply[types.Success]:
    """Remove a node from the cluster."""
    await call.service.announce_repair()
    await call.service.replica.remove_member(node_id, timeout_seconds=PROPOSE_TIMEOUT_SECONDS)
    await call.service.note_change("member removed", node_id)
    return _success_reply(call)


@resource.route(
    "POST",
    "/cluster/leader",
    roles=ADMIN,
    scope=ALL_QUEUES,
    retry=RetrySafety.NEVER,
    is_audited=True,
    body=fields_of(LEADER),
    problems=_CHANGE_PROBLEMS,
)
async def change_leader(call: Call, body: FieldValues) -> Reply[types.Success]:
    """Transfer leadership to another node."""
    await call.service.announce_repair()
    await call.service.replica.change_leader(body.get(TO, None))
    await call.service.note_change("leadership transferred", body.get(TO, None))
    return _success_reply(call)


@resource.route(
    "POST",
    "/cluster/upgrade",
    roles=ADMIN,
    scope=ALL_QUEUES,
    retry=RetrySafety.ALWAYS,
    is_audited=True,
    body=EMPTY_BODY,
    problems=["change_refused"],
)
async def upgrade_cluster(call: Call) -> Reply[types.Success]:
    """Enable the features of the newest version. After that, no node can run an older version."""
    await call.service.replica.upgrade()
    await call.service.note_change("rules upgraded")
    return _success_reply(call)


@resource.route(
    "POST",
    "/cluster/continue-without",
    roles=ADMIN,
    scope=ALL_QUEUES,
    retry=RetrySafety.ALWAYS,
    is_audited=True,
    body=fields_of(MISSING),
    problems=_CHANGE_PROBLEMS,
)
async def continue_without(call: Call, body: FieldValues) -> Reply[types.Success]:
    """Let nodes whose disks are older copies vote without a member that will never return. Tasks
    that only this member has are lost.

    This needs no leader.
    """
    await call.service.announce_repair()
    call.service.replica.continue_without(body[MISSING_ID])
    return _success_reply(call)


def _success_reply(call: Call) -> Reply[types.Success]:
    """The response to a successful change. This node may not have applied the change yet."""
    status = call.service.replica.status()
    return succeeded(Committed(None, status.applied_index, status.term))


# The time, the caller's permissions, and the probes of this process.


@resource.get("/time", roles=ALL, scope=OWN_QUEUES)
async def get_time(call: Call) -> Reply[types.CurrentTime]:
    """Get the cluster's time, for `debounce_at`."""
    replica = call.service.replica
    await replica.wait_readable(FRESH.consistency, FRESH.min_index, call.service.timeout_seconds)
    return Reply({"unix_microseconds": replica.date_us()})


@resource.get("/access", roles=ALL, scope=OWN_QUEUES)
async def get_access(call: Call) -> Reply[types.Access]:
    """Get the name and permissions of the caller's token."""
    caller, authenticator = current_caller(), call.service.authenticator
    access: types.Access = {
        "needs_token": not authenticator.is_open,
        "name": None if caller is None else caller.name,
        "roles": [role.value for role in ALL if caller is None or role in caller.roles],
        "queues": None if caller is None or caller.queues is None else list(caller.queues),
        "warning": authenticator.warning,
        "cluster_name": call.service.shared.cluster_name,
        "monitor_meta": list(call.service.shared.monitor_meta),
    }
    if caller is not None and caller.grants:
        access["grants"] = [
            {"roles": [role.value for role in roles], "queues": list(queues) if queues else None}
            for roles, queues in caller.grants
        ]
    if caller is not None and (signed := authenticator.signed.describe(caller)):
        access["signed"] = signed
    return Reply(access)


@resource.get("/livez", roles=OPEN, scope=OWN_QUEUES, query=IGNORED_QUERY)
async def livez(_call: Call) -> Reply[types.Life]:
    """Check that the process responds."""
    return Reply({"status": "alive"})


@resource.get("/readyz", roles=OPEN, scope=OWN_QUEUES, query=IGNORED_QUERY, statuses=[200, 503])
async def readyz(call: Call) -> Reply[types.Readiness]:
    """Check that the node is up to date and sees a quorum."""
    reason = call.service.readiness.unready_reason()
    if reason is None:
        return Reply({"status": "ready"})
    readiness: types.Readiness = {"status": "not ready", "reason": reason}
    if (trouble := call.service.replica.status().trouble) and trouble.traceback:
        readiness["traceback"] = trouble.traceback
    return Reply(readiness, 503, RETRY_LATER)
