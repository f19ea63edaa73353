"""A worker that is killed during each drain, and a submitter whose declared options change."""

from __future__ import annotations

import asyncio
from functools import partial
from itertools import count

from quorate.base.values.new_task import Idempotency, NewTask, Policy
from quorate.chaos.simulation.clients.clients import Client
from quorate.chaos.simulation.history import Outcome
from quorate.cluster.state_machine.commands import Refused
from quorate.cluster.state_machine.scheduling.commands import Drain, Offer, Register
from quorate.cluster.state_machine.tasks.commands import Submit, Submitted

IGNORED = "a repeated submission may differ in its implicit options"
COMPARED = "a submission with other data or other chosen options is no repetition"


class DeployedWorker(Client):
    """Runs a task that never ends. Some of its drains begin with a stop signal."""

    async def run(self) -> None:
        await self.write_until_known(self._submission)
        for number in count():
            await self._work(f"{self.name}-{number}")
            await asyncio.sleep(2 * self.plan.lease_seconds)

    def _submission(self, tag: str) -> Submit:
        new = NewTask.of(self.name, "long", b"", "text/plain", queue=self.name, submitted_by=tag)
        return Submit((new,))

    async def _work(self, worker_id: str) -> None:
        home = self.pick()
        register = partial(Register, worker_id, queues=(self.name,), types=(), tags=(), slots=1)
        await self.write_until_known(partial(register, node=home.name), node=home)
        await self.write(lambda _tag: Offer(worker_id, 1, 1, is_standing=True))
        is_stopping = self.rng.random() < 0.5
        await self.write(lambda _tag: Drain(worker_id, is_stopping=is_stopping))


class Repeater(Client):
    """Submits each task twice, with one change, and checks whether the repetition is refused."""

    async def run(self) -> None:
        for number in count():
            await self.rest(self.plan.pause_seconds)
            await self._repeat(f"{self.name}-{number}")

    async def _repeat(self, task_id: str) -> None:
        change = self.rng.choice(("timeout", "priority", "data"))
        has_key = change != "timeout" and self.rng.random() < 0.5
        send = partial(self._submission, task_id, has_key=has_key)
        first = await self.write_until_known(partial(send, ""))
        if not isinstance(first.value, Submitted):
            return
        second = await self.write_until_known(partial(send, change))
        is_refused = isinstance(second.value, Refused)
        must_be_refused = change != "timeout"  # Only the timeout is an implicit option.
        if second.outcome is Outcome.OK and is_refused != must_be_refused:
            rule = IGNORED if is_refused else COMPARED
            self.judge.broken(rule, f"{task_id} with another {change} got {second.value}")

    def _submission(self, task_id: str, change: str, tag: str, *, has_key: bool) -> Submit:
        new = NewTask.of(
            task_id,
            "bill",
            b"other" if change == "data" else b"",
            "text/plain",
            queue=self.name,
            priority=9 if change == "priority" else 1,
            policy=Policy(timeout_ms=60_000 if change == "timeout" else 30_000),
            submitted_by=tag,
            idempotency=Idempotency(task_id, change.encode()) if has_key else None,
        )
        return Submit((new._replace(spec=new.spec._replace(implicit=("timeout",))),))
