"""The abilities that workers register, and how a session gains them after a cluster upgrade."""

from __future__ import annotations

from typing import NamedTuple

from quorate.base.values.step_values import FIRST_REPLAY, newest_replay
from quorate.cluster.replica import Replica
from quorate.cluster.state_machine.model import WorkerStatus
from quorate.cluster.state_machine.scheduling.commands import Register
from quorate.cluster.state_machine.scheduling.queries import GetWorker, WorkerView


class Abilities(NamedTuple):
    """What a worker can do beyond running ordinary tasks."""

    runs_steps: bool = False
    takes_large: bool = False
    replay: int = FIRST_REPLAY
    reports_starts: bool = False
    async_types: tuple[str, ...] = ()

    def are_set_on(self, worker: WorkerView) -> bool:
        """Whether *worker* has all of them. `>=` fits the flags too, since True > False."""
        wanted = self._asdict() | {"async_types": self.async_types and ("",)}  # Any will do.
        return all(getattr(worker, name) >= value for name, value in wanted.items())


NO_ABILITIES = Abilities()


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
