"""Simulated workers whose handlers emit values and log lines, and the readers of both."""

from __future__ import annotations

from quorate.chaos.simulation.clients.clients import Client
from quorate.chaos.simulation.clients.worker import Worker
from quorate.chaos.simulation.history import Outcome, RequestKind
from quorate.cluster.state_machine.model import Lease
from quorate.cluster.state_machine.output.commands import Emit, KeepLogs
from quorate.cluster.state_machine.output.queries import BEGINNING, GetLogs, GetOutput
from tests.workloads.workflows.programs import WORKFLOW

REPEATED = 0.2  # The share of batches that are sent again although they were acknowledged.
SKIPPED = 0.1  # The share of batches that are dropped unsent, as if the handler were too fast.
LINE_BYTES = (0, 0, 0, 0, 35_000, 35_000)  # Some lines are so long that two exceed the limit.
POLLS_MAX = 12  # How often a reader asks for one task's output.


class Emitter(Worker):
    """A worker that sends a few batches before each outcome. A value names its lease and offset."""

    async def _finish(self, lease: Lease) -> None:
        offsets = {Emit: 0, KeepLogs: 0}
        # The check of a workflow's output assumes that no batch is dropped.
        emits = lease.type != WORKFLOW
        for _ in range(self.rng.randint(0, 4) if emits else 0):
            kind = self.rng.choice((Emit, Emit, KeepLogs))
            first = offsets[kind]
            offsets[kind] += self.rng.randint(1, 3)
            values = []
            for number in range(first, offsets[kind]):
                if self.plan.body_bytes:
                    values.append(self.body(f"{kind.op[0]}{lease.token}/{number}"))
                else:
                    size = self.rng.choice(LINE_BYTES) if kind is KeepLogs else 0
                    values.append((b"%d/%d" % (lease.token, number)).ljust(size))
            if self.rng.random() >= SKIPPED:
                await self._send(kind(lease.task_id, lease.token, first, tuple(values)))
        await super()._finish(lease)

    async def _send(self, batch: Emit | KeepLogs) -> None:
        for _ in range(2 if self.rng.random() < REPEATED else 1):
            await self.rest(self.rng.choice((0.02,) * 9 + (1.5,)))
            await self.propose(batch)


class Follower(Client):
    """Follows the output of a task that has just emitted, on random nodes; then reads its logs."""

    async def run(self) -> None:
        while True:
            await self.rest(self.plan.pause_seconds)
            requests = (attempt.request for attempt in reversed(self.history.attempts))
            newest = next((sent for sent in requests if isinstance(sent, Emit | KeepLogs)), None)
            if newest is not None:
                await self._follow(newest.task_id)
                await self.read(GetLogs(newest.task_id))

    async def _follow(self, task_id: str) -> None:
        cursor = BEGINNING
        for _ in range(POLLS_MAX):
            query = GetOutput(task_id, cursor, self.rng.choice((1, 2, 100)))
            kind = self.rng.choice((RequestKind.READ, RequestKind.STALE))
            read = await self.read(query, kind=kind)
            if read.outcome is Outcome.OK:
                if read.value is None or read.value.status.is_final:
                    return
                cursor = read.value.next
            await self.rest(self.plan.pause_seconds)
