"""Stores the options of task types that a worker sends with its registration."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from quorate.cluster.replica import Replica
from quorate.cluster.state_machine.model import WorkerStatus
from quorate.cluster.state_machine.scheduling.commands import SetTypeOptions
from quorate.cluster.state_machine.scheduling.queries import GetWorker
from quorate.gateway.schema.outcomes import after_step
from quorate.gateway.server.auditing import audited


@asynccontextmanager
async def registering(
    replica: Replica, command: SetTypeOptions | None, worker_id: str
) -> AsyncIterator[None]:
    """Store the options, if any, of the worker that the body of this context registers.

    They are stored first, so that they apply once the worker is listed. The options of a lost
    worker, whose registration will be refused, are ignored.

    Raises:
        QuorateError: see `Replica.propose`; storing the same options again is safe.
    """
    worker = None if command is None else replica.machine.answer(GetWorker(worker_id))
    if command is None or (worker is not None and worker.status is WorkerStatus.LOST):
        yield
        return
    await replica.propose(audited(command))
    with after_step("the options of the task types were stored"):
        yield
