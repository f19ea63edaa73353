"""Streams values of any size: `GET /tasks/{id}/data` and `/result`, and the result in a task."""

from __future__ import annotations

import logging
from contextlib import nullcontext
from dataclasses import replace
from functools import partial
from typing import Any

from aiohttp import web

from quorate.base.errors import QuorateError
from quorate.cluster.state_machine.uploads.queries import Chunk, GetChunk
from quorate.gateway.resources.tasks import TASK_ID
from quorate.gateway.resources.uploads import READERS, STEP, read_large, read_unless_large
from quorate.gateway.routing.calls import HttpCall
from quorate.gateway.routing.negotiation import accept_header, weight
from quorate.gateway.routing.resource import OWN_QUEUES, stream
from quorate.gateway.schema import problems, queries
from quorate.gateway.schema.outcomes import read_headers
from quorate.gateway.schema.problems import Problem
from quorate.gateway.schema.responses import Reply
from quorate.gateway.server import streams
from quorate.gateway.server.service import Service
from quorate.protocol.validation.fields import Shape
from quorate.protocol.wire.copiers import MsgpackToJson
from quorate.protocol.wire.encoding import Format, Undecodable, encode, serialize
from quorate.protocol.wire.headers import listed
from quorate.protocol.wire.preferences import MINIMAL

_DATA_QUERY = queries.query_shape(*queries.FRESHNESS)
_RESULT_QUERY = queries.query_shape(STEP, *queries.FRESHNESS)
_PROBLEMS = (
    "task_unknown",
    "result_unknown",
    "overloaded",
    "no_quorum",
    "not_caught_up",
    "out_of_service",
    "body_unavailable",
)
_value_route = partial(
    stream,
    media=Format.JSON.value,
    roles=READERS,
    scope=OWN_QUEUES,
    is_audited=False,
    problems=_PROBLEMS,
)

_log = logging.getLogger(__name__)


@_value_route("/tasks/{id}/data", query=_DATA_QUERY)
async def task_data(request: web.Request, service: Service) -> web.StreamResponse:
    """Get the data of a task, even if it is large."""
    return await _respond(request, service, _DATA_QUERY)


@_value_route("/tasks/{id}/result", query=_RESULT_QUERY)
async def task_result(request: web.Request, service: Service) -> web.StreamResponse:
    """Get the result of a task or of one of its steps, even if it is large."""
    return await _respond(request, service, _RESULT_QUERY)


async def with_large_result(
    request: web.Request, service: Service, reply: Reply[Any], accepted: Format
) -> web.StreamResponse | None:
    """Send the task in *reply* with the result that it leaves out. None if there is no need."""
    task = reply.value
    if "result_bytes" not in task or "content_hidden" in task or request.method == "HEAD":
        return None
    if MINIMAL in listed(request.headers, "prefer"):
        return None
    query = GetChunk(task["id"], 0, True, None)
    with service.transfers.responses.taken():
        first = (await read_large(service, query, is_stream=True)).value
        media = accepted if first.content_type == Format.MSGPACK else Format.JSON
        fields = {name: value for name, value in task.items() if name != "result_bytes"}
        whole = await serialize({**fields, "result": None}, media)
        head, _, tail = whole.rpartition(encode(None, media))  # The result is the last field.
        response = web.StreamResponse(headers=reply.headers)
        response.content_type = media.value
        return await _stream(request, response, service, query, first, around=(head, tail))


async def _respond(request: web.Request, service: Service, shape: Shape) -> web.StreamResponse:
    fields = problems.parse(shape, HttpCall(service, request).query)
    task_id = TASK_ID.read(request.match_info["id"])
    reading = queries.reading_of(fields)
    is_result = shape is _RESULT_QUERY
    # The first chunk gives the headers. It is loaded at once unless the value is large.
    query = GetChunk(task_id, 0, is_result, fields.get(STEP, None))
    result = await read_unless_large(service, query, reading)
    sends_large = result.value.is_skipped and request.method != "HEAD"
    with service.transfers.responses.taken() if sends_large else nullcontext():
        if sends_large:
            result = await read_large(service, query, is_stream=True)
        response = web.StreamResponse(headers=read_headers(result, reading))
        response.content_type = _media_for(request, result.value)
        return await _stream(request, response, service, query, result.value)


async def _stream(
    request: web.Request,
    response: web.StreamResponse,
    service: Service,
    query: GetChunk,
    first: Chunk,
    around: tuple[bytes, bytes] = (b"", b""),
) -> web.StreamResponse:
    """Send the value that begins with the chunk *first*, between the two pieces *around* it."""
    await response.prepare(request)
    try:
        if request.method != "HEAD":
            with service.authenticator.downloading(request):
                await streams.send(request, response, around[0])
                await _send(request, response, service, query, first)
                await streams.send(request, response, around[1])
    except (Problem, QuorateError, Undecodable, ConnectionError) as error:
        _log.info("a value of task %s was not sent completely: %s", query.task_id, error)
        if request.transport is not None:
            request.transport.abort()  # A partial response must not look complete.
    return response


def _media_for(request: web.Request, chunk: Chunk) -> str:
    """The response's media type. JSON cannot be streamed as msgpack, which needs lengths first."""
    if chunk.content_type != Format.MSGPACK:
        return chunk.content_type or Format.JSON.value
    return max(Format, key=partial(weight, accept_header(request))).value


async def _send(
    request: web.Request,
    response: web.StreamResponse,
    service: Service,
    query: GetChunk,
    first: Chunk,
) -> None:
    numbers = iter(range(first.chunks))

    async def read() -> bytes:
        number = next(numbers, None)
        if number is None:
            return b""
        chunk = first
        if number > 0:
            next_query = replace(query, number=number)
            chunk = (await read_large(service, next_query, is_stream=True)).value
        if service.is_stopping or chunk.digest != first.digest:
            raise ConnectionResetError("the node is stopping, or the value was replaced")
        return chunk.content or b""

    write = partial(streams.send, request, response)
    if first.content_type == Format.MSGPACK and response.content_type == Format.JSON:
        await MsgpackToJson(read, write, service.transfers.parsing.pause).copy()
    else:
        while content := await read():
            await write(content)
