"""Handlers for `/workers`: register, lease tasks, send heartbeats, drain, leave, and list."""

from __future__ import annotations

from quorate.cluster.state_machine.scheduling.commands import Drain, Leave
from quorate.cluster.state_machine.scheduling.queries import GetWorker
from quorate.cluster.state_machine.tasks.commands import CompleteBatch
from quorate.cluster.state_machine.tasks.outcomes import BATCHES_FROM
from quorate.gateway.access.permits import is_for_all_queues
from quorate.gateway.access.scopes import unknown_worker
from quorate.gateway.schema import queries, requests, serializers, worker_bodies
from quorate.gateway.schema.field_types import number
from quorate.gateway.schema.outcomes import read_headers, write_headers
from quorate.gateway.schema.problems import Problem
from quorate.gateway.server import turns
from quorate.gateway.server.calls import Body, Call, Reply

HEARTBEATS_PER_LEASE = 3  # Two heartbeats in a row may be lost before the lease expires.


async def list_workers(call: Call) -> Reply:
    """`GET /workers`: a page of workers; lost ones stay listed for an hour."""
    query, reading = queries.roster(call.query)
    answered = await call.service.read(query, reading)
    workers = await turns.each(serializers.worker, answered.value.workers)
    following = queries.cursor_text(queries.WORKERS, answered.value.next)
    page = {"workers": workers, "count": len(workers), "next": following}
    return Reply(page, headers=read_headers(answered, reading))


async def get_worker(call: Call) -> Reply:
    """`GET /workers/{id}`: one worker."""
    reading = queries.reading(call.query)
    worker_id = call.path_id("worker_unknown")
    answered = await call.service.read(GetWorker(worker_id), reading)
    headers = read_headers(answered, reading)
    if answered.value is None:
        raise Problem("worker_unknown", f"there is no worker {worker_id}", headers=headers)
    return Reply(serializers.worker(answered.value), headers=headers)


async def register(call: Call) -> Reply:
    """`POST /workers`: start a session, which heartbeats keep alive."""
    queries.nothing(call.query)
    node, rules, defaults = call.service.node_id, call.service.rules, call.service.defaults
    session, options = await call.parse(
        lambda body: requests.register(body.value, defaults, node=node, rules=rules), empty={}
    )
    if not is_for_all_queues():
        options = None  # They affect all queues, so only a token for all queues may set them.
    async with call.service.type_options.stating(options, session.worker_id):
        committed = await call.service.propose(session)
    lease_ms = round(call.service.lease_seconds * 1000)
    registered = {
        "worker_id": committed.reply.worker_id,
        "lease_seconds": number(lease_ms),
        "heartbeat_seconds": number(lease_ms // HEARTBEATS_PER_LEASE),
    }
    headers = write_headers(committed) | {"Location": f"/workers/{committed.reply.worker_id}"}
    return Reply(registered, 201, headers)


async def lease(call: Call) -> Reply:
    """`POST /workers/{id}/lease`: lease tasks.

    If no task is available, wait for one. If the wait times out, return an empty list.
    """
    queries.nothing(call.query)
    worker_id = call.path_id("worker_unknown")
    wanted = await call.parse(lambda body: requests.wanted(body.value), empty={})
    service = call.service
    await service.check_worker(worker_id)
    async with service.while_visible(GetWorker(worker_id), unknown_worker(worker_id)):
        committed = await service.polls.lease(worker_id, wanted, service.timeout_seconds)
    tasks = serializers.leases(committed.reply)
    return Reply({"tasks": tasks}, headers=write_headers(committed))


async def heartbeat(call: Call) -> Reply:
    """`POST /workers/{id}/heartbeat`: renew the worker's session and leases.

    The response tells the worker which tasks to stop.
    """
    queries.nothing(call.query)
    worker_id = call.path_id("worker_unknown")
    node, rules = call.service.node_id, call.service.rules
    command = await call.parse(
        lambda body: requests.heartbeat(body.value, worker_id=worker_id, node=node, rules=rules),
        empty={},
    )
    committed = await call.service.propose(command)
    renewed = committed.reply
    orders = {"cancel": list(renewed.cancel), "lost": list(renewed.lost), "drain": renewed.drain}
    return Reply(orders, headers=write_headers(committed))


async def complete_batch(call: Call) -> Reply:
    """Store the results of several tasks. This call is available only over the WebSocket."""
    queries.nothing(call.query)
    command = await call.parse(_batch)
    await call.service.check_rules(BATCHES_FROM, "complete_batch")
    committed = await call.service.propose(command)
    return Reply({"refused": list(committed.reply.refused)}, headers=write_headers(committed))


def _batch(body: Body) -> CompleteBatch:
    members = worker_bodies.COMPLETIONS.read(body.value)
    members.close()
    return CompleteBatch(members[worker_bodies.RESULTS], body.written_in.value)


async def drain(call: Call) -> Reply:
    """`POST /workers/{id}/drain`: send no more tasks; the response lists the running ones."""
    queries.nothing(call.query)
    worker_id = call.path_id("worker_unknown")
    await call.parse(lambda body: requests.nothing(body.value), empty={})
    committed = await call.service.propose(Drain(worker_id))
    draining = {"success": True, "current_tasks": list(committed.reply.task_ids)}
    return Reply(draining, headers=write_headers(committed))


async def leave(call: Call) -> Reply:
    """`DELETE /workers/{id}`: end the session now; its tasks return to their queues."""
    queries.nothing(call.query)
    committed = await call.service.propose(Leave(call.path_id("worker_unknown")))
    return Reply({"success": True}, headers=write_headers(committed))
