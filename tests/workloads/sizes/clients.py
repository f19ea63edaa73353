"""A simulated client that draws each size up to the API's limit, also for the options of a type.

The limits are copied from the manual, not imported, so that a wrong limit in the product shows.
"""

from __future__ import annotations

import asyncio
from functools import partial
from itertools import count
from random import Random
from typing import Any

from quorate.base.values.new_task import NewTask, Policy, TaskSpec, TypeOptions
from quorate.base.values.timing import Timing
from quorate.chaos.simulation.clients.clients import ALL_LEFT_OUT, QUEUES, Submitter
from quorate.cluster.state_machine.operations.commands import ActOnTasks
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.schedules.commands import PutSchedule
from quorate.cluster.state_machine.schedules.records import Definition
from quorate.cluster.state_machine.scheduling.commands import SetTypeOptions
from quorate.cluster.state_machine.tasks.commands import DeleteTask, Retry

BODY_BYTES_MAX = 1 << 20
UNSERVED = "unserved"  # No worker takes the tasks of this queue, so they expire.
_WIDE = "\N{SLIGHTLY SMILING FACE}"  # It takes four bytes in UTF-8.
_TYPE = _WIDE * 255


def up_to(rng: Random, limit: int) -> int:
    """A size from 1 to *limit*. One in three is the limit, and all magnitudes occur."""
    return limit if rng.random() < 1 / 3 else round(float(limit) ** rng.random())


def text(rng: Random, characters_max: int, *, start: str = "") -> str:
    """A text that begins with *start*."""
    return start.ljust(up_to(rng, characters_max), rng.choice(("x", _WIDE)))


def meta(rng: Random) -> tuple[tuple[str, str], ...]:
    """Metadata of up to 64 entries. Half of all draws have the largest size."""
    if rng.random() < 0.5:
        return tuple((f"{at}".ljust(256, _WIDE), _WIDE * 1_024) for at in range(64))
    entries = range(up_to(rng, 64))
    return tuple((text(rng, 256, start=f"{at}-"), text(rng, 1_024)) for at in entries)


def tags(rng: Random) -> tuple[str, ...]:
    """What a task requires of its worker."""
    return tuple(text(rng, 128, start=f"{at:02}") for at in range(up_to(rng, 32)))


def large_task(rng: Random, task_id: str, queue: str) -> NewTask:
    """A task whose own fields are large."""
    return NewTask.of(
        task_id,
        text(rng, 255),
        rng.randbytes(up_to(rng, BODY_BYTES_MAX)),
        "application/octet-stream",
        queue=queue,
        policy=Policy(max_attempts=1, ttl_ms=1_000),
        meta=meta(rng),
        tenant=text(rng, 128),
        key=text(rng, 255, start=task_id),
        argument=text(rng, 255),
    )


class Maximizer(Submitter):
    """Submits large tasks, and up to `burst` tiny ones that get large options from their type."""

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self._numbers = count(1)
        self._tiny: list[str] = []

    async def run(self) -> None:
        await self._set_options()
        await self._submit_tiny()
        pauses = {
            self._set_options: 4.0,
            self._submit_large: 1.0,
            self._submit_tiny: 2.5,
            self._put_schedule: 8.0,
            self._touch_some: 1.5,
            self._act_on_many: 6.0,
            self._delete_damaged: 4.0,
        }
        await asyncio.gather(*(self.repeat(job, seconds) for job, seconds in pauses.items()))

    async def _set_options(self) -> None:
        rng = self.rng
        options = TypeOptions(
            _TYPE, UNSERVED, ttl_ms=up_to(rng, 3_000), requires=tags(rng), meta=meta(rng)
        )
        await self.propose(SetTypeOptions((_TYPE,), (options,)))

    async def _submit_large(self) -> None:
        await self._send((large_task(self.rng, self._name(), self.rng.choice(QUEUES)),))

    async def _submit_tiny(self) -> None:
        """Each tenant has a spec of its own, and each spec has all the options of the type."""
        tenants = self.rng.choice((1, 2, self.plan.burst))
        ids = [self._name() for _ in range(self.rng.randint(1, self.plan.burst))]
        self._tiny += ids
        new = partial(NewTask.of, left_out=ALL_LEFT_OUT)
        tasks = (
            new(task_id, _TYPE, b"1", "text/plain", tenant=f"t{at % tenants}")
            for at, task_id in enumerate(ids)
        )
        await self._send(tuple(tasks))

    async def _put_schedule(self) -> None:
        spec = TaskSpec(_TYPE, "text/plain", left_out=ALL_LEFT_OUT, schedule=self.name)
        payload = self.rng.randbytes(up_to(self.rng, BODY_BYTES_MAX))
        timing = Timing(every_ms=8_000)
        await self.propose(PutSchedule(self.name, Definition(timing, payload, spec)))

    async def _touch_some(self) -> None:
        """Delete or retry a few tasks, so that several blocks are due for a rewrite at once."""
        acts = (DeleteTask, DeleteTask, Retry.resuming)
        chosen = self.rng.choices(self._tiny, k=4)
        await asyncio.gather(*(self.propose(self.rng.choice(acts)(id_)) for id_ in chosen))

    async def _act_on_many(self) -> None:
        action = self.rng.choice((OperationKind.RESUME, OperationKind.DELETE))
        await self.propose(ActOnTasks(self._name(), action, TaskFilter(queue=UNSERVED)))

    async def _delete_damaged(self) -> None:
        """No fault damages a body on all nodes, so this must delete nothing."""
        task_filter = TaskFilter(is_damaged=True)
        await self.propose(ActOnTasks(self._name(), OperationKind.DELETE, task_filter))

    def _name(self) -> str:
        return f"{self.name}-{next(self._numbers)}"
