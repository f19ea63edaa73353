"""`/workers`: their sessions, heartbeats, and requests for tasks."""

from __future__ import annotations

from dataclasses import replace

from prometheus_client.core import Metric

from quorate.base.values.constants import (
    ASYNC_SLOTS,
    WORKER_TYPES_MAX,
)
from quorate.base.values.rule_versions import ONCE_TYPES_FROM
from quorate.cluster.state_machine.read_only.problems.remaining import CountRemaining, Remaining
from quorate.cluster.state_machine.scheduling.commands import (
    Drain,
    Heartbeat,
    Leave,
)
from quorate.cluster.state_machine.scheduling.queries import GetWorker, ListWorkers, WorkerView
from quorate.cluster.state_machine.tasks.queries import GetCounts
from quorate.gateway import time_slices
from quorate.gateway.access.roles import MONITOR, OPERATE, WORK
from quorate.gateway.access.scopes import unknown_worker
from quorate.gateway.delivery.lease_reads import with_arriving, with_overrun
from quorate.gateway.delivery.leases import serialize_lease
from quorate.gateway.delivery.long_poll import PollRequest
from quorate.gateway.delivery.registrations import enable
from quorate.gateway.delivery.worker_push import Offering
from quorate.gateway.resources.search_steps import end_of_search, run_count
from quorate.gateway.resources.task_types import allowed_for_worker, not_in_effect
from quorate.gateway.resources.worker_requests import (
    ARRIVING_AFTER,
    BLOCKED_SLOTS,
    HEARTBEAT,
    LEASE_TOKENS,
    OFFER,
    OVERRUN_SECONDS,
    PLACES,
    POLL,
    REGISTRATION,
    STARTING,
    Registration,
    distinct,
    offering_of,
    poll_of,
    registration_in,
)
from quorate.gateway.routing.calls import BodyParser, Call, FrameCall
from quorate.gateway.routing.resource import (
    CALL,
    EMPTY_BODY,
    LOCATION,
    OWN_QUEUES,
    Resource,
    fields_of,
    path_id,
)
from quorate.gateway.schema import metrics, queries
from quorate.gateway.schema.outcomes import or_404, read_headers, succeeded, unknown, write_headers
from quorate.gateway.schema.queries import (
    IGNORED_QUERY,
    READING,
    PageRequest,
    Reading,
)
from quorate.gateway.schema.responses import Reply
from quorate.gateway.server.registering import registering
from quorate.gateway.server.service import Service
from quorate.protocol import types
from quorate.protocol.validation.field_types import number
from quorate.protocol.validation.fields import FieldValues
from quorate.protocol.wire import timestamps
from quorate.protocol.wire.retry_safety import RetrySafety

resource = Resource("/workers", key=path_id("worker_unknown"))

HEARTBEATS_PER_LEASE = 3  # Two heartbeats in a row may be lost before the lease expires.
PAGING = queries.paging_by_number("w", limit=queries.LIST_LIMIT_MAX)
_SESSION_PROBLEMS = ("worker_unknown", "worker_lost")


@resource.get("", roles=MONITOR, scope=OWN_QUEUES, query=PAGING.query)
async def list_workers(call: Call, page: PageRequest[int]) -> Reply[types.WorkerPage]:
    """List workers. Lost workers stay listed for an hour."""
    result = await call.service.read(ListWorkers(page.limit, page.cursor), page.reading)
    workers = await time_slices.convert_all(_serialize_worker, result.value.workers)
    cursor = PAGING.format_cursor(result.value.next)
    return Reply(
        {"workers": workers, "count": len(workers), "next": cursor},
        headers=read_headers(result, page.reading),
    )


@resource.route(
    "POST",
    "",
    roles=WORK,
    scope=OWN_QUEUES,
    retry=RetrySafety.IF_NAMED,
    is_audited=True,
    body=BodyParser(REGISTRATION, registration_in, uses_rules=True),
    statuses=[201],
    problems=["worker_lost", "id_conflict"],
    response_headers=LOCATION,
)
async def register(call: Call, registration: Registration) -> Reply[types.Session]:
    """Register a worker, which starts its session."""
    session, options = registration
    if call.service.rules < ONCE_TYPES_FROM:
        session = replace(session, once_types=())
    allowed = None if options is None else allowed_for_worker(call, options)
    async with registering(call.service.replica, allowed, session.worker_id):
        committed = await call.service.propose(session)
    lease_ms = round(call.service.lease_seconds * 1000)
    registered: types.Session = {
        "worker_id": committed.reply.worker_id,
        "lease_seconds": number(lease_ms),
        "heartbeat_seconds": number(lease_ms // HEARTBEATS_PER_LEASE),
        "ahead_types": WORKER_TYPES_MAX,
    }
    if options and allowed != options and (ignored := not_in_effect(call, options.options)):
        registered["ignored_options"] = ignored
    headers = write_headers(committed) | {"Location": f"/workers/{committed.reply.worker_id}"}
    return Reply(registered, 201, headers)


@resource.get("/{id}", roles=MONITOR, scope=OWN_QUEUES, query=READING, problems=["worker_unknown"])
async def get_worker(call: Call, worker_id: str, reading: Reading) -> Reply[types.Worker]:
    """Get a worker."""
    result = await call.service.read(GetWorker(worker_id), reading)
    headers = read_headers(result, reading)
    view = or_404(result.value, "worker", worker_id, headers)
    return Reply(_serialize_worker(view), headers=headers)


@resource.get(
    "/{id}/work", roles=WORK, scope=OWN_QUEUES, query=READING, problems=["worker_unknown"]
)
async def get_worker_work(call: Call, worker_id: str, reading: Reading) -> Reply[types.WorkerWork]:
    """Tell whether a worker still has work, and otherwise count the tasks that remain for it."""
    result = await call.service.read(GetWorker(worker_id), reading)
    headers = read_headers(result, reading)
    if result.value is None:
        raise unknown("worker", worker_id, headers)
    census = await run_count(call.service, CountRemaining(worker_id), end_of_search())
    outlook: Remaining = census.result
    if not outlook.is_known:
        raise unknown("worker", worker_id, headers)
    counts = outlook.counts
    remaining: types.RemainingTasks = {
        "delayed": counts["delayed"],
        "retrying": counts["retrying"],
        "blocked": counts["blocked"],
        "paused": counts["paused"],
        "behind_key": counts["behind_key"],
        "over_limit": counts["over_limit"],
    }
    work: types.WorkerWork = {
        "in_maintenance": outlook.in_maintenance,
        "remaining": None if outlook.has_work else remaining,
    }
    return Reply(work, headers=headers)


@resource.route(
    "POST",
    "/{id}/drain",
    roles=OPERATE,
    scope=OWN_QUEUES,
    retry=RetrySafety.ALWAYS,
    is_audited=True,
    body=EMPTY_BODY,
    problems=_SESSION_PROBLEMS,
)
async def drain(call: Call, worker_id: str) -> Reply[types.Draining]:
    """Drain a worker: it finishes its tasks and gets no new ones."""
    committed = await call.service.propose(Drain(worker_id))
    running = list(committed.reply.task_ids)
    return Reply({"success": True, "current_tasks": running}, headers=write_headers(committed))


@resource.route(
    "POST",
    "/{id}/stopping",
    roles=WORK,
    scope=OWN_QUEUES,
    retry=RetrySafety.ALWAYS,
    is_audited=False,
    body=EMPTY_BODY,
    problems=_SESSION_PROBLEMS,
)
async def announce_stop(call: Call, worker_id: str) -> Reply[types.Success]:
    """Drain a worker that was told to stop. If it is lost from now on, no task is blamed."""
    return succeeded(await call.service.propose(Drain(worker_id, is_stopping=True)))


@resource.route(
    "DELETE",
    "/{id}",
    roles=WORK,
    scope=OWN_QUEUES,
    retry=RetrySafety.ALWAYS,
    is_audited=False,
    problems=_SESSION_PROBLEMS,
)
async def leave(call: Call, worker_id: str) -> Reply[types.Success]:
    """Deregister a worker; its tasks return to their queues."""
    return succeeded(await call.service.propose(Leave(worker_id)))


@resource.route(
    "POST",
    "/{id}/lease",
    roles=WORK,
    scope=OWN_QUEUES,
    retry=RetrySafety.ALWAYS,
    is_audited=False,
    body=BodyParser(POLL, lambda body: poll_of(body.value)),
    problems=_SESSION_PROBLEMS,
)
async def lease(call: Call, worker_id: str, request: PollRequest) -> Reply[types.Leases]:
    """Lease tasks to a worker. If there are none, the request waits."""
    service = call.service
    await service.check_worker(worker_id)
    await enable(service.replica, worker_id, request.abilities, service.timeout_seconds)
    async with service.while_visible(GetWorker(worker_id), unknown_worker(worker_id)):
        committed = await service.polls.lease(worker_id, request, service.timeout_seconds)
    tasks = await time_slices.convert_all(serialize_lease, committed.reply)
    return Reply({"tasks": tasks}, headers=write_headers(committed))


@resource.route(
    CALL,
    "/{id}",
    roles=WORK,
    scope=OWN_QUEUES,
    retry=RetrySafety.NEVER,
    is_audited=False,
    body=BodyParser(OFFER, offering_of),
    query=IGNORED_QUERY,
)
async def offer(call: Call, worker_id: str, offering: Offering) -> Reply[types.Offer]:
    """Push tasks to a worker over this connection from now on."""
    assert isinstance(call, FrameCall), "the route is served only over /connect"
    service = call.service
    await service.check_worker(worker_id)
    index = await service.sessions.offer(worker_id, offering, call.buffer, service.timeout_seconds)
    await enable(service.replica, worker_id, offering.abilities, service.timeout_seconds)
    offered: types.Offer = {
        "success": True,
        "complete_batch": True,
        "arriving_after": True,
        "ahead_timeouts": True,
    }
    if offering.batching:
        offered["batches"] = True
    return Reply(offered, headers={"Quorate-Applied-Index": str(index)})


@resource.route(
    "POST",
    "/{id}/heartbeat",
    roles=WORK,
    scope=OWN_QUEUES,
    retry=RetrySafety.ALWAYS,
    is_audited=False,
    body=fields_of(HEARTBEAT),
    problems=_SESSION_PROBLEMS,
)
async def heartbeat(call: Call, worker_id: str, body: FieldValues) -> Reply[types.Orders]:
    """Renew a worker's session and the listed leases.

    The response tells the worker which tasks to stop.
    """
    service, tokens = call.service, distinct(body[LEASE_TOKENS])
    if body.has(STARTING):
        starting = distinct(body[STARTING])
        command = Heartbeat(worker_id, starting, service.node_id, names_leases=False)
    else:
        held = with_arriving(service.replica, worker_id, tokens, body.get(ARRIVING_AFTER, None))
        command = Heartbeat(worker_id, held, service.node_id, blocked_slots=body[BLOCKED_SLOTS])
        command = with_overrun(command, body[OVERRUN_SECONDS] * 1000)
        if body[PLACES]:
            command = replace(command, places=tuple(body[PLACES].items()))
    committed = await service.propose(await service.replica.idle_heartbeats.wait_for_round(command))
    offered = service.sessions.abilities_of(worker_id)  # An idle worker makes no further offer.
    await enable(service.replica, worker_id, offered, service.timeout_seconds)
    renewed = committed.reply
    orders = types.Orders(cancel=list(renewed.cancel), lost=list(renewed.lost), drain=renewed.drain)
    if renewed.overdue:
        orders["overdue"] = list(renewed.overdue)
    return Reply(orders, headers=write_headers(committed))


@resource.metrics
def _metrics(service: Service) -> list[Metric]:
    counts = service.replica.machine.answer(GetCounts())
    return [
        metrics.gauge("workers_active", "Workers with an active session.", counts.workers_active),
        metrics.gauge(
            "worker_slots_blocked",
            "Blocked slots of active workers. A slot is blocked if its handler keeps running after "
            "it was cancelled or timed out.",
            counts.slots_blocked,
        ),
    ]


def _serialize_worker(view: WorkerView) -> types.Worker:
    return {
        "id": view.id,
        "name": view.name,
        "status": view.status.value,
        "queues": list(view.queues),
        "types": list(view.types),
        "tags": list(view.tags),
        "slots": view.slots,
        "slots_used": view.slots_used,
        "async_slots": ASYNC_SLOTS if view.async_types else 0,
        "async_slots_used": view.async_slots_used,
        "blocked_slots": view.blocked_slots,
        "current_tasks": list(view.current_tasks),
        "running": [
            {"id": id_, "type": type_, "started_at": timestamps.format_ms(started_at_ms)}
            for id_, type_, started_at_ms in view.running
        ],
        "leased_ahead": view.leased_ahead,
        "tasks_processed": view.tasks_processed,
        "attempts_failed": view.attempts_failed,
        "held_back": list(view.held_back),
        "child_processes": view.has_child_processes,
        "round_robin": view.is_round_robin,
        "steps": view.runs_steps,
        "replay": view.replay,
        "large": view.takes_large,
        "code_version": view.code_version,
        "started_at": timestamps.format_ms(view.started_at_ms),
        "last_heartbeat": timestamps.format_ms(view.last_heartbeat_ms),
        "node": view.node,
    }
