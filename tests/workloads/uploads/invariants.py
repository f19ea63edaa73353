"""Checks uploads, and the data and results that are made of them.

The checker builds a model from the commands alone, and compares the state machine with it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

from quorate.base.values import payloads
from quorate.base.values.events import Event
from quorate.base.values.new_task import NO_EXTRAS, NewTask
from quorate.chaos.simulation.invariants.entries import Finding, Replies
from quorate.cluster.state_machine.commands import Command, Refusal, Refused, Tick
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.maintenance.records import Maintenance
from quorate.cluster.state_machine.scheduling.commands import Register
from quorate.cluster.state_machine.tasks.commands import Accepted, Complete, Submit, Submitted
from quorate.cluster.state_machine.uploads.changes import (
    RESULTS_MAX,
    AddChunk,
    DropUpload,
    Uploaded,
)
from quorate.cluster.state_machine.uploads.queries import GetChunk
from quorate.cluster.state_machine.uploads.records import Uploads
from quorate.cluster.state_machine.workflows.commands import AddSteps

_REPEATED = "a repeated submission is recognised by its content"


class _Upload(NamedTuple):
    chunks: tuple[bytes, ...] = ()
    expires_ms: int = 0


class UploadPromises:
    """Tracks the uploads, the tasks with large data, and the workers that may get them."""

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self._uploads: dict[tuple[str, str], _Upload] = {}
        self._tickets: dict[str | None, bytes] = {}  # By the id of their task.
        self._takers: set[str] = set()  # The workers that have registered for large data.
        self._running: set[str | None] = set()  # The tasks that ran during the whole entry.
        self._results: Counter[str | None] = Counter()  # How many were begun for each task.

    def after(self, replies: Replies, events: Sequence[Event]) -> Iterator[Finding]:
        """Check one entry."""
        self._running -= {event.task_id for event in events}
        for command, reply in replies:
            yield from self._follow(command, reply)
        self._expire()
        stored = self._machine.state.of(Uploads)
        found = {(upload.owner, upload.id): len(upload.chunks) for upload in stored}
        if found != {name: len(upload.chunks) for name, upload in self._uploads.items()}:
            yield "an upload keeps each chunk once, until it is used or expires", f"{found}"
        for event in events:
            if event.kind != "leased":
                self._running.discard(event.task_id)
                continue
            self._running.add(event.task_id)
            if event.task_id in self._tickets and event.worker_id not in self._takers:
                yield "only workers that register for it get large data", f"{event.task_id}"

    def _follow(self, command: Command[Any], reply: Any) -> Iterator[Finding]:
        """Apply a command to the model, and check its reply."""
        match command, reply:
            case Tick(), _:
                self._expire()
            case Register(worker_id, takes_large=True), _:
                self._takers.add(worker_id)
            case DropUpload(owner, upload_id), _:
                self._uploads.pop((owner, upload_id), None)
            case AddChunk() as added, Uploaded():
                yield from self._add(added)
            case AddChunk(number=0, result_of=task_id), Refused(Refusal.CLUSTER_FULL):
                if task_id in self._running and self._results[task_id] < RESULTS_MAX:
                    yield "results are accepted on a full disk", f"{task_id}"
            case Submit((new,)), _ if new.spec.is_large:
                yield from self._submit(new, reply)
            case Complete(task_id, _, ticket, uploaded_by=str(owner)), Accepted(is_duplicate=False):
                yield from self._take(owner, ticket, task_id, is_result=True)
            case AddSteps(task_id, _, (new,)), Accepted(is_duplicate=False) if new.uploaded_by:
                ticket = new.result or b""
                yield from self._take(new.uploaded_by, ticket, task_id, step=new.name)

    def _add(self, command: AddChunk) -> Iterator[Finding]:
        name = command.owner, command.upload_id
        chunks = self._uploads.get(name, _Upload()).chunks
        if not chunks:
            self._results[command.result_of] += 1
        if command.number > len(chunks):
            yield "an upload has no gaps", f"{name} has taken chunk {command.number}"
        elif command.number == len(chunks):
            expires_ms = self._machine.cluster_time_ms + command.kept_ms
            self._uploads[name] = _Upload((*chunks, command.content), expires_ms)

    def _submit(self, new: NewTask, reply: Submitted | Refused) -> Iterator[Finding]:
        is_same = self._tickets.get(new.id) == new.payload
        if isinstance(reply, Refused):
            if is_same and reply.refusal is Refusal.ID_CONFLICT:
                yield _REPEATED, reply.detail
        elif not reply.tasks[0].is_duplicate:
            self._tickets[new.id] = new.payload
            owner = (new.extras or NO_EXTRAS).submitted_by or ""
            yield from self._take(owner, new.payload, new.id)
        elif not is_same:
            yield _REPEATED, f"{new.id} has other data"

    def _take(
        self,
        owner: str,
        ticket: bytes,
        task_id: str,
        *,
        is_result: bool = False,
        step: str | None = None,
    ) -> Iterator[Finding]:
        """Remove a used upload from the model, and check that the task has its chunks."""
        upload_id, digest = payloads.read_ticket(ticket)
        chunks = self._uploads.pop((owner, upload_id), _Upload()).chunks
        if not chunks:
            yield "only its owner uses an upload", f"{owner} has no upload {upload_id}"
        elif digest != payloads.digest_of_chunks(chunks):
            yield "a ticket stands for one content", f"{task_id} has taken {upload_id}"
        for number, content in enumerate((*chunks, None)):  # No chunk may follow the last.
            read = self._machine.answer(GetChunk(task_id, number, is_result, step))
            if read is not None and read.content != content:
                yield "a task has the chunks that were sent", f"{task_id} lacks chunk {number}"

    def _expire(self) -> None:
        if self._machine.state.of(Maintenance).mode is not None:
            return
        now_ms = self._machine.cluster_time_ms
        uploads = self._uploads.items()
        self._uploads = {name: upload for name, upload in uploads if upload.expires_ms > now_ms}
