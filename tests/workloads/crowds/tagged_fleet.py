"""Simulated tenants and queues that must take turns, with their workers."""

from __future__ import annotations

import asyncio
from functools import partial
from itertools import count

from quorate.base.values.new_task import NewTask
from quorate.chaos.simulation.clients.clients import Client
from quorate.cluster.state_machine.commands import Refused
from quorate.cluster.state_machine.flow_control.commands import SetQueue
from quorate.cluster.state_machine.records.settings import QueueSettings
from quorate.cluster.state_machine.scheduling.commands import Heartbeat, Offer, Register
from quorate.cluster.state_machine.scheduling.queries import WorkerLeases
from quorate.cluster.state_machine.tasks.commands import Complete, Submit

QUEUE = "tagged"
TAGS = ("a1", "a2", "a3", "b1", "c1")  # Each begins with the tenant that needs it.
SLOTS = 2  # More than the queue's limit, so that a worker always has a free one.
ROUND_ROBIN_QUEUES = ("turn1", "turn2", "turn3")


class TaggedFleet(Client):
    """Submits a burst of tasks for one tenant at a time, and has a worker for each tag.

    The tenants need different workers, but share a queue that runs one task at a time.
    """

    async def run(self) -> None:
        await self.write_until_known(lambda _: SetQueue(QUEUE, QueueSettings(max_concurrency=1)))
        await asyncio.gather(self._submit(TAGS), *map(self._keep_worker, TAGS))

    async def _submit(self, tags: tuple[str, ...]) -> None:
        for burst in count():
            await self.write_until_known(partial(self._burst, burst, self.rng.choice(tags)))
            await self.rest(0.8)

    def _burst(self, burst: int, tag: str, attempt: str) -> Submit:
        new = partial(NewTask.of, queue=QUEUE, tenant=tag[0], requires=(tag,), submitted_by=attempt)
        ids = [f"{self.name}-{burst}-{number}" for number in range(4)]
        return Submit(tuple(new(task_id, "tagged", b"", "text/plain") for task_id in ids))

    async def _keep_worker(self, tag: str) -> None:
        for session in count():
            await self._session(f"{self.name}-{tag}-{session}", tag)

    async def _session(self, worker_id: str, tag: str) -> None:
        home = self.pick()
        await self.write_until_known(partial(self._register, worker_id, tag, home.name))
        await self.write_until_known(lambda _: Offer(worker_id, 1, SLOTS, is_standing=True))
        while True:
            await self.rest(0.3)
            for lease in (await self.read(WorkerLeases(worker_id))).value or ():
                await self.write_until_known(partial(self._result, lease.task_id, lease.token))
            beat = await self.write(
                lambda _: Heartbeat(worker_id, (), home.name, names_leases=False)
            )
            if isinstance(beat.value, Refused):
                return

    def _register(self, worker_id: str, tag: str, node: str, name: str) -> Register:
        return Register(worker_id, name, (QUEUE,), types=(), tags=(tag,), slots=SLOTS, node=node)

    def _result(self, task_id: str, token: int, attempt: str) -> Complete:
        return Complete(task_id, token, self.body(attempt))


class RoundRobinFleet(TaggedFleet):
    """Submits a burst to one queue at a time, and has one worker whose queues take turns."""

    async def run(self) -> None:
        await asyncio.gather(self._submit(ROUND_ROBIN_QUEUES), self._keep_worker("turns"))

    def _burst(self, burst: int, tag: str, attempt: str) -> Submit:
        """Here *tag* names a queue."""
        new = partial(NewTask.of, queue=tag, submitted_by=attempt)
        ids = [f"{self.name}-{burst}-{number}" for number in range(5)]
        return Submit(tuple(new(task_id, "turn", b"", "text/plain") for task_id in ids))

    def _register(self, worker_id: str, tag: str, node: str, name: str) -> Register:
        return Register(
            worker_id, name, ROUND_ROBIN_QUEUES, (), (tag,), SLOTS, node, is_round_robin=True
        )
