"""A simulated tenant that writes marked data, is erased, and then searches the disks for it."""

from __future__ import annotations

from typing import Any

from quorate.base.values.new_task import (
    NewTask,
    Policy,
    Unique,
    UniqueAmong,
    with_origin_tenant,
)
from quorate.chaos.simulation.clients.clients import Client
from quorate.chaos.simulation.clients.padding import SEPARATOR
from quorate.chaos.simulation.history import Outcome
from quorate.cluster.state_machine.commands import Command
from quorate.cluster.state_machine.erasing.erasures import EraseTenant, GetErasure
from quorate.cluster.state_machine.model import Lease
from quorate.cluster.state_machine.operations.commands import ActOnTasks
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.scheduling.commands import Leave, Offer, Register
from quorate.cluster.state_machine.scheduling.queries import WorkerLeases
from quorate.cluster.state_machine.tasks.commands import Complete, Fail, Submit
from tests.workloads.erasure.invariants import FILES, marker_of, tenant_in

TASKS = 6


class Customer(Client):
    """Acts as a new tenant in each round, with a queue and a worker named after the round."""

    is_done = False

    async def run(self) -> None:
        number = 0
        while self.world.now < self.plan.seconds:
            await self.rest(0.3)
            number += 1
            await self._round(f"{self.name}-{number}")
        self.is_done = True

    async def _round(self, name: str) -> None:
        """Run a tenant's tasks, erase it while one still runs, and then search the disks."""
        await self.write_until_known(lambda tag: Submit(self._tasks(name, 0, tag)))
        node = self.pick().name
        await self.write_until_known(lambda tag: Register(name, tag, (name,), (), (), TASKS, node))
        await self._send(Offer(name, 1, TASKS - 1, is_standing=False))
        leases = (await self.read(WorkerLeases(name))).value or ()
        for lease in leases[1:]:
            await self._end(lease)
        await self.rest(1.0)
        if self.rng.random() < 0.3:
            await self._send(
                ActOnTasks(f"{name}/all", OperationKind.DELETE, TaskFilter(queue=name))
            )
        await self._send(EraseTenant(name, tenant_in(name)))
        if self.rng.random() < 0.5:
            await self.write(lambda tag: Submit(self._tasks(name, TASKS, tag)))
        await self.rest(0.5)
        for lease in leases[:1]:
            await self._end(lease)
        await self._send(Leave(name))
        while True:
            view = (await self.read(GetErasure(name))).value
            if view and view.erase_before:
                break
            await self.rest(0.2)
        await self._search_disks(marker_of(tenant_in(name)).encode(), view.erase_before)

    def _tasks(self, name: str, first: int, tag: str) -> tuple[NewTask, ...]:
        """Every other task is derived from the one before it, or from one that has gone."""
        tenant, tasks = tenant_in(name), []
        for number in range(first, first + TASKS):
            task_id = f"{name}/{number}"
            unique = Unique(task_id.encode(), UniqueAmong.RECENT, 3_600_000)
            options: dict[str, Any] = {"tenant": tenant, "unique": unique}
            if number % 2:
                options = {"origin": f"{name}/{number - 1}"}
            if number % TASKS == TASKS - 1:
                options = {"origin": f"{name}/gone"}
            retention_ms = 1 if number % 4 == 2 else 3_600_000  # Some are gone before the erasure.
            options["policy"] = Policy(max_attempts=1, retention_ms=retention_ms)
            data = self.body(marker_of(tenant) + task_id)
            new = NewTask.of(
                task_id, "own", data, "text/plain", queue=name, submitted_by=tag, **options
            )
            if new.extras is not None and new.extras.origin == f"{name}/gone":
                new = new._replace(extras=with_origin_tenant(new.extras, tenant))
            tasks.append(new)
        return tuple(tasks)

    async def _end(self, lease: Lease) -> None:
        run, marker = (lease.task_id, lease.token), marker_of(tenant_in(lease.task_id))
        if self.rng.random() < 0.3:
            await self.write(lambda tag: Fail(*run, f"{tag}{SEPARATOR.decode()}{marker}"))
        else:
            await self.write(
                lambda tag: Complete(*run, self.body(tag) + SEPARATOR + marker.encode())
            )

    async def _send(self, command: Command[Any]) -> None:
        while (await self.write(lambda _tag: command)).outcome is not Outcome.OK:
            await self.rest(0.2)

    async def _search_disks(self, marker: bytes, before: int) -> None:
        """Search each node's disk for *marker* as soon as the node reports the erasure.

        A match is no violation if a later log entry contains the marker again.
        """
        waiting = list(self.nodes)
        while waiting:
            await self.rest(0.1)
            ready = [
                node for node in waiting if node.replica and node.replica.erased_before >= before
            ]
            for node in ready:
                waiting.remove(node)
                ledger, files = self.judge.ledger, node.host.disk.files
                later = (entry.command or b"" for at, entry in ledger.items() if at >= before - 1)
                names = [name for name, file in files.items() if marker in file.content]
                if names and not any(marker in command for command in later):
                    self.judge.broken(FILES, f"{names[0]} of {node.name} has {marker.decode()}")
