"""Reads leases with their bodies (values that are stored in files), for long polls and pushes.

A task whose bodies cannot be read must not keep its worker's slot. It is put back as a task that
could not start: it uses no attempt, is tried again later, and becomes a dead letter in the end.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterator
from dataclasses import replace

from quorate.base.errors import BodyUnavailable, QuorateError
from quorate.base.values.constants import OVERRUN_SECONDS_MAX
from quorate.base.values.payloads import Stored
from quorate.cluster.replica import Replica
from quorate.cluster.state_machine.bodies import BodiesMissing
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.model import HeldLease, Lease
from quorate.cluster.state_machine.scheduling.commands import Heartbeat
from quorate.cluster.state_machine.scheduling.queries import HeldLeases, WorkerLeases
from quorate.cluster.state_machine.tasks.commands import Fail

# How long to wait for bodies, as a share of the heartbeat interval. After a whole interval, a lease
# that has not arrived is revoked, and its task would be the next to be leased again.
BODY_WAIT_SHARE = 0.5

_log = logging.getLogger(__name__)


async def read_leases(replica: Replica, query: WorkerLeases) -> tuple[Lease, ...]:
    """Answer *query* from the state as it is on return, without the leases that cannot be read."""
    seconds = BODY_WAIT_SHARE * replica.machine.heartbeat_ms / 1000
    while True:
        try:
            return await replica.reads.answer(query, seconds)
        except BodyUnavailable as error:
            unreadable = list(_leases_needing(replica.machine, query, frozenset(error.bodies)))
            await asyncio.gather(*[_put_back(replica, lease, error) for lease in unreadable])
        query = _without(query, frozenset(lease.token for lease in unreadable))


def with_arriving(
    replica: Replica, worker_id: str, tokens: tuple[int, ...], after: int | None
) -> tuple[int, ...]:
    """The *tokens* that a worker has listed, and those that are still on their way to it.

    A connection delivers leases in the order of their tokens. While data is still arriving, the
    worker sends the last token that it got as *after*. Later leases are then slow, but not lost.
    An overdue one is left out, or it would count as the timeout of a handler that has never run.
    """
    if after is None or replica.is_out:
        return tokens
    arriving = replica.machine.answer(HeldLeases(worker_id, after))
    timely = (lease.token for lease in arriving if not _is_overdue(replica, lease))
    return tuple(dict.fromkeys((*tokens, *timely)))


def restatement(replica: Replica, worker_id: str, tokens: tuple[int, ...]) -> Heartbeat:
    """The command for the leases that a request for tasks lists. It confirms no timeout."""
    heartbeat = Heartbeat(worker_id, tokens, replica.node_id)
    return with_overrun(heartbeat, OVERRUN_SECONDS_MAX * 1000)


def with_overrun(heartbeat: Heartbeat, overrun_ms: int) -> Heartbeat:
    """Set `overrun_ms`, if the heartbeat lists a lease."""
    if not heartbeat.lease_tokens:
        return heartbeat
    return replace(heartbeat, overrun_ms=overrun_ms)


def _is_overdue(replica: Replica, lease: HeldLease) -> bool:
    run = replica.machine.state.tables.tasks[lease.task_id].run
    return run is not None and run.is_overdue


def _leases_needing(
    machine: StateMachine, query: WorkerLeases, bodies: frozenset[Stored]
) -> Iterator[HeldLease]:
    """The leases of *query* that need one of *bodies*."""
    for lease in machine.answer(HeldLeases(query.worker_id, query.above)):
        if query.skips is not None and query.skips(lease.token):
            continue
        try:  # Read only this lease (skip every other token), to learn which bodies it lacks.
            machine.answer(replace(query, above=lease.token - 1, skips=lease.token.__ne__))
        except BodiesMissing as missing:
            if not bodies.isdisjoint(missing.bodies):
                yield lease


async def _put_back(replica: Replica, lease: HeldLease, cause: BodyUnavailable) -> None:
    _log.error("cannot send task %s to its worker: %s", lease.task_id, cause)
    error = f"body_unavailable: node {replica.node_id} could not read the task's data or steps"
    try:
        await replica.propose(Fail(lease.task_id, lease.token, error, started=False))
    except QuorateError as failure:  # The worker's next heartbeat ends the lease.
        _log.info("putting task %s back failed: %s", lease.task_id, failure)


def _without(query: WorkerLeases, tokens: frozenset[int]) -> WorkerLeases:
    skips = query.skips
    return replace(query, skips=lambda token: token in tokens or bool(skips and skips(token)))
