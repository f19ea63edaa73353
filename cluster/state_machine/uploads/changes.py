"""The commands that add to an upload and drop it. `tasks/uploads.py` gives it to a task."""

from __future__ import annotations

from dataclasses import dataclass
from typing import ClassVar, Final, NamedTuple

from quorate.base.values import payloads
from quorate.base.values.constants import CHUNK_BYTES, CHUNKS_MAX
from quorate.base.values.new_task import DEFAULT_NAMESPACE
from quorate.base.values.rule_versions import LARGE_FROM
from quorate.cluster.state_machine.commands import Command, Noted, Refusal, Refused, too_early
from quorate.cluster.state_machine.descriptions import all_fields
from quorate.cluster.state_machine.memory import quota
from quorate.cluster.state_machine.model import PROCESSING
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.registry import SUBMISSION, UPKEEP, handles
from quorate.cluster.state_machine.scope import Scope, UsesTask, no_queue
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import uploads
from quorate.cluster.state_machine.uploads.records import Upload, Uploads

KEPT_MS: Final = 600_000
# This many uploads of a task's result are exempt from the quotas. Lost workers leave theirs behind.
RESULTS_MAX: Final = 4


class Uploaded(NamedTuple):
    """An upload up to the chunk that was sent."""

    size: int
    digest: bytes  # For `payloads.ticket`.


@dataclass(frozen=True, slots=True)
class AddChunk(Command[Uploaded | Refused]):
    """Add the next chunk to an upload, or repeat one. Chunk 0 creates the upload."""

    op: ClassVar[str] = "add_chunk"
    owner: str
    upload_id: str
    number: int
    content: bytes
    result_of: str | None = None  # The id of a running task, if the upload is its result.
    kept_ms: int = KEPT_MS  # The upload expires this long after its last new chunk.
    namespace: str = DEFAULT_NAMESPACE


@dataclass(frozen=True, slots=True)
class DropUpload(Command[Noted]):
    """Remove an upload before it expires."""

    op: ClassVar[str] = "drop_upload"
    owner: str
    upload_id: str


def _scope(command: AddChunk) -> Scope:
    return () if command.result_of is None else (UsesTask(command.result_of),)


@handles(
    AddChunk,
    code=53,
    since=LARGE_FROM,
    traffic=SUBMISSION,
    scope=_scope,
    describe=all_fields,
    is_signed=False,
)
def add_chunk(state: State, command: AddChunk) -> Uploaded | Refused:
    """Store the chunk, unless it is a repetition.

    Refused: TOO_LARGE, UPLOAD_UNKNOWN, UPLOAD_CONFLICT, and CLUSTER_FULL except for a result.
    """
    if state.machine_version < LARGE_FROM:
        return too_early(state.machine_version, "an upload", LARGE_FROM)
    upload = state.of(Uploads).by_name.get((command.owner, command.upload_id))
    if refused := _check_chunk(upload, command):
        return refused
    if upload is None or command.number >= len(upload.chunks):
        grown = _append(state, upload, command)
        if isinstance(grown, Refused):
            return grown
        upload = grown
    chunks = upload.chunks[: command.number + 1]
    return Uploaded(sum(map(payloads.size_of, chunks)), payloads.digest_of_chunks(chunks))


@handles(
    DropUpload,
    code=54,
    since=LARGE_FROM,
    traffic=UPKEEP,
    scope=no_queue,
    describe=all_fields,
    is_signed=False,
)
def drop_upload(state: State, command: DropUpload) -> Noted:
    """Remove the upload, if it exists."""
    upload = state.of(Uploads).by_name.get((command.owner, command.upload_id))
    if upload is not None:
        uploads.remove(state, upload)
    return Noted(is_news=upload is not None)


def _check_chunk(upload: Upload | None, command: AddChunk) -> Refused | None:
    number, size = command.number, len(command.content)
    chunk = f"chunk {number} of upload {command.upload_id}"
    if not (0 <= number < CHUNKS_MAX and 0 < size <= CHUNK_BYTES):
        limit = f"the limit is {CHUNKS_MAX} chunks of 1 to {CHUNK_BYTES:,} bytes"
        return Refused(Refusal.TOO_LARGE, f"{chunk} has {size:,} bytes; {limit}")
    if upload is None:
        return uploads.unknown(command.upload_id) if number else None
    count = len(upload.chunks)
    if number > count:
        return Refused(Refusal.UPLOAD_CONFLICT, f"{chunk} is too early: send chunk {count} first")
    if number < count and not payloads.is_same(upload.chunks[number], command.content):
        return Refused(Refusal.UPLOAD_CONFLICT, f"{chunk} is known with another content")
    return None


def _append(state: State, upload: Upload | None, command: AddChunk) -> Upload | Refused:
    result_of = _exempt_task(state, command) if upload is None else upload.result_of
    need = sizes.new_blob_bytes(command.content, state.machine_version)
    need += sizes.UPLOAD_BYTES if upload is None else 0
    stored = payloads.new_stored_size(command.content)
    if result_of is not None:  # A result is counted, but never refused.
        state.bytes_used += need
    elif refused := quota.claim_bytes(
        state, need, what="the next chunk needs", cause=(), stored=stored
    ):
        return refused
    state.disk.bytes_used += stored
    chunks = (*(upload.chunks if upload else ()), state.store(command.content))
    expires_ms = state.now.cluster_ms + command.kept_ms
    grown = Upload(expires_ms, command.owner, command.upload_id, result_of, chunks)
    if upload is not None:
        state.of(Uploads).remove(upload)
    state.of(Uploads).add(grown)
    return grown


def _exempt_task(state: State, command: AddChunk) -> str | None:
    """The id in `result_of`, if that task can accept a result and has few enough uploads."""
    task = state.task(command.result_of or "")
    if task is None or task.run is None:
        return None
    is_open = task.status is PROCESSING or task.run.late_token is not None
    return task.id if is_open and state.of(Uploads).results.get(task.id, 0) < RESULTS_MAX else None
