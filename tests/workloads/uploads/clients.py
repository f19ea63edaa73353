"""Simulated clients and workers that send bodies in chunks, each through a random node.

The chunks are small, so that a run has many uploads. Some are sent or used wrongly on purpose.
"""

from __future__ import annotations

from itertools import count

from quorate.base.values import payloads
from quorate.base.values.new_task import Extras, NewTask, Policy, TaskSpec
from quorate.chaos.simulation.clients.clients import QUEUES, RETENTIONS_MS, TYPES, Client
from quorate.chaos.simulation.clients.worker import Worker
from quorate.cluster.state_machine.model import Lease
from quorate.cluster.state_machine.tasks.commands import Complete, Submit
from quorate.cluster.state_machine.uploads.changes import AddChunk, DropUpload, Uploaded
from quorate.cluster.state_machine.uploads.queries import GetChunk

CHUNKS_MAX = 4
KEPT_MS = 2_000
MISTAKES = 0.1  # The chance of each repetition and mistake.


class Uploading(Client):
    """A client that can send uploads."""

    async def upload(self, upload_id: str, result_of: str | None = None) -> bytes | None:
        """Send an upload, and return its ticket unless that has failed."""
        numbers = []
        for number in range(self.rng.randint(1, CHUNKS_MAX)):
            # A chunk is usually sent once. Sometimes it is repeated, or left out.
            (copies,) = self.rng.choices((1, 2, 0), weights=(1, MISTAKES, MISTAKES / 2))
            numbers += [number] * copies
        tickets = []
        for number in numbers:
            content = self.body(f"{self.name} {upload_id} {number}")
            chunk = AddChunk(self.name, upload_id, number, content, result_of, KEPT_MS)
            reply = await self.send(chunk)
            if not isinstance(reply, Uploaded):
                return None
            tickets.append(payloads.ticket(upload_id, reply.digest))
        if not tickets:
            return None
        # Only the last ticket has the digest of all chunks.
        return tickets[0] if self.makes_mistake() else tickets[-1]

    async def send(self, command: AddChunk | DropUpload | Submit | Complete) -> object:
        return (await self.propose(command)).value

    def makes_mistake(self) -> bool:
        return self.rng.random() < MISTAKES


class Uploader(Uploading):
    """Submits tasks with large data, and reads their data and results."""

    async def run(self) -> None:
        rng = self.rng
        for number in count():
            await self.rest(self.plan.pause_seconds)
            ticket = await self.upload(f"u{number}")
            if self.makes_mistake():
                await self.send(DropUpload(self.name, f"u{number}"))
            if ticket is not None:
                await self._submit(f"{self.name}-{number}", ticket)
            earlier = f"{self.name}-{rng.randint(0, number)}"
            await self.read(GetChunk(earlier, rng.randrange(2), is_result=rng.random() < 0.5))

    async def _submit(self, task_id: str, ticket: bytes) -> None:
        policy = Policy(retention_ms=self.rng.choice(RETENTIONS_MS))
        spec = TaskSpec(TYPES[0], "text/plain", QUEUES[0], policy=policy, is_large=True)
        extras = Extras(submitted_by="stranger" if self.makes_mistake() else self.name)
        new = NewTask(task_id, ticket, spec, extras=extras)
        await self.send(Submit((new,)))
        # Maybe repeat the submission: unchanged, with another id, or with an invalid ticket.
        for again in (new, new._replace(id=f"{task_id}b"), new._replace(payload=ticket[::-1])):
            if self.makes_mistake():
                await self.send(Submit((again,)))


class LargeWorker(Worker, Uploading):
    """A worker that fetches large data, and uploads half of its results."""

    takes_large = True

    async def _finish(self, lease: Lease) -> None:
        if lease.payload_bytes:
            await self.read(GetChunk(lease.task_id, 0))
        is_uploaded = self.rng.random() < 0.5
        ticket = await self.upload(f"r{lease.token}", lease.task_id) if is_uploaded else None
        if ticket:
            await self.send(Complete(lease.task_id, lease.token, ticket, uploaded_by=self.name))
        else:
            await super()._finish(lease)
