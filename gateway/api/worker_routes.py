"""The routes of workers."""

from __future__ import annotations

from quorate.gateway.access.roles import Role
from quorate.gateway.api import (
    workers,
)
from quorate.gateway.api.route import Route, Told
from quorate.gateway.schema import (
    queries,
    request_bodies,
    response_schemas,
    worker_bodies,
)

_SESSION = ("worker_unknown", "worker_lost")


WORKER_ROUTES: tuple[Route, ...] = (
    Route(
        *("workers", "GET", "/workers", workers.list_workers),
        Told(
            "List workers. Lost workers stay listed for an hour.",
            response_schemas.WORKER_PAGE,
            query=queries.ROSTER,
        ),
        roles=(Role.READ,),
    ),
    Route(
        *("register", "POST", "/workers", workers.register),
        Told(
            "Register a worker, which starts its session.",
            response_schemas.SESSION,
            status=201,
            body=worker_bodies.REGISTRATION,
            problems=("worker_lost", "id_conflict"),
        ),
        roles=(Role.WORK,),
    ),
    Route(
        *("worker", "GET", "/workers/{id}", workers.get_worker),
        Told(
            "Get a worker.",
            response_schemas.WORKER,
            query=queries.READING,
            problems=("worker_unknown",),
        ),
        roles=(Role.READ,),
    ),
    Route(
        *("drain", "POST", "/workers/{id}/drain", workers.drain),
        Told(
            "Drain a worker: it finishes its tasks and gets no new ones.",
            response_schemas.DRAINING,
            body=request_bodies.NOTHING,
            problems=_SESSION,
        ),
        roles=(Role.OPERATE,),
    ),
    Route(
        *("leave", "DELETE", "/workers/{id}", workers.leave),
        Told(
            "Deregister a worker; its tasks return to their queues.",
            response_schemas.SUCCESS,
            problems=_SESSION,
        ),
        roles=(Role.WORK,),
    ),
    Route(
        *("lease", "POST", "/workers/{id}/lease", workers.lease),
        Told(
            "Lease tasks to a worker. If there are none, the request waits.",
            response_schemas.LEASES,
            body=worker_bodies.WISH,
            problems=_SESSION,
        ),
        roles=(Role.WORK,),
    ),
    Route(
        *("heartbeat", "POST", "/workers/{id}/heartbeat", workers.heartbeat),
        Told(
            "Renew a worker's session and the listed leases.",
            response_schemas.ORDERS,
            body=worker_bodies.HEARTBEAT,
            problems=_SESSION,
        ),
        roles=(Role.WORK,),
    ),
)
