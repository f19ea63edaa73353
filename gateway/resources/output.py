"""`/tasks/{id}/output`, `/logs` and `/watch`: follow a task while it runs.

Values are stored as msgpack, whatever the format of the request.
"""

from __future__ import annotations

from contextlib import suppress
from hashlib import blake2b
from typing import Any, NamedTuple

from aiohttp import web
from prometheus_client.core import Metric

from quorate.base.errors import QuorateError
from quorate.base.values.constants import BATCH_VALUES_MAX, OUTPUT_BYTES_MAX
from quorate.cluster.results import Committed
from quorate.cluster.state_machine.output.commands import OFFSET_MAX, Appended, Emit, KeepLogs
from quorate.cluster.state_machine.output.queries import (
    BEGINNING,
    GetLogs,
    GetOutput,
    OutputCursor,
    OutputPage,
)
from quorate.cluster.state_machine.read_only.searches.queries import GetTask, TaskView
from quorate.cluster.state_machine.records.sources import Source
from quorate.cluster.state_machine.records.streams import size_of
from quorate.gateway.access.roles import READ, SUBMIT, WORK
from quorate.gateway.resources import polls
from quorate.gateway.resources.attempts import LEASE_TOKEN
from quorate.gateway.resources.polls import WAIT, Poll, cursor_field
from quorate.gateway.resources.tasks import TASK_ID
from quorate.gateway.responses.tasks import serialize_task
from quorate.gateway.routing.calls import Body, BodyParser, Call, HttpCall
from quorate.gateway.routing.resource import OWN_QUEUES, Resource
from quorate.gateway.schema import metrics, problems, queries
from quorate.gateway.schema.outcomes import or_404, read_headers, write_headers
from quorate.gateway.schema.problems import FieldError, Problem, invalid
from quorate.gateway.schema.queries import FRESH, READING, Reading
from quorate.gateway.schema.responses import Reply
from quorate.gateway.server import streams
from quorate.gateway.server.service import Service
from quorate.protocol import types
from quorate.protocol.validation import field_types
from quorate.protocol.validation.field_types import Invalid
from quorate.protocol.validation.fields import Field, FieldValues, Shape
from quorate.protocol.wire import timestamps
from quorate.protocol.wire.encoding import Format, Stored, decode_stored, pack, serialize
from quorate.protocol.wire.retry_safety import RetrySafety

resource = Resource("/tasks", key=TASK_ID)

# Writing.

OFFSET = Field(
    "offset",
    field_types.integer(0, OFFSET_MAX),
    "How many items this run has sent before. Items that are stored already are skipped, so a "
    "request can be repeated. Send the next batch only after the response to the previous one.",
    is_required=True,
)
VALUES = Field(
    "values",
    field_types.list_of(field_types.anything, items_min=1, items_max=BATCH_VALUES_MAX),
    "Any values; together 1 MiB at most.",
    is_required=True,
)
STEPS = Field(
    "steps",
    field_types.list_of(
        field_types.text(characters_max=255, characters_min=0), items_max=BATCH_VALUES_MAX
    ),
    "For each value, the name of the step whose function has emitted it, or else an empty text.",
    default=[],
)
EMISSION = Shape("Emission", LEASE_TOKEN, OFFSET, VALUES, STEPS)

_NAME = field_types.text(characters_max=255, characters_min=0)
_LINE_FIELDS: tuple[Field[Any], ...] = (
    Field("time", field_types.instant, "When the line was logged.", is_required=True),
    Field("attempt", field_types.integer(0, 1 << 53), "The lease's `attempt`.", is_required=True),
    Field("level", _NAME, "Such as `warning`.", default="info"),
    Field("logger", _NAME, "The name of the logger.", default=""),
    Field("message", field_types.string, "The text, with any traceback.", is_required=True),
    Field("run", field_types.integer(0, 1 << 53), "The lease's `deliveries`.", default=0),
)
LINES = Field(
    "lines",
    field_types.list_of(
        Shape("Line", *_LINE_FIELDS, what="a line").nested(),
        items_min=1,
        items_max=BATCH_VALUES_MAX,
    ),
    "The lines, oldest first; together 1 MiB at most. The task keeps the newest 64 KiB.",
    is_required=True,
)
LOG_BATCH = Shape("Logged", LEASE_TOKEN, OFFSET, LINES)

_Batch = tuple[int, int, tuple[bytes, ...]]  # A lease token, an offset, and the packed values.


class _Emission(NamedTuple):
    batch: _Batch
    steps: tuple[str | None, ...]


def _emission_of(body: Body) -> _Emission:
    fields = problems.parse(EMISSION, body.value)
    values, steps = fields[VALUES], fields[STEPS]
    if steps and len(steps) != len(values):
        message = f"must have one item for each of the {len(values)} values, not {len(steps)}"
        raise invalid([FieldError(STEPS.name, message)])
    batch = _batch_of(fields, tuple(map(pack, values)), VALUES.name)
    return _Emission(batch, tuple([step or None for step in steps]))


def _log_batch_of(body: Body) -> _Batch:
    fields = problems.parse(LOG_BATCH, body.value)
    lines = [pack([line[field] for field in _LINE_FIELDS]) for line in fields[LINES]]
    return _batch_of(fields, tuple(lines), LINES.name)


def _batch_of(fields: FieldValues, values: tuple[bytes, ...], name: str) -> _Batch:
    size = size_of(values)
    if size > OUTPUT_BYTES_MAX:
        detail = f"the {name} take {size:,} bytes, the limit is {OUTPUT_BYTES_MAX:,}"
        raise Problem("too_large", detail)
    return fields[LEASE_TOKEN], fields[OFFSET], values


@resource.route(
    "POST",
    "/{id}/output",
    roles=WORK,
    scope=OWN_QUEUES,
    retry=RetrySafety.ALWAYS,
    is_audited=False,
    body=BodyParser(EMISSION, _emission_of),
    problems=["task_unknown", "lease_lost"],
)
async def emit(call: Call, task_id: str, emission: _Emission) -> Reply[types.Appended]:
    """Append values to the output of a running task."""
    committed = await call.service.propose(Emit(task_id, *emission.batch, steps=emission.steps))
    call.service.measures.output_values += committed.reply.added
    call.service.measures.output_values_dropped += committed.reply.dropped
    return _appended_reply(committed)


@resource.route(
    "POST",
    "/{id}/logs",
    roles=WORK,
    scope=OWN_QUEUES,
    retry=RetrySafety.ALWAYS,
    is_audited=False,
    body=BodyParser(LOG_BATCH, _log_batch_of),
    problems=["task_unknown", "lease_lost"],
)
async def keep_logs(call: Call, task_id: str, batch: _Batch) -> Reply[types.Appended]:
    """Append lines to the logs of a running task."""
    return _appended_reply(await call.service.propose(KeepLogs(task_id, *batch)))


def _appended_reply(committed: Committed[Appended]) -> Reply[types.Appended]:
    return Reply({"success": True, "added": committed.reply.added}, 200, write_headers(committed))


# Reading the logs.


@resource.get("/{id}/logs", roles=READ, scope=OWN_QUEUES, query=READING, problems=["task_unknown"])
async def get_task_logs(call: Call, task_id: str, reading: Reading) -> Reply[types.Logs]:
    """Get the newest 64 KiB of what a task's runs have logged, if their workers keep logs."""
    result = await call.service.read(GetLogs(task_id), reading)
    headers = read_headers(result, reading)
    logs = or_404(result.value, "task", task_id, headers)
    lines = list(map(_serialize_line, logs.lines))
    return Reply({"lines": lines, "dropped": logs.dropped}, headers=headers)


def _serialize_line(packed: bytes) -> types.LogLine:
    values: Any = decode_stored(packed, Format.MSGPACK)
    time_ms, attempt, level, logger, message, run = values
    return {
        "time": timestamps.format_ms(time_ms),
        "attempt": attempt,
        "run": run or attempt,
        "level": level,
        "logger": logger,
        "message": message,
    }


# Watching a task.

CHANGE_CURSOR = cursor_field(
    "w[0-9a-f]{16}", "The `next` value of the previous response. Without it, nothing is waited for."
)


@resource.get(
    "/{id}/watch",
    roles=READ + SUBMIT,
    scope=OWN_QUEUES,
    query=polls.query_with(CHANGE_CURSOR),
    problems=["task_unknown"],
)
async def watch_task(call: Call, task_id: str, poll: Poll) -> Reply[types.TaskChange]:
    """Get a task, or wait until its status, its progress or its steps change."""
    result = await polls.read_change(
        call.service, task_id, GetTask(task_id), poll, lambda now: _version_of(now) != poll.cursor
    )
    headers = read_headers(result, poll.reading)
    view = or_404(result.value, "task", task_id, headers)
    return Reply({"task": serialize_task(view), "next": _version_of(view)}, headers=headers)


def _version_of(view: TaskView) -> str:
    steps = [count for _, count in view.step_counts or ()]
    # With `deliveries`, a task that has left its status and returned to it counts as changed.
    watched = pack((view.status.value, view.deliveries, view.progress, steps))
    return f"w{blake2b(watched, digest_size=8).hexdigest()}"


# Reading the output.

OUTPUT_CURSOR = cursor_field(
    "o[0-9a-f]{1,16}-[0-9a-f]{1,14}",
    "The `next` value of the previous response. Without it, the output is read from its beginning. "
    f"For server-sent events, the header {streams.LAST_SEEN} takes precedence.",
)
REPLACE = Field(
    "replace",
    field_types.one_of({"all": False, "newest": True}),
    "Which values the reader discards when a step runs again: see `restarted` and `rewound`.",
    default="all",
)


class _Reader(NamedTuple):
    poll: Poll
    rewinds: bool


_OUTPUT_QUERY = queries.query_of(
    lambda fields: _Reader(polls.poll_of(fields, OUTPUT_CURSOR), fields[REPLACE]),
    OUTPUT_CURSOR,
    WAIT,
    REPLACE,
    *queries.FRESHNESS,
)
# How often a silent stream asks the leader whether this node is still up to date.
STREAM_WAIT_SECONDS = 5.0


async def _follow_output(request: web.Request, service: Service) -> web.StreamResponse:
    """Stream the output until the task ends. After any error, the reader reconnects."""
    poll, rewinds = _OUTPUT_QUERY.parse(HttpCall(service, request).query)
    if last_id := request.headers.get(streams.LAST_SEEN):
        try:
            poll = poll._replace(cursor=OUTPUT_CURSOR.check(last_id))
        except Invalid as error:
            raise invalid([FieldError(streams.LAST_SEEN, error.errors[0][1])]) from None
    task_id = TASK_ID.read(request.match_info["id"])
    page, _ = await _read_page(service, task_id, _Reader(poll._replace(wait_seconds=0), rewinds))
    response = web.StreamResponse(headers=streams.EVENT_HEADERS)
    await response.prepare(request)
    if request.method != "HEAD":
        with suppress(Problem, QuorateError):  # The reader gets the error when it reconnects.
            await streams.send(request, response, f"retry: {streams.RETRY_MS}\n\n".encode())
            while True:
                await streams.send(request, response, await _frames(page))
                if page.status.is_final or service.is_stopping:
                    break
                poll = Poll(_format_cursor(page.next), STREAM_WAIT_SECONDS, FRESH)
                page, _ = await _read_page(service, task_id, _Reader(poll, rewinds))
    async with streams.unless_stalled(request, streams.STALLED_SECONDS):
        await response.write_eof()
    return response


@resource.get(
    "/{id}/output",
    roles=READ + SUBMIT,
    scope=OWN_QUEUES,
    query=_OUTPUT_QUERY,
    problems=["task_unknown", "output_gone"],
    events=_follow_output,
)
async def get_task_output(call: Call, task_id: str, reader: _Reader) -> Reply[types.Output]:
    """Get the values that a task has emitted, or wait for the next ones.

    With `Accept: text/event-stream`, the values are streamed until the task ends.
    """
    page, headers = await _read_page(call.service, task_id, reader)
    output: types.Output = {
        "items": _items(page),
        "next": _format_cursor(page.next),
        "status": page.status.value,
        "restarted": page.is_restarted,
        "rewound": page.rewound,
    }
    return Reply(output, headers=headers)


async def _read_page(
    service: Service, task_id: str, reader: _Reader
) -> tuple[OutputPage, dict[str, str]]:
    """The page after the poll's cursor, and the headers of its response.

    Raises:
        Problem: 410 if values after the cursor are no longer kept.
    """
    poll = reader.poll
    query = GetOutput(task_id, _cursor_of(poll.cursor), rewinds=reader.rewinds)
    service.measures.output_readers += 1
    try:
        result = await polls.read_change(service, task_id, query, poll, _has_changes)
    finally:
        service.measures.output_readers -= 1
    headers = read_headers(result, poll.reading)
    page = or_404(result.value, "task", task_id, headers)
    if page.missed:
        oldest = _format_cursor(page.next)
        raise Problem(
            "output_gone",
            f"{page.missed:,} values of the output of task {task_id} are no longer kept: a task "
            f"keeps {OUTPUT_BYTES_MAX:,} bytes, or fewer if the cluster's memory is full",
            headers=headers,
            extra_fields={
                "oldest": oldest,
                "missed": page.missed,
                "restarted": page.is_restarted,
                "rewound": page.rewound,
            },
        )
    return page, headers


def _has_changes(page: OutputPage) -> bool:
    return bool(
        page.values or page.missed or page.is_restarted or page.rewound or page.status.is_final
    )


def _items(page: OutputPage) -> list[types.OutputItem]:
    sources = page.sources or [Source(None, page.run, 0)] * len(page.values)
    return [
        {"run": source.run, "step": source.step, "value": Stored(value, Format.MSGPACK)}
        for value, source in zip(page.values, sources, strict=True)
    ]


async def _frames(page: OutputPage) -> bytes:
    """A page as server-sent events. The id of each event is the cursor after it."""
    token, count = page.next.lease_token, page.next.count - len(page.values)
    frames = []
    if page.is_restarted:
        frames.append(_frame(OutputCursor(token, count), "event: restart\n", b"{}"))
    if page.rewound:
        rewound = await serialize({"count": page.rewound}, Format.JSON)
        frames.append(_frame(OutputCursor(token, count), "event: rewind\n", rewound))
    for number, item in enumerate(_items(page), start=count + 1):
        frames.append(_frame(OutputCursor(token, number), "", await serialize(item, Format.JSON)))
    if page.status.is_final:
        ended = await serialize({"status": page.status.value}, Format.JSON)
        frames.append(_frame(page.next, "event: end\n", ended))
    return b"".join(frames) or b": alive\n\n"


def _frame(cursor: OutputCursor, kind: str, content: bytes) -> bytes:
    return f"id: {_format_cursor(cursor)}\n{kind}data: ".encode() + content + b"\n\n"


def _format_cursor(cursor: OutputCursor) -> str:
    return f"o{cursor.lease_token:x}-{cursor.count:x}"


def _cursor_of(text: str | None) -> OutputCursor:
    if text is None:
        return BEGINNING
    return OutputCursor(*(int(number, 16) for number in text.removeprefix("o").split("-")))


@resource.metrics
def _metrics(service: Service) -> list[Metric]:
    measures = service.measures
    return [
        metrics.counter(
            "output_values", "Values that tasks emitted through this node.", measures.output_values
        ),
        metrics.counter(
            "output_values_dropped",
            "Values that had to go to make room for those emitted through this node.",
            measures.output_values_dropped,
        ),
        metrics.gauge(
            "output_readers",
            "Readers that wait on this node for a task's output.",
            measures.output_readers,
        ),
    ]
