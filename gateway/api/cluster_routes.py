"""The routes for the cluster and its nodes, and the routes that stream their response."""

from __future__ import annotations

from quorate.gateway.access.roles import ALL, OPEN, Role
from quorate.gateway.api import (
    access,
    backup,
    cluster,
    events,
    metrics,
)
from quorate.gateway.api.events import EVENTS
from quorate.gateway.api.route import Route, Stream, Told
from quorate.gateway.schema import (
    cluster_responses,
    queries,
    request_bodies,
    response_schemas,
)
from quorate.gateway.server.streams import EVENT_STREAM

_NODE = {"id": cluster.NODE_ID.check}


CLUSTER_ROUTES: tuple[Route, ...] = (
    Route(
        *("health", "GET", "/health", cluster.health),
        Told(
            "Get a health summary of the cluster, as this node sees it.",
            cluster_responses.HEALTH,
            also=(503,),
        ),
        roles=(Role.READ,),
    ),
    Route(
        *("cluster", "GET", "/cluster", cluster.cluster),
        Told(
            "Get the cluster's members and log positions, as this node sees them.",
            cluster_responses.CLUSTER,
        ),
        roles=(Role.READ,),
    ),
    Route(
        *("nodes", "GET", "/cluster/nodes", cluster.nodes),
        Told("Get each node's own view of the cluster.", cluster_responses.NODES),
        roles=(Role.READ,),
    ),
    Route(
        *("cluster_history", "GET", "/cluster/history", cluster.history),
        Told("Get the throughput and the elections of the last hour.", cluster_responses.HISTORY),
        roles=(Role.READ,),
    ),
    Route(
        *("cluster_log", "GET", "/cluster/log", cluster.cluster_log),
        Told(
            "Read the replicated log, with payloads truncated.",
            cluster_responses.LOG_PAGE,
            query=queries.LOG_PAGE,
            problems=("entries_gone",),
        ),
        roles=(Role.READ,),
    ),
    Route(
        *("add_member", "POST", "/cluster/members", cluster.add),
        Told(
            "Add a running node to the cluster.",
            response_schemas.SUCCESS,
            body=cluster.MEMBER,
            problems=("change_refused",),
        ),
        roles=(Role.ADMIN,),
    ),
    Route(
        *("remove_member", "DELETE", "/cluster/members/{id}", cluster.remove),
        Told(
            "Remove a node from the cluster.",
            response_schemas.SUCCESS,
            path=_NODE,
            problems=("member_unknown", "change_refused"),
        ),
        roles=(Role.ADMIN,),
    ),
    Route(
        *("change_leader", "POST", "/cluster/leader", cluster.lead),
        Told(
            "Transfer leadership to another node.",
            response_schemas.SUCCESS,
            body=cluster.LEADER,
            problems=("member_unknown", "change_refused"),
        ),
        roles=(Role.ADMIN,),
    ),
    Route(
        *("upgrade_cluster", "POST", "/cluster/upgrade", cluster.upgrade),
        Told(
            "Enable the features of the newest version. After that, no node can run an older "
            "version.",
            response_schemas.SUCCESS,
            body=request_bodies.NOTHING,
            problems=("change_refused",),
        ),
        roles=(Role.ADMIN,),
    ),
    Route(
        *("continue_without", "POST", "/cluster/continue-without", cluster.continue_without),
        Told(
            "Let nodes whose disks are older copies vote without a member that is gone for good. "
            "Tasks that only this member has are lost.",
            response_schemas.SUCCESS,
            body=cluster.MISSING,
            problems=("member_unknown", "change_refused"),
        ),
        roles=(Role.ADMIN,),
    ),
    Route(
        *("access", "GET", "/access", access.show),
        Told("Get the name and permissions of the caller's token.", cluster_responses.ACCESS),
        roles=ALL,
    ),
    Route(
        *("livez", "GET", "/livez", cluster.livez),
        Told("Check that the process responds.", cluster_responses.LIFE),
        roles=OPEN,
    ),
    Route(
        *("readyz", "GET", "/readyz", cluster.readyz),
        Told(
            "Check that the node is up to date and sees a quorum.",
            cluster_responses.READINESS,
            also=(503,),
        ),
        roles=OPEN,
    ),
)

STREAMS: tuple[Stream, ...] = (
    Stream(
        *("/events", events.follow, "Stream task and worker events as server-sent events."),
        *(EVENT_STREAM, EVENTS, ("events_gone", "overloaded")),
        roles=(Role.READ,),
    ),
    Stream(
        *("/cluster/backup", backup.download, "Download a consistent copy of all data."),
        *(
            backup.MEDIA,
            queries.NOTHING,
            ("backup_failed", "no_quorum", "not_caught_up", "overloaded"),
        ),
        roles=(Role.ADMIN,),
    ),
    Stream(
        *("/metrics", metrics.scrape, "Get this node's metrics for Prometheus.", "text/plain"),
        roles=(Role.READ,),
    ),
)
