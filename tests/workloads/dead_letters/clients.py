"""A simulated application whose workflows fail until the cluster is full, and are then resumed."""

from __future__ import annotations

import asyncio
from functools import partial
from itertools import count

from quorate.base.values.new_task import NewTask, Policy
from quorate.chaos.simulation.clients.clients import Client
from quorate.cluster.state_machine.commands import Refused
from quorate.cluster.state_machine.model import FAILED, Lease
from quorate.cluster.state_machine.operations.commands import ActOnTasks
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.scheduling.commands import Heartbeat, Offer, Register
from quorate.cluster.state_machine.scheduling.queries import WorkerLeases
from quorate.cluster.state_machine.tasks.commands import Complete, Fail, Submit
from quorate.cluster.state_machine.workflows.commands import AddSteps, NewStep, Suspend
from quorate.cluster.state_machine.workflows.queries import GetSteps

QUEUE = "breaking"
# An order waits for its child. A hasty one cancels its late child, and fails at once.
ORDER, HASTY, CHILD, LATE, HISTORY = "order", "hasty", "child", "late", "history"
_TEXT = "text/plain"
_SLOTS = 8
_LATE_SECONDS = 2.5  # Long enough for the parent to be archived.


class Breaker(Client):
    """Submits the workflows, runs them, and repairs them."""

    _is_broken = True

    async def run(self) -> None:
        await asyncio.gather(self._operate(), self._serve())

    async def _operate(self) -> None:
        for number in count():
            await self.rest(0.3)
            name, self._is_broken = f"{self.name}-{number}", True
            await self._submit([f"{name}-h"], HISTORY, self.body(name))
            await self._submit([f"{name}-x"], HASTY, b"")
            # Small orders are admitted in bulk, and outgrow the space as they run.
            ids = [f"{name}-{at}" for at in range(self.rng.choice((1, 1, 12)))]
            if not await self._submit(ids, ORDER, b""):
                await asyncio.sleep(_LATE_SECONDS)
                self._is_broken = False
                await self.propose(ActOnTasks(name, OperationKind.RESUME, TaskFilter(FAILED)))
                await asyncio.sleep(_LATE_SECONDS)

    async def _submit(self, ids: list[str], type_: str, payload: bytes) -> bool:
        new = partial(NewTask.of, type=type_, payload=payload, content_type=_TEXT, queue=QUEUE)
        attempt = await self.write_until_known(
            lambda tag: Submit(tuple(new(id=id_, submitted_by=tag) for id_ in ids))
        )
        return not isinstance(attempt.value, Refused)

    async def _serve(self) -> None:
        for number in count():
            worker, home = f"{self.name}-worker{number}", self.pick()
            register = partial(Register, worker, queues=(QUEUE,), types=(), tags=(), slots=_SLOTS)
            await self.write_until_known(
                partial(register, node=home.name, runs_steps=True), node=home
            )
            await self.propose(Offer(worker, 1, _SLOTS, is_standing=True))
            await self._work(worker, home.name)

    async def _work(self, worker: str, node: str) -> None:
        """Take a step with each lease, again and again, until the session is lost."""
        since: dict[int, float] = {}
        while True:
            await self.rest(0.05)
            leases = (await self.read(WorkerLeases(worker))).value or ()
            tokens = tuple(lease.token for lease in leases)
            if isinstance((await self.propose(Heartbeat(worker, tokens, node))).value, Refused):
                return
            for lease in leases:
                began = since.setdefault(lease.token, self.world.now)
                if lease.type != LATE or self.world.now > began + _LATE_SECONDS:
                    await self._advance(lease)

    async def _advance(self, lease: Lease) -> None:
        task_id, token = lease.task_id, lease.token
        if lease.type == HISTORY or not self._is_broken:
            await self.write(lambda tag: Complete(task_id, token, tag.encode(), _TEXT))
            return
        page = (await self.read(GetSteps(task_id, None))).value
        if page is None:
            return
        if lease.type in (ORDER, HASTY) and not page.steps:
            await self._begin_workflow(lease)
        else:
            await self.write(lambda tag: Fail(task_id, token, tag, retry=False))

    async def _begin_workflow(self, lease: Lease) -> None:
        task_id, token, is_hasty = lease.task_id, lease.token, lease.type == HASTY
        type_, payload = (LATE, b"") if is_hasty else (CHILD, self.body(task_id))
        # Only its parent keeps the child from expiring.
        policy = Policy(retention_ms=1)
        child = NewTask.of(f"{task_id}.c", type_, payload, _TEXT, queue=QUEUE, policy=policy)
        saved = payload * self.rng.choice((1, 3))
        steps = (NewStep("saved", saved or b"1"), NewStep("child", task=0))
        added = await self.propose(AddSteps(task_id, token, steps, (child,), _TEXT))
        if isinstance(added.value, Refused):
            later = partial(Fail, task_id, token, retry_after_ms=300, counts=False)
            await self.write(later)
        elif is_hasty:  # An open step would keep the parent in memory.
            await self.propose(AddSteps(task_id, token, (NewStep("child", cancel=True),), ()))
        else:
            await self.propose(Suspend(task_id, token, (("child",),)))
