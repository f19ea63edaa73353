"""Responses about the cluster and its nodes, as JSON Schema."""

from __future__ import annotations

from collections.abc import Mapping

from quorate.cluster.replication.status import Role
from quorate.gateway.access import roles as access_roles
from quorate.gateway.schema.field_types import Schema
from quorate.gateway.schema.response_types import (
    BOOLEAN,
    COUNT,
    MILLISECONDS,
    SECONDS,
    TEXT,
    TIME,
    Answer,
    list_of,
    object_of,
    or_null,
    reference,
)

HEALTH = Answer(
    "Health",
    object_of(
        status={"enum": ["healthy", "unhealthy"]},
        gateway=TEXT,
        workers=COUNT,
        pending_tasks=COUNT,
        completed_tasks=COUNT,
        timestamp=TIME,
        leader=or_null(TEXT),
        term=COUNT,
    ),
)
ACCESS = Answer(
    "Access",
    object_of(
        needs_token=BOOLEAN,
        name=or_null(TEXT),
        roles=list_of({"enum": [role.value for role in access_roles.Role]}),
        queues=or_null(list_of(TEXT)),
        warning=or_null(TEXT),
    ),
)
CLUSTER = Answer(
    "Cluster",
    object_of(
        node_id=TEXT,
        role={"enum": [role.value for role in Role]},
        term=COUNT,
        leader=or_null(TEXT),
        commit_index=COUNT,
        applied_index=COUNT,
        members=list_of(
            object_of(
                id=TEXT,
                raft=TEXT,
                http=or_null(TEXT),
                role={"enum": [*(role.value for role in Role), None]},
                match_index=or_null(COUNT),
                last_contact=or_null(SECONDS),
                reachable=BOOLEAN,
                waits_for=list_of(TEXT),
            )
        ),
        quorum=BOOLEAN,
        state_hash=TEXT,
        cluster_time=MILLISECONDS,
        version=TEXT,
        rules=COUNT,
        upgrade_pending=BOOLEAN,
        clock_error={"type": "number"},
        state_bytes=COUNT,
        state_bytes_max=or_null(COUNT),
        unfinished_bytes=COUNT,
        unfinished_bytes_max=or_null(COUNT),
        disk_bytes=COUNT,
        damaged_files=COUNT,
        lost_backups=COUNT,
        sync_seconds=or_null(SECONDS),
        uptime_seconds=SECONDS,
    ),
)
NODES = Answer(
    "Nodes",
    object_of(
        nodes=list_of(
            object_of(
                id=TEXT,
                url=or_null(TEXT),
                cluster=or_null(reference(CLUSTER)),
                error=or_null(TEXT),
            )
        ),
    ),
)
HISTORY = Answer(
    "History",
    object_of(
        leader_since=TIME,
        until=TIME,
        step_seconds=COUNT,
        steps=object_of(
            submitted=list_of(or_null(COUNT)),
            completed=list_of(or_null(COUNT)),
            failed=list_of(or_null(COUNT)),
            retrying=list_of(or_null(COUNT)),
            waiting=list_of(or_null(COUNT)),
            oldest_seconds=list_of(or_null(SECONDS)),
        ),
        marks=list_of(object_of(time=TIME, kind=TEXT, node=TEXT)),
        queues=object_of(
            until=TIME,
            step_seconds=COUNT,
            waiting={"type": "object", "additionalProperties": list_of(or_null(COUNT))},
        ),
    ),
)
_LOG_ENTRY: Mapping[str, Schema] = {
    "index": COUNT,
    "term": COUNT,
    "time": or_null(MILLISECONDS),
    "wall_time": or_null(TIME),
    "commit_seconds": {
        **or_null(SECONDS),
        "description": "How long a majority took to store the entry. Null unless this node "
        "appended the entry as leader. A leader keeps this value for its last 10,000 entries.",
    },
    "commands": list_of({"type": "object"}),
}
_CAUSED: Schema = {
    **or_null(list_of({"type": "object"})),
    "description": "With `events=true`: the events that the entry caused; null if the node no "
    "longer has them.",
}
LOG_PAGE = Answer(
    "LogPage",
    object_of(
        entries=list_of(
            {**object_of(**_LOG_ENTRY), "properties": {**_LOG_ENTRY, "events": _CAUSED}},
        ),
        first=or_null(COUNT),
        last=or_null(COUNT),
    ),
)
LIFE = Answer("Life", object_of(status={"enum": ["alive"]}))
READINESS = Answer(
    "Readiness",
    {
        "type": "object",
        "properties": {"status": {"enum": ["ready", "not ready"]}, "reason": TEXT},
        "required": ["status"],
    },
)
