"""Handlers for `/cluster`, `/health`, `/livez` and `/readyz`.

Reads show this node's own view and need no quorum. Any node accepts membership changes, leadership
transfers and upgrades, and the leader carries them out. If a change has already been made, a
repeated request for it succeeds.
"""

from __future__ import annotations

import re

from quorate.cluster.results import PROPOSE_TIMEOUT_SECONDS, Committed
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.tasks.queries import GetCounts
from quorate.gateway.access.permits import check_all_queues
from quorate.gateway.schema import field_types, queries, requests, serializers, timestamps
from quorate.gateway.schema.fields import Field, Shape
from quorate.gateway.schema.outcomes import write_headers
from quorate.gateway.schema.problems import RETRY_LATER, Problem
from quorate.gateway.schema.queries import STALE
from quorate.gateway.schema.requests import WAIT_SECONDS_MAX
from quorate.gateway.server import turns
from quorate.gateway.server.calls import Call, Reply
from quorate.gateway.server.member_views import url_of
from quorate.gateway.wire.ids import wall_ms
from quorate.gateway.wire.offload import aside

_ADDRESS = r"(\[[0-9A-Fa-f:.]{2,45}\]|[^\s:/\[\]]{1,253}):[0-9]{1,5}"
_PORT_MAX = 65_535
_ID_CHARACTERS_MAX = 128
_GRACE_SECONDS = 2.0  # Extra time for the leader to report why a change failed.


def _read_address(value: object) -> str:
    if isinstance(value, str) and re.fullmatch(_ADDRESS, value):
        port = int(value.rpartition(":")[2])
        if 1 <= port <= _PORT_MAX:
            return value
    shown = field_types.shown(value)
    raise field_types.refused(f"must be host:port such as 127.0.0.1:7600, not {shown}")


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


def _done(call: Call) -> Reply:
    """Build the response to a successful cluster change.

    This node may not have applied the change yet.
    """
    status = call.service.replica.status()
    shown = Committed(None, status.applied_index, status.term)
    return Reply({"success": True}, headers=write_headers(shown))


async def add(call: Call) -> Reply:
    """`POST /cluster/members`: add a running node. It becomes a voter once it has caught up."""
    queries.nothing(call.query)
    members = await call.parse(lambda body: MEMBER.read(body.value))
    members.close()
    wait_seconds = min(members[WAIT] / 1000, WAIT_SECONDS_MAX) + _GRACE_SECONDS
    replica = call.service.replica
    await replica.add_member(members[NODE_ID], members[RAFT], timeout_seconds=wait_seconds)
    await call.service.note_change("member added", members[NODE_ID])
    return _done(call)


async def remove(call: Call) -> Reply:
    """`DELETE /cluster/members/{id}`: remove a node, which then no longer votes."""
    queries.nothing(call.query)
    node_id = call.path["id"]
    if len(node_id) > _ID_CHARACTERS_MAX:
        raise Problem("member_unknown", f"{node_id[:64]!r}… is not a member")
    replica = call.service.replica
    await replica.remove_member(node_id, timeout_seconds=PROPOSE_TIMEOUT_SECONDS)
    await call.service.note_change("member removed", node_id)
    return _done(call)


async def lead(call: Call) -> Reply:
    """`POST /cluster/leader`: transfer leadership without losing a write."""
    queries.nothing(call.query)
    members = await call.parse(lambda body: LEADER.read(body.value), empty={})
    members.close()
    await call.service.replica.change_leader(members.get(TO, None))
    await call.service.note_change("leadership transferred", members.get(TO, None))
    return _done(call)


async def upgrade(call: Call) -> Reply:
    """`POST /cluster/upgrade`: enable the newest version's features. This prevents downgrades."""
    queries.nothing(call.query)
    await call.parse(lambda body: requests.nothing(body.value), empty={})
    await call.service.replica.upgrade()
    await call.service.note_change("rules upgraded")
    return _done(call)


async def continue_without(call: Call) -> Reply:
    """`POST /cluster/continue-without`: stop waiting for a member. This needs no leader."""
    queries.nothing(call.query)
    members = await call.parse(lambda body: MISSING.read(body.value))
    members.close()
    call.service.replica.continue_without(members[MISSING_ID])
    return _done(call)


async def health(call: Call) -> Reply:
    """`GET /health`: a summary for people and simple clients; 503 without a quorum."""
    status = call.service.replica.status()
    counts = (await call.service.read(GetCounts(), STALE)).value
    page = {
        "status": "healthy" if status.has_quorum else "unhealthy",
        "gateway": status.node_id,
        "workers": counts.workers_active,
        "pending_tasks": dict(counts.by_status)[TaskStatus.PENDING],
        "completed_tasks": counts.completed_ever,
        "timestamp": timestamps.written(wall_ms()),
        "leader": status.leader,
        "term": status.term,
    }
    return Reply(page) if status.has_quorum else Reply(page, 503, RETRY_LATER)


async def cluster(call: Call) -> Reply:
    """`GET /cluster`: members and log positions, as this node sees them."""
    return Reply(_own_view(call))


async def nodes(call: Call) -> Reply:
    """`GET /cluster/nodes`: each node's answer to `GET /cluster`, or the error if it gave none."""
    queries.nothing(call.query)
    replica, own_view = call.service.replica, _own_view(call)
    shown = {
        view.id: {"id": view.id, "url": view.url, "cluster": view.answer, "error": view.error}
        for view in await call.service.member_views.ask()
    }
    for member in replica.status().members:
        if member.id == replica.node_id:
            own = {"url": url_of(member), "cluster": own_view, "error": None}
            shown[member.id] = {"id": member.id, **own}
    return Reply({"nodes": [shown[id_] for id_ in sorted(shown)]})


async def history(call: Call) -> Reply:
    """`GET /cluster/history`: the last hour's throughput and elections, as this node saw them."""
    check_all_queues()
    queries.nothing(call.query)
    return Reply(call.service.recorder.history.shown())


def _own_view(call: Call) -> dict[str, object]:
    replica, syncs = call.service.replica, call.service.recorder.recent_syncs()
    return serializers.cluster(replica.status(), replica.usage(), syncs)


async def cluster_log(call: Call) -> Reply:
    """`GET /cluster/log`: applied log entries, with truncated payloads and no `meta` values."""
    check_all_queues()
    wanted = queries.log_page(call.query)
    raw = call.service.replica.entries(
        wanted.from_index,
        before_index=wanted.before_index,
        limit=wanted.limit,
        has_events=wanted.has_events,
    )
    entries = await aside(raw.views)
    commit_seconds = call.service.replica.commit_seconds
    shown = await turns.each(
        lambda entry: serializers.log_entry(
            entry, commit_seconds(entry.index), has_events=wanted.has_events
        ),
        entries,
    )
    return Reply({"entries": shown, "first": raw.first, "last": raw.last})


async def livez(_call: Call) -> Reply:
    """`GET /livez`: the process responds. Nothing else is checked."""
    return Reply({"status": "alive"})


async def readyz(call: Call) -> Reply:
    """`GET /readyz`: whether this node is up to date and sees a quorum."""
    reason = call.service.readiness.why_not()
    if reason is None:
        return Reply({"status": "ready"})
    return Reply({"status": "not ready", "reason": reason}, 503, RETRY_LATER)
