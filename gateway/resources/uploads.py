"""Large data and results in chunks, over `/connect`. Over HTTP, they are streams instead."""

from __future__ import annotations

from contextlib import nullcontext
from dataclasses import replace
from typing import cast

from prometheus_client.core import Metric

from quorate.base.values.constants import CHUNK_BYTES, CHUNKS_MAX
from quorate.cluster.results import QueryResult
from quorate.cluster.state_machine.tasks.uploads import disk_bytes
from quorate.cluster.state_machine.uploads.changes import AddChunk, DropUpload
from quorate.cluster.state_machine.uploads.queries import Chunk, GetChunk
from quorate.cluster.state_machine.uploads.records import Uploads
from quorate.gateway.access.permits import acting_as
from quorate.gateway.access.roles import READ, SUBMIT, WORK
from quorate.gateway.resources.tasks import TASK_ID
from quorate.gateway.responses.steps import check_step_name
from quorate.gateway.routing.calls import Call
from quorate.gateway.routing.resource import CALL, OWN_QUEUES, Resource, fields_of
from quorate.gateway.schema import metrics, queries
from quorate.gateway.schema.outcomes import or_404, read_headers, succeeded, write_headers
from quorate.gateway.schema.problems import Problem
from quorate.gateway.schema.queries import Reading
from quorate.gateway.schema.responses import Reply
from quorate.gateway.server.service import Service
from quorate.gateway.server.uploads import commit_chunk, owner
from quorate.protocol import types
from quorate.protocol.validation import field_types, tickets
from quorate.protocol.validation.field_types import Check
from quorate.protocol.validation.fields import Field, FieldValues, Shape
from quorate.protocol.wire.retry_safety import RetrySafety

resource = Resource("/tasks", key=TASK_ID)
READERS = READ + SUBMIT + WORK


def _read_content(value: object) -> bytes:
    if isinstance(value, bytes) and 0 < len(value) <= CHUNK_BYTES:
        return value
    actual = f"{len(value):,}" if isinstance(value, bytes) else field_types.format_value(value)
    raise field_types.refused(f"must be 1 to {CHUNK_BYTES:,} bytes, not {actual}")


_check_number = field_types.integer(0, CHUNKS_MAX - 1)
ID = Field("id", field_types.uuid, "The upload's id, which its sender chooses.", is_required=True)
NUMBER = Field("number", _check_number, "The chunk's position, from 0.", is_required=True)
CONTENT = Field("content", Check(_read_content, {}), "The next bytes.", is_required=True)
RESULT_OF = Field("result_of", field_types.or_null(field_types.uuid), "The task, for a result.")
OF = Field(
    "of", field_types.one_of({"data": False, "result": True}), "What to read.", is_required=True
)
QUERIED_NUMBER = Field(
    "number", field_types.integer_text(_check_number), NUMBER.description, is_required=True
)
STEP = Field("step", check_step_name, "Read the result of this step, and not that of the task.")


@resource.route(
    CALL,
    "",
    roles=SUBMIT + WORK,
    scope=OWN_QUEUES,
    retry=RetrySafety.ALWAYS,
    is_audited=False,
    body=fields_of(Shape("NewChunk", ID, NUMBER, CONTENT, RESULT_OF)),
)
async def add_chunk(call: Call, body: FieldValues) -> Reply[types.Upload]:
    """Add the next chunk to an upload."""
    command = AddChunk(owner(), body[ID], body[NUMBER], body[CONTENT], body[RESULT_OF])
    with nullcontext() if body[RESULT_OF] is None else acting_as(WORK):  # No quota limits a result.
        committed = await commit_chunk(call.service, command, is_stream=False)
    size, digest = committed.reply
    ticket = tickets.format_ticket(body[ID], digest)
    return Reply({"upload": ticket, "size": size}, headers=write_headers(committed))


@resource.route(
    CALL,
    "",
    roles=SUBMIT + WORK,
    scope=OWN_QUEUES,
    retry=RetrySafety.ALWAYS,
    is_audited=False,
    body=fields_of(Shape("DroppedUpload", ID)),
)
async def drop_upload(call: Call, body: FieldValues) -> Reply[types.Success]:
    """Remove an upload that no task has taken."""
    return succeeded(await call.service.propose(DropUpload(owner(), body[ID])))


@resource.route(
    CALL,
    "/{id}",
    roles=READERS,
    scope=OWN_QUEUES,
    retry=RetrySafety.ALWAYS,
    is_audited=False,
    query=queries.fields_query(OF, QUERIED_NUMBER, STEP, *queries.FRESHNESS),
)
async def task_chunk(call: Call, task_id: str, query: FieldValues) -> Reply[types.Chunk]:
    """Get one chunk of a task's data or result."""
    get_chunk = GetChunk(task_id, query[QUERIED_NUMBER], query[OF], query.get(STEP, None))
    result = await read_unless_large(call.service, get_chunk, queries.reading_of(query))
    if result.value.is_skipped:
        result = await read_large(call.service, get_chunk, is_stream=False)
    chunk = result.value
    response: types.Chunk = {
        "content": chunk.content,
        "chunks": chunk.chunks,
        "size": chunk.size,
        "digest": chunk.digest.hex(),
        "content_type": chunk.content_type,
    }
    if chunk.unset and not get_chunk.number:
        response["result_unset"] = chunk.unset
    return Reply(response, headers=read_headers(result))


async def read_unless_large(
    service: Service, query: GetChunk, reading: Reading
) -> QueryResult[Chunk]:
    """Read a chunk of a value. If the value is large, the result has no content yet.

    Raises:
        Problem: 404 if there is no such task, result or chunk.
    """
    return _require_chunk(query, await service.read(replace(query, skips_large=True), reading))


async def read_large(service: Service, query: GetChunk, *, is_stream: bool) -> QueryResult[Chunk]:
    """Read a chunk that `read_unless_large` has skipped, or a later one. Readers take turns.

    Raises:
        Problem: as `read_unless_large`, or `overloaded`.
    """
    async with service.transfers.reading.turn(is_stream=is_stream):
        return _require_chunk(query, await service.read(query, queries.STALE))


def _require_chunk(query: GetChunk, result: QueryResult[Chunk | None]) -> QueryResult[Chunk]:
    chunk = or_404(result.value, "task", query.task_id, {})
    if chunk.content is None:
        step = "" if query.step is None else f"step {query.step!r} of "
        what = f"chunk {query.number}" if chunk.chunks else "result"
        if query.step is not None and "#" not in query.step:
            what += f"; a name that was used twice needs its number, as in {query.step}#1"
        raise Problem("result_unknown", f"{step}task {query.task_id} has no {what}")
    return cast("QueryResult[Chunk]", result)


@resource.metrics
def _metrics(service: Service) -> list[Metric]:
    size = sum(map(disk_bytes, service.replica.machine.state.of(Uploads)))
    return [metrics.gauge("upload_bytes", "Size of the uploads that no task has taken yet.", size)]
