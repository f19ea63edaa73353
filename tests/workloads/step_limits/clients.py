"""Simulated agents: workflows whose steps call rate-limited functions, and upload some results."""

from __future__ import annotations

import asyncio
from functools import partial
from itertools import count
from typing import Any

from quorate.base.values.new_task import NewTask
from quorate.base.values.step_values import OPEN, THIRD_REPLAY, StepView
from quorate.chaos.simulation.clients.clients import TENANTS, Client
from quorate.chaos.simulation.clients.worker import Worker
from quorate.chaos.simulation.hosts.clock import seeded_rng
from quorate.cluster.state_machine.flow_control.commands import DeleteLimit, ResumeLimit, SetLimit
from quorate.cluster.state_machine.model import Lease
from quorate.cluster.state_machine.records.settings import LimitSettings, Rate
from quorate.cluster.state_machine.tasks.commands import Accepted, Cancel, Fail, Submit
from quorate.cluster.state_machine.workflows.commands import AddSteps, NewAttempt, NewStep, Suspend
from quorate.cluster.state_machine.workflows.queries import GetSteps
from tests.workloads.uploads.clients import Uploading

AGENT = "agent"  # The type of their tasks.
PER_TENANT, SHARED = "customer", "provider"
DEMANDS = (
    ((PER_TENANT, 1),),
    ((PER_TENANT, 2),),
    ((SHARED, 1),),
    ((PER_TENANT, 1), (SHARED, 1)),
)
RATES = {
    PER_TENANT: (Rate(1, 1_000, 1), Rate(3, 2_000, 2)),
    SHARED: (Rate(2, 1_000, 1), Rate(3, 1_000, 3)),
}
BEFORE_LIMITS = 3  # How many agents are submitted before the limits exist.
CALLS = ("call#1", "call#2")
DISTURBED = 0.03  # The chance of a cancellation after a submission, and that of a limit's change.
PAUSING = 0.08  # The share of calls that pause a limit.
UPLOADED = 0.3  # The share of results that are sent in chunks.
REPEATED = 0.15  # The share of admissions whose reply is lost, so that the worker asks again.


class AgentUser(Client):
    """Sets the limits, and submits more agents than they admit."""

    async def run(self) -> None:
        for number in count():
            if number == BEFORE_LIMITS:
                for name in RATES:
                    await self.propose(self._setting(name))
            await self.rest(self.plan.pause_seconds)
            await self._submit(f"{self.name}-{number}", self.rng.choice(TENANTS))
            if self.rng.random() < DISTURBED:
                await self.propose(Cancel(f"{self.name}-{self.rng.randint(0, number)}", force=True))
            if self.rng.random() < DISTURBED:
                name = self.rng.choice([*RATES])
                await self.propose(self.rng.choice((DeleteLimit, ResumeLimit, ResumeLimit))(name))
                await self.propose(self._setting(name))

    async def _submit(self, task_id: str, tenant: str | None) -> None:
        new = partial(NewTask.of, task_id, AGENT, b"", "text/plain", tenant=tenant)
        await self.write_until_known(lambda tag: Submit((new(submitted_by=tag),)))

    def _setting(self, name: str) -> SetLimit:
        rate = self.rng.choice(RATES[name])
        return SetLimit(name, LimitSettings(rate=rate, per_tenant=name == PER_TENANT))


class AgentWorker(Worker, Uploading):
    """Runs its agents concurrently, and sends the same commands as the real worker."""

    runs_steps = True
    replay = THIRD_REPLAY
    slots = 8

    async def _work(self, leases: tuple[Lease, ...]) -> bool:
        await asyncio.gather(*map(self._finish, leases))
        return True

    async def _finish(self, lease: Lease) -> None:
        for name in CALLS if lease.type == AGENT else ():
            if not await self._call(lease, name):
                return
        await self._complete(lease)

    async def _call(self, lease: Lease, name: str) -> bool:
        """Run a function, unless it has ended. Return False if the run is over."""
        step = await self._step(lease, name)
        if step is not None and step.status is not OPEN:
            return True
        # Seeded by the task, so that every run of it asks for the same limits.
        limits = seeded_rng(0, lease.task_id).choice(DEMANDS)
        attempt = NewAttempt(1, limits=limits)
        # Ask until the cluster admits the call (`starts_in_ms`), or makes it wait (`until_ms`).
        while step is None or step.until_ms is None:
            if not await self._add(lease, NewStep(name, attempt=attempt)):
                return False
            if self.rng.random() < REPEATED:
                await self.rest(0.5)
                continue
            step = await self._step(lease, name)
            if step is not None and step.starts_in_ms is not None:
                await asyncio.sleep(step.starts_in_ms / 1_000)
                return await self._end_call(lease, name, attempt)
        waiting = Suspend(lease.task_id, lease.token, ((name,),), replay=THIRD_REPLAY)
        await self.propose(waiting)
        return False

    async def _end_call(self, lease: Lease, name: str, attempt: NewAttempt) -> bool:
        """Pause the call's first limit, or store a result. Return False if the run is over."""
        if self.rng.random() < PAUSING:
            chosen: dict[str, Any] = {"retry_after_ms": 1_500, "counts": False}
            await self._add(lease, NewStep(name, error="busy", attempt=attempt._replace(**chosen)))
            chosen |= {"pause": attempt.limits[0][0], "step": name}
            await self.write_until_known(partial(Fail, lease.task_id, lease.token, **chosen))
            return False
        if self.rng.random() < UPLOADED:
            ticket = await self.upload(f"{lease.token}{name}", lease.task_id)
            if ticket and await self._add(lease, NewStep(name, ticket, uploaded_by=self.name)):
                return True
        return await self._add(lease, NewStep(name, self.body(name)))

    async def _add(self, lease: Lease, step: NewStep) -> bool:
        command = AddSteps(lease.task_id, lease.token, (step,), replay=THIRD_REPLAY)
        return isinstance((await self.propose(command)).value, Accepted)

    async def _step(self, lease: Lease, name: str) -> StepView | None:
        page = (await self.read(GetSteps(lease.task_id))).value
        return next((step for step in page.steps if step.name == name), None) if page else None
