"""What the simulation runs for a full cluster: workflows that fit one by one, but not together."""

from __future__ import annotations

import asyncio
from functools import partial
from itertools import count

from quorate.base.values.new_task import NewTask
from quorate.base.values.step_values import FIFTH_REPLAY
from quorate.chaos.simulation.clients.clients import Client
from quorate.chaos.simulation.faults import generators
from quorate.chaos.simulation.workload import Workload, WorkloadProfile
from quorate.cluster.state_machine.commands import Refused
from quorate.cluster.state_machine.model import Lease
from quorate.cluster.state_machine.scheduling.commands import Heartbeat, Offer, Register
from quorate.cluster.state_machine.scheduling.queries import WorkerLeases
from quorate.cluster.state_machine.tasks.commands import Complete, Submit
from quorate.cluster.state_machine.tasks.queries import GetCounts
from quorate.cluster.state_machine.workflows.commands import AddSteps, NewStep, Suspend
from tests.workloads.shapes import NO_COMMON_CLIENTS

DRAINS = "a full cluster finishes the workflows that fit"
QUEUE = "filling"
_WORKFLOWS = 40
_SLOTS = 4
_new = partial(NewTask.of, content_type="text/plain", queue=QUEUE)


class Filler(Client):
    """Submits the workflows and runs them, as a worker does that obeys `lacks_space`."""

    is_done = False
    promise = DRAINS

    async def run(self) -> None:
        await asyncio.gather(self._submit_and_wait(), self._serve())

    async def _submit_and_wait(self) -> None:
        ids = [f"{self.name}-{number}" for number in range(_WORKFLOWS)]
        await self.write_until_known(
            lambda tag: Submit(tuple(_new(id_, "big", b"", submitted_by=tag) for id_ in ids))
        )
        while not self.is_done:
            await self.rest(0.5)
            if (counts := (await self.read(GetCounts())).value) is not None:
                self.is_done = not any(n for each, n in counts.by_status if not each.is_final)

    async def _serve(self) -> None:
        for number in count():
            worker, home = f"{self.name}-worker{number}", self.pick()
            register = partial(Register, worker, queues=(QUEUE,), types=(), tags=(), slots=_SLOTS)
            register = partial(register, node=home.name, runs_steps=True, replay=FIFTH_REPLAY)
            await self.write_until_known(register, node=home)
            await self.propose(Offer(worker, 1, _SLOTS, is_standing=True))
            while True:
                leases = (await self.read(WorkerLeases(worker))).value or ()
                beat = Heartbeat(worker, (), self.pick().name, names_leases=False)
                if isinstance((await self.propose(beat)).value, Refused):
                    break
                await asyncio.gather(self.rest(0.02), *map(self._advance, leases))

    async def _advance(self, lease: Lease) -> None:
        """Take one step: a large result, a sleep, or a child with large data and a large result."""
        task_id, token, large = lease.task_id, lease.token, self.body(lease.task_id)
        saved = {step.name: step for step in lease.steps.steps} if lease.steps else {}
        program = [NewStep("a", large), NewStep("b", sleep_ms=4_000), NewStep("c", task=0)]
        program += [NewStep("d", sleep_ms=500), NewStep("e", large)]
        left = [new for new in program if new.name not in saved or not saved[new.name].position]
        suspend = partial(Suspend, task_id, token, replay=FIFTH_REPLAY)
        if lease.type == "child" or not left:
            await self.write(lambda tag: Complete(task_id, token, self.body(tag)))
        elif left[0].name in saved:
            await self.propose(suspend(((left[0].name,),)))
        elif lease.lacks_space:
            await self.propose(suspend(((),)))
        else:
            children = () if left[0].task is None else (_new(f"{task_id}.c", "child", large),)
            add = AddSteps(task_id, token, (left[0],), children, replay=FIFTH_REPLAY)
            await self.propose(add)


FULL_CLUSTER = WorkloadProfile(
    "workflows need more than the disk quota together, and end without help while nodes fail",
    (generators.kill, generators.change_leader),
    (4.0, 8.0),
    {
        **NO_COMMON_CLIENTS,
        "fillers": (1,),
        "nodes": (1, 3),
        "seconds": (15.0,),
        "disk_quotas": ((1_200_000,),),
        "body_bytes": (6_000, 9_000),
        "pack_bytes": (200_000,),
        "erase_seconds": (6.0,),
        "snapshot_bytes": (400_000,),
    },
)
WORKLOAD = Workload(
    profiles={"full-cluster": FULL_CLUSTER},
    knobs={"fillers": 0},
    clients=lambda plan: {Filler: int(plan.knobs["fillers"])},
)
