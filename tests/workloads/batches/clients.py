"""A simulated worker that runs its tasks in batches, and a submitter of their items."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from functools import partial
from itertools import groupby

from quorate.base.values.new_task import NewTask
from quorate.chaos.simulation.clients.clients import TENANTS, TYPES, Submitter
from quorate.chaos.simulation.clients.worker import Worker
from quorate.cluster.state_machine.model import Lease
from quorate.cluster.state_machine.scheduling.commands import Offer
from quorate.cluster.state_machine.tasks.commands import Fail

# Each has a task type, the batch size, the wait in ms, and whether a batch has only one tenant.
BATCHING = ((TYPES[0], 4, 1_500, False), (TYPES[1], 3, 600, True))
POISON = "7"  # An item whose id ends in this makes its batch raise.
CRASHES = 0.02  # The share of batches that kill their worker.


class ItemSubmitter(Submitter):
    """Submits tasks of several tenants."""

    def _new_task(self) -> NewTask:
        new = super()._new_task()
        return new._replace(spec=new.spec._replace(tenant=self.rng.choice(TENANTS)))


class BatchWorker(Worker):
    """Runs each batch in one step, and reports the outcomes of its items concurrently."""

    def _offer(self, worker_id: str, epoch: int, _tag: str) -> Offer:
        return replace(super()._offer(worker_id, epoch, _tag), batching=BATCHING)

    async def _work(self, leases: tuple[Lease, ...]) -> bool:
        # A lease outside any batch forms a group of its own.
        for _, group in groupby(leases, lambda item: item.batch[0] if item.batch else item.token):
            items = list(group)
            if self.rng.random() < CRASHES:
                return False
            raises = any(item.task_id.endswith(POISON) for item in items)
            await asyncio.gather(*map(self._fail if raises else self._complete, items))
        return True

    async def _fail(self, lease: Lease) -> None:
        fail = partial(Fail, lease.task_id, lease.token, is_of_batch=lease.batch is not None)
        await self.write_until_known(fail)
