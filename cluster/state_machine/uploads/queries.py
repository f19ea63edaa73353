"""Reads a task's data or result one chunk at a time."""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple

from quorate.base.values import payloads
from quorate.base.values.payloads import Payload
from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.records.steps import StepOutcome
from quorate.cluster.state_machine.records.tasks import Task, steps_of
from quorate.cluster.state_machine.registry import answers
from quorate.cluster.state_machine.scope import Hides, no_queue
from quorate.cluster.state_machine.state import State


class Chunk(NamedTuple):
    """One chunk. All other fields describe the whole body."""

    queue: str
    content: bytes | None  # None if the body has no such chunk, or does not exist.
    chunks: int
    size: int
    digest: bytes  # It tells a reader whether the body was replaced between two chunks.
    content_type: str | None
    is_skipped: bool  # If true, the chunk exists, but `content` is empty: see `skips_large`.
    unset: str = ""  # See `payloads.with_unset`.


@dataclass(frozen=True, slots=True)
class GetChunk(Query[Chunk | None]):
    """A chunk of a body of any size; None if the task does not exist."""

    task_id: str
    number: int
    is_result: bool = False
    step: str | None = None  # Read the result of this step, and not that of the task.
    skips_large: bool = False  # Do not read a chunk of a large body.


@answers(GetChunk, scope=no_queue, hides=Hides.RESULT)
def get_chunk(state: State, query: GetChunk) -> Chunk | None:
    """The chunk, if the task exists."""
    task = lookups.read_task(state, query.task_id)
    if task is None:
        return None
    body = _body_of(task, query)
    chunks = payloads.chunks_of(body.result)
    content, is_skipped = None, False
    if query.number < len(chunks):
        is_skipped = query.skips_large and payloads.is_large(body.result)
        content = b"" if is_skipped else state.read(chunks[query.number])
    return Chunk(
        queue=task.spec.queue,
        content=content,
        chunks=len(chunks),
        size=payloads.size_of(body.result),
        digest=payloads.digest_of_chunks(chunks),
        content_type=payloads.format_of(body.content_type),
        is_skipped=is_skipped,
        unset=payloads.unset_of(body.content_type),
    )


def _body_of(task: Task, query: GetChunk) -> StepOutcome:
    """The requested body, in `result` even if it is the task's data, with its content type."""
    if query.step is not None:
        steps = steps_of(task)
        step = None if steps is None else steps.named(query.step)
        return StepOutcome() if step is None or step.outcome is None else step.outcome
    if not query.is_result:
        return StepOutcome(task.payload, task.spec.content_type)
    run = task.run
    return StepOutcome() if run is None else StepOutcome(run.result, run.result_content_type)


def read_whole(state: State, payload: Payload | None) -> bytes:
    """The content of all chunks of a payload. Call it through `State.answer`, outside a node."""
    return b"".join([state.read(chunk) for chunk in payloads.chunks_of(payload)])
