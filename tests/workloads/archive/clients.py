"""A simulated client that keeps coming back to old tasks, most of which are in the archive."""

from __future__ import annotations

import asyncio
from itertools import count, islice
from typing import Any
from uuid import UUID

from quorate.base.values.new_task import NO_EXTRAS, NewTask
from quorate.chaos.simulation.clients.clients import QUEUES, TYPES, Submitter
from quorate.cluster import codec
from quorate.cluster.state_machine.archive.commands import ReadRows, WithRows
from quorate.cluster.state_machine.archive.records import Found
from quorate.cluster.state_machine.archiving.removals import RemoveArchived
from quorate.cluster.state_machine.commands import Command
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.operations.commands import ActOnTasks
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.read_only.searches.queries import (
    CountTasks,
    GetTask,
    ListDead,
    ListTasks,
)
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.tasks.commands import (
    Cancel,
    DeleteTask,
    RemoveDead,
    Retry,
    SetKeyRetention,
    Submit,
)

_RETENTIONS_MS = (1_500, 4_000, 600_000, 86_400_000)
_LABELS = tuple((("customer", name),) for name in "abcde")
_STATUSES = (None, None, TaskStatus.COMPLETED, TaskStatus.FAILED, TaskStatus.CANCELLED)
_ID_OFFSETS_MS = (0, 0, -60_000, 60_000)  # The clock errors of clients that create UUIDv7 ids.
_RECENT_ENTRIES = 50


class Historian(Submitter):
    """Submits tasks, and later repeats, reads, searches, retries and deletes them.

    It also acts as a very slow node would: it proposes rows and removals that were read long ago.
    """

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self._old: list[NewTask] = []
        self._rows: dict[str, tuple[Found, ...]] = {}  # As they were last read, by task.
        self._archived: set[str] = set()  # The tasks for which a read has found a row.
        self._operations = count(1)

    async def run(self) -> None:
        await self._add()
        pauses = {
            self._add: 0.3,
            self._revisit: 0.2,
            self._search: 0.6,
            self._act_on_many: 2.0,
            self._repeat_removal: 2.0,
            self._expire_keys: 4.0,
        }
        await asyncio.gather(*(self.repeat(job, seconds) for job, seconds in pauses.items()))

    def as_proposed(self, command: Command[Any]) -> Command[Any]:
        """Half of the time, attach the task's rows as they were last read, however old."""
        task_id = (
            command.tasks[0].id if isinstance(command, Submit) else getattr(command, "task_id", "")
        )
        if task_id in self._rows and self.rng.random() < 0.5:
            return WithRows(command, self._rows[task_id])
        return command

    async def _add(self) -> None:
        rng, task = self.rng, self._new_task()
        extras = (task.extras or NO_EXTRAS)._replace(meta=rng.choice(_LABELS))
        if self._old and rng.random() < 0.2:
            extras = extras._replace(depends_on=(rng.choice(self._old).id,))
        policy = task.spec.policy._replace(retention_ms=rng.choice(_RETENTIONS_MS))
        task = task._replace(
            id=self._new_id(), spec=task.spec._replace(policy=policy), extras=extras
        )
        self._old.append(task)
        if rng.random() < 0.3:
            await self._read_rows(task.id)
        await self._send((task,))
        if rng.random() < 0.5:
            await self.propose(Cancel(task.id))

    async def _expire_keys(self) -> None:
        await self.propose(SetKeyRetention(2_000))  # The leader soon restores its own setting.

    def _new_id(self) -> str:
        random_id = str(UUID(int=self.rng.getrandbits(128), version=4))
        if self.rng.random() < 0.4:
            return random_id
        times = [node.replica.machine.wall_time_ms for node in self.nodes if node.replica]
        now_ms = max(times, default=0) + self.rng.choice(_ID_OFFSETS_MS)
        # A UUIDv7 has 12 hex digits of time and the version 7. The rest stays random.
        time = f"{abs(now_ms):012x}"
        return f"{time[:8]}-{time[8:]}-7{random_id[15:]}"

    async def _revisit(self) -> None:
        archived = [task for task in self._old if task.id in self._archived]
        task = self.rng.choice(self.rng.choice((self._old, archived or self._old)))
        await self.read(GetTask(task.id))
        if task.id not in self._archived and self.rng.random() < 0.6:
            await self._read_rows(task.id)
        remove = self.rng.choice((RemoveDead, DeleteTask))
        if kind := self.rng.choice(
            (None, None, None, Retry.resuming, Retry.resuming, Cancel, remove)
        ):
            await self.propose(kind(task.id))
        else:
            await self._send((task,))

    async def _read_rows(self, task_id: str) -> None:
        if lookups := (await self.read(ReadRows((task_id,), needs_whole_rows=True))).value:
            self._rows[task_id] = lookups
            self._archived |= {lookup.name for lookup in lookups if lookup.rows}

    async def _search(self) -> None:
        rng = self.rng
        queue, type_ = rng.choice((None, *QUEUES)), rng.choice((None, None, *TYPES))
        task_filter = TaskFilter(
            rng.choice(_STATUSES), queue, type_, meta=rng.choice(((), (), *_LABELS))
        )
        page = (await self.read(ListTasks(task_filter, limit=5))).value
        if page is not None and page.next is not None:
            await self.read(ListTasks(task_filter, limit=20, cursor=page.next))
        await self.read(
            rng.choice((CountTasks(OperationKind.DELETE, task_filter), ListDead(queue, type_)))
        )

    async def _act_on_many(self) -> None:
        rng, name = self.rng, f"{self.name}-{next(self._operations)}"
        task_filter = TaskFilter(queue=rng.choice(QUEUES), meta=rng.choice(_LABELS))
        action = rng.choice((OperationKind.RESUME, OperationKind.DELETE))
        await self.propose(ActOnTasks(name, action, task_filter))

    async def _repeat_removal(self) -> None:
        removals = [
            command
            for entry in islice(reversed([*self.judge.ledger.values()]), _RECENT_ENTRIES)
            if entry.command is not None
            for group in codec.unpack_entry(entry.command).groups
            for command in group.commands
            if isinstance(command, RemoveArchived)
        ]
        if removals:
            await self.propose(self.rng.choice(removals))
