"""What the simulation runs for timeouts: handlers that overrun or hang, and workers that die."""

from __future__ import annotations

import asyncio
from functools import partial
from itertools import count

from quorate.base.values.new_task import NewTask, Policy
from quorate.chaos.simulation.clients.clients import Client
from quorate.chaos.simulation.faults import generators
from quorate.chaos.simulation.history import Outcome
from quorate.chaos.simulation.workload import Workload, WorkloadProfile
from quorate.cluster.state_machine.commands import Refused
from quorate.cluster.state_machine.model import HeldLease
from quorate.cluster.state_machine.scheduling.commands import Heartbeat, Offer, Register, Renewed
from quorate.cluster.state_machine.scheduling.queries import HeldLeases
from quorate.cluster.state_machine.tasks.commands import Complete, Fail, Submit
from tests.workloads.shapes import NO_COMMON_CLIENTS
from tests.workloads.timeouts.invariants import PREFIX, TIMEOUT_MS, TimeoutRules

TASKS = 4  # For each session of a worker.
FATES = ("returns late", "returns late", "stops", "hangs", "is unread", "kills")


class Dawdler(Client):
    """A worker with one slot, whose handlers all outlast their timeouts."""

    async def run(self) -> None:
        for number in count():
            await self.rest(self.plan.pause_seconds)
            await self._session(f"{self.name}-{number}")

    def _submission(self, worker_id: str, tag: str) -> Submit:
        policy = Policy(max_attempts=1, timeout_ms=TIMEOUT_MS)
        new = partial(NewTask.of, queue=worker_id, policy=policy, submitted_by=tag)
        return Submit(
            tuple(new(f"{worker_id}-{n}", PREFIX, b"", "text/plain") for n in range(TASKS))
        )

    async def _session(self, worker_id: str) -> None:
        await self.write_until_known(partial(self._submission, worker_id))
        home = self.pick()
        register = partial(Register, worker_id, queues=(worker_id,), types=(), tags=(), slots=1)
        await self.write_until_known(partial(register, node=home.name), node=home)
        await self.propose(Offer(worker_id, 1, 1, is_standing=True))
        beat = partial(Heartbeat, worker_id, node=home.name, overrun_ms=self.rng.choice((0, 2_000)))
        while (held := await self.read(HeldLeases(worker_id))).outcome is Outcome.OK and held.value:
            if (fate := self.rng.choice(FATES)) == "kills":
                return
            await self._run(beat, held.value[0], fate)

    async def _run(self, beat: partial[Heartbeat], lease: HeldLease, fate: str) -> None:
        tokens = () if fate == "is unread" else (lease.token,)
        for _ in range(8):
            await asyncio.sleep(self.plan.lease_seconds / 3)
            reply = (await self.write(lambda _tag: beat(tokens))).value
            if isinstance(reply, Refused) or (isinstance(reply, Renewed) and reply.lost):
                return
            if isinstance(reply, Renewed) and reply.overdue and fate != "hangs":
                break
        if fate == "stops":
            await self.write_until_known(
                partial(Fail, lease.task_id, lease.token, has_crashed=True)
            )
        elif fate == "returns late":
            await self.write_until_known(
                lambda tag: Complete(lease.task_id, lease.token, self.body(tag))
            )


TIMED_OUT = WorkloadProfile(
    "handlers outlast their timeouts, while workers and leaders are killed",
    (generators.kill, generators.change_leader),
    (3.0, 6.0),
    {
        "nodes": (3,),
        "seconds": (25.0,),  # No worker is declared lost in the first 15 s.
        **NO_COMMON_CLIENTS,
        "pause_seconds": (1.0,),
        "lease_seconds": (1.5,),
        "dawdlers": (3,),
    },
)
WORKLOAD = Workload(
    profiles={"timeouts": TIMED_OUT},
    knobs={"dawdlers": 0},
    clients=lambda plan: {Dawdler: int(plan.knobs["dawdlers"])},
    invariants=(TimeoutRules,),
)
