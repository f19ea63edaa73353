"""Simulated administrators of limits: they change limits and the settings of queues.

They also submit tasks whose names collide, as users with tokens for different queues would.
"""

from __future__ import annotations

import asyncio
from itertools import count
from typing import Any

from quorate.base.values.constants import DEFAULT_QUEUE
from quorate.base.values.new_task import Idempotency, NewTask, Unique, UniqueAmong
from quorate.chaos.simulation.clients.clients import LIMITS, QUEUES, TENANTS, TYPES, Client
from quorate.cluster.state_machine.flow_control.commands import (
    DeleteLimit,
    ResumeLimit,
    SetLimit,
    SetQueue,
)
from quorate.cluster.state_machine.flow_control.queries import ListUnknownLimits
from quorate.cluster.state_machine.records.settings import (
    NO_SETTINGS,
    LimitSettings,
    QueueSettings,
    Rate,
)
from quorate.cluster.state_machine.tasks.commands import Cancel, SetKeyRetention, Submit


class LimitAdmin(Client):
    """One administrator, who makes random changes."""

    _tasks = 0

    async def run(self) -> None:
        await asyncio.gather(self._change_limits(), self._choose_names(), self._chain())

    async def _change_limits(self) -> None:
        for name in LIMITS:
            await self.propose(SetLimit(name, self._limit()))
        while True:
            await self.rest(5 * self.plan.pause_seconds)
            name, queue = self.rng.choice(LIMITS), self.rng.choice(QUEUES)
            commands = SetLimit(name, self._limit()), SetQueue(queue, self._queue(queue))
            await self.propose(self.rng.choice((*commands * 4, DeleteLimit(name))))
            if self.plan.chosen_retries:
                await self.propose(ResumeLimit(LIMITS[0], self.rng.choice((None, *TENANTS))))

    async def _choose_names(self) -> None:
        while True:
            await self.rest(self.plan.pause_seconds)
            task = self._named_task()
            await self.propose(Submit((task,), visible=(task.spec.queue,)))
            if self.rng.random() < 0.3:
                await self.propose(Cancel(task.id))
            if self.rng.random() < 0.05:
                # The leader soon restores its own setting, but the older keys are gone by then.
                await self.propose(SetKeyRetention(1_000))

    async def _chain(self) -> None:
        """Submit equal tasks, each in the name of the one before it.

        Half of the clients submit them at once, under one key and with other data.
        """
        has_pages = self.rng.random() < 0.5
        unique = Unique(self.name.encode(), UniqueAmong.UNFINISHED, in_queue=not has_pages)
        for number in count(1):
            await self.rest((1 if has_pages else 5) * self.plan.pause_seconds)
            task_id, origin = (f"{self.name}-run-{n}" for n in (number, number - 1))
            data, delay_ms = (task_id.encode(), 0) if has_pages else (b"", 500)
            task = NewTask.of(
                task_id, "echo", data, "text/plain", unique=unique, origin=origin, delay_ms=delay_ms
            )
            await self.propose(Submit((task,)))

    def _named_task(self) -> NewTask:
        self._tasks += 1
        rng = self.rng
        name: dict[str, Any] = rng.choice(
            (
                {"idempotency": Idempotency("shared", b"body")},
                {"unique": Unique(b"shared", UniqueAmong.RECENT, 3_000, in_queue=False)},
            )
        )
        task_id, queue = f"{self.name}-{self._tasks}", rng.choice(QUEUES)
        type_ = "echo"
        if "unique" in name:
            type_, name["tenant"] = rng.choice(TYPES), rng.choice(TENANTS[:2])
        return NewTask.of(task_id, type_, b"", "text/plain", queue=queue, delay_ms=500, **name)

    def _limit(self) -> LimitSettings:
        return LimitSettings(self.rng.choice((2, 3, None)), self._rate(), self.rng.random() < 0.3)

    def _queue(self, name: str) -> QueueSettings:
        rng = self.rng
        if rng.random() < 0.5:
            return NO_SETTINGS
        return QueueSettings(
            max_concurrency=rng.choice((None, 1, 4)),
            rate=self._rate(),
            # The writes that test each node after the last fault go to the default queue.
            max_length=None if name == DEFAULT_QUEUE else rng.choice((None, 200)),
            weight=rng.choice((1, 3)),
            tenant_concurrency=rng.choice((None, 1, 2)),
            tenant_weights=rng.choice(((), ((TENANTS[1] or "", 2),))),
        )

    def _rate(self) -> Rate | None:
        return self.rng.choice((None, None, Rate(10, 1_000, 2)))


class LimitCreator(Client):
    """Creates each limit for which tasks wait, after a while, as an operator does with `apply`."""

    async def run(self) -> None:
        ample = LimitSettings(rate=Rate(1_000, 1_000, 1_000))
        while True:
            await self.rest(0.5)
            machines = [node.replica.machine for node in self.nodes if node.replica is not None]
            uses = [use for machine in machines for use in machine.answer(ListUnknownLimits())]
            commands = [SetLimit(name, ample, only_if_missing=True) for name, *_ in uses]
            await asyncio.gather(*map(self.propose, dict.fromkeys(commands)))


class EarlyUser(Client):
    """Submits tasks before their limits exist, and deletes those limits before the tasks end."""

    async def run(self) -> None:
        for number in count():
            name = f"{self.name}-{number}"
            task = NewTask.of(name, "echo", b"", "text/plain", limits=((name, 1),))
            await self.propose(Submit((task,)))
            await self.rest(1.0)
            await self.propose(DeleteLimit(name))
