"""Store what workers register besides their sessions: options of types, and their abilities."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import NamedTuple

from quorate.cluster.replica import Replica
from quorate.cluster.state_machine.model import WorkerStatus
from quorate.cluster.state_machine.scheduling.commands import Register, SetTypeOptions
from quorate.cluster.state_machine.scheduling.queries import GetWorker, WorkerView
from quorate.cluster.state_machine.step_values import FIRST_REPLAY, newest_replay
from quorate.gateway.schema.outcomes import after_step
from quorate.gateway.server.auditing import audited


class Abilities(NamedTuple):
    """What a worker can do beyond running ordinary tasks."""

    runs_steps: bool = False
    takes_large: bool = False
    replay: int = FIRST_REPLAY

    def are_set_on(self, worker: WorkerView) -> bool:
        """Whether *worker* has all of them. `>=` fits the flags too, since True > False."""
        return all(getattr(worker, name) >= value for name, value in self._asdict().items())


NO_ABILITIES = Abilities()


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


async def enable(replica: Replica, worker_id: str, abilities: Abilities, seconds: float) -> None:
    """Store the abilities that a worker's session lacks, as far as the cluster's rules have them.

    A session lacks some if it began before the rules were raised.

    Raises:
        QuorateError: see `Replica.propose`; it is safe to repeat.
    """
    worker = None if abilities == NO_ABILITIES else replica.machine.answer(GetWorker(worker_id))
    if worker is None or worker.status is WorkerStatus.LOST:
        return
    replay = min(abilities.replay, newest_replay(replica.machine.version))
    supported = abilities._replace(replay=replay)
    if not supported.are_set_on(worker):
        served = (worker.queues, worker.types, worker.tags)
        again = Register(
            worker_id, worker.name, *served, worker.slots, worker.node, **supported._asdict()
        )
        await replica.propose(again, timeout_seconds=seconds)
