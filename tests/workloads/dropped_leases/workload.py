"""What the simulation runs for dropped leases: two kinds of workers, and the checker."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Iterator, Sequence
from functools import partial
from itertools import count

from quorate.base.values.events import Event
from quorate.base.values.new_task import NewTask
from quorate.chaos.checkers.events import ENDS_LEASE
from quorate.chaos.simulation.clients.clients import Client
from quorate.chaos.simulation.faults import generators
from quorate.chaos.simulation.history import Attempt, Outcome
from quorate.chaos.simulation.invariants.entries import Finding, Replies
from quorate.chaos.simulation.workload import Workload, WorkloadProfile
from quorate.cluster.state_machine.commands import Refused
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.scheduling.commands import Heartbeat, Offer, Register
from quorate.cluster.state_machine.scheduling.queries import HeldLeases
from quorate.cluster.state_machine.tasks.commands import Submit
from tests.workloads.shapes import NO_COMMON_CLIENTS

RULE = "a task fails only after ten dropped leases in a row, and never for a stalled worker"


class Dropper(Client):
    """Serves one task, and names no lease in its heartbeats."""

    async def run(self) -> None:
        new = partial(NewTask.of, self.name, "dropped", b"", "text/plain", queue=self.name)
        await self.write_until_known(lambda tag: Submit((new(submitted_by=tag),)))
        for number in count():
            await self._work(f"{self.name}-{number}")

    async def _work(self, worker_id: str) -> None:
        home = self.pick()
        register = partial(Register, worker_id, queues=(self.name,), types=(), tags=(), slots=1)
        await self.write_until_known(partial(register, node=home.name), node=home)
        await self.propose(Offer(worker_id, 1, 1, is_standing=True))
        is_over = False
        while not is_over:
            await asyncio.sleep(self.plan.lease_seconds / 2)
            is_over = isinstance((await self._beat(worker_id, home.name)).value, Refused)

    async def _beat(self, worker_id: str, node: str) -> Attempt:
        return await self.write(lambda _tag: Heartbeat(worker_id, (), node))


class Staller(Dropper):
    """Stalls whenever it has a lease, and says so. Between two stalls, it takes the task again."""

    async def _beat(self, worker_id: str, node: str) -> Attempt:
        attempt = await self.write(lambda _tag: Heartbeat(worker_id, (), node, blocked_slots=1))
        held = await self.read(HeldLeases(worker_id))
        if attempt.outcome is Outcome.OK and held.outcome is Outcome.OK and not held.value:
            await self.write(lambda _tag: Heartbeat(worker_id, (), node))
        return attempt


class DropPromises:
    """Counts the leases of each task that have ended in a row without being delivered."""

    def __init__(self, _machine: StateMachine) -> None:
        self._drops: Counter[str] = Counter()

    def after(self, _replies: Replies, events: Sequence[Event]) -> Iterator[Finding]:
        """Check the events of one log entry."""
        for event in events:
            task, error = event.task_id or "", event.error or ""
            is_blamed = event.kind == "failed" and error.startswith("workers dropped")
            # The tenth drop is this failure itself. A `Staller`'s task has the client's name.
            if is_blamed and (self._drops[task] < 9 or task.startswith("staller")):
                yield RULE, f"{task} failed after {self._drops[task] + 1} leases"
            if event.kind == "released" and error == "not delivered":
                self._drops[task] += 1
            elif event.kind in ENDS_LEASE:
                del self._drops[task]


DROPPED = WorkloadProfile(
    "workers drop their leases or stall, while nodes fail",
    (generators.kill, generators.change_leader),
    (8.0, 15.0),
    {
        "nodes": (3,),
        "seconds": (60.0,),
        **NO_COMMON_CLIENTS,
        "pause_seconds": (1.0,),
        "lease_seconds": (1.5,),
        "droppers": (2,),
    },
)
WORKLOAD = Workload(
    profiles={"dropped-leases": DROPPED},
    knobs={"droppers": 0},
    clients=lambda plan: dict.fromkeys((Dropper, Staller), int(plan.knobs["droppers"])),
    invariants=(DropPromises,),
)
