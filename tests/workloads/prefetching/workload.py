"""What the simulation runs for prefetched tasks with timeouts, while workers and leaders die."""

from __future__ import annotations

import asyncio
from functools import partial
from itertools import count

from quorate.base.values.new_task import NewTask, Policy
from quorate.chaos.simulation.clients.clients import Client
from quorate.chaos.simulation.faults import generators
from quorate.chaos.simulation.history import Outcome
from quorate.chaos.simulation.workload import Workload, WorkloadProfile
from quorate.cluster.state_machine.model import HeldLease
from quorate.cluster.state_machine.scheduling.commands import Heartbeat, Offer, Register, Renewed
from quorate.cluster.state_machine.scheduling.queries import HeldLeases
from quorate.cluster.state_machine.tasks.commands import Complete, Submit
from tests.workloads.prefetching.invariants import TYPE, TimeoutPromises
from tests.workloads.shapes import NO_COMMON_CLIENTS

TASKS = 6  # For each session of a worker.


class Prefetcher(Client):
    """A worker with one slot. Each task completes, hangs until its timeout, or kills the worker."""

    async def run(self) -> None:
        for number in count():
            await self.rest(self.plan.pause_seconds)
            await self._session(f"{self.name}-{number}")

    def _submission(self, worker_id: str, tag: str) -> Submit:
        policy = Policy(timeout_ms=round(2_000 * self.plan.lease_seconds))
        new = partial(NewTask.of, queue=worker_id, policy=policy, submitted_by=tag)
        return Submit(tuple(new(f"{worker_id}-{n}", TYPE, b"", "text/plain") for n in range(TASKS)))

    async def _session(self, worker_id: str) -> None:
        await self.write_until_known(partial(self._submission, worker_id))
        home = self.pick()
        register = partial(Register, worker_id, queues=(worker_id,), types=(), tags=(), slots=1)
        await self.write_until_known(partial(register, node=home.name), node=home)
        offer = Offer(worker_id, 1, 1, is_standing=True, ahead=((TYPE, 3),), ahead_timeouts=True)
        await self.propose(offer)
        while (held := await self.read(HeldLeases(worker_id))).outcome is Outcome.OK and held.value:
            fate = self.rng.choice(("completes", "completes", "hangs", "kills"))
            if fate == "kills":
                return
            await self._run(worker_id, home.name, held.value[0], hangs=fate == "hangs")

    async def _run(self, worker_id: str, node: str, lease: HeldLease, *, hangs: bool) -> None:
        while hangs:
            beat = await self.write(lambda _tag: Heartbeat(worker_id, (lease.token,), node))
            is_kept = isinstance(beat.value, Renewed) and not beat.value.lost
            if beat.outcome is Outcome.OK and not is_kept:
                return
            await asyncio.sleep(self.plan.lease_seconds / 3)
        await self.write_until_known(
            lambda tag: Complete(lease.task_id, lease.token, self.body(tag))
        )


PREFETCHED = WorkloadProfile(
    "prefetched tasks have timeouts, while workers and leaders are killed",
    (generators.kill, generators.change_leader),
    (1.5, 4.0),
    {
        "nodes": (3,),
        "seconds": (35.0,),  # No worker is declared lost in the first 15 s.
        **NO_COMMON_CLIENTS,
        "pause_seconds": (1.0,),
        "lease_seconds": (1.5,),
        "prefetchers": (2,),
    },
)
WORKLOAD = Workload(
    profiles={"prefetched-timeouts": PREFETCHED},
    knobs={"prefetchers": 0},
    clients=lambda plan: {Prefetcher: int(plan.knobs["prefetchers"])},
    invariants=(TimeoutPromises,),
)
