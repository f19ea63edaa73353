"""`POST /tasks` and `POST /tasks/batch`. The fast paths must respond as these handlers do."""

from __future__ import annotations

import functools
from collections.abc import Awaitable
from typing import TYPE_CHECKING, Any, NamedTuple

from multidict import CIMultiDict

from quorate.base.values.new_task import NewTask
from quorate.cluster.results import Committed
from quorate.cluster.state_machine.commands import Refusal
from quorate.cluster.state_machine.debounce.part import GetMerged
from quorate.cluster.state_machine.read_only.searches.queries import GetTask
from quorate.cluster.state_machine.tasks.commands import Submit, Submitted, SubmittedTask
from quorate.gateway.access.roles import SUBMIT
from quorate.gateway.responses.tasks import GONE, serialize_task
from quorate.gateway.routing import openapi
from quorate.gateway.routing.calls import Body, BodyParser, Call, Handler
from quorate.gateway.routing.resource import LOCATION, OWN_QUEUES, Resource
from quorate.gateway.schema.outcomes import INDEX, write_headers
from quorate.gateway.schema.problems import Problem
from quorate.gateway.schema.queries import STALE
from quorate.gateway.schema.responses import Reply
from quorate.gateway.server.service import Service
from quorate.gateway.submitting import submissions
from quorate.protocol import types
from quorate.protocol.validation.field_types import Schema
from quorate.protocol.validation.task_options import SUBMISSION
from quorate.protocol.wire import trace_context
from quorate.protocol.wire.encoding import decode_stored, is_same
from quorate.protocol.wire.headers import listed
from quorate.protocol.wire.offload import run_on_thread
from quorate.protocol.wire.preferences import MINIMAL
from quorate.protocol.wire.retry_safety import RetrySafety
from quorate.tracing.active import active

if TYPE_CHECKING:
    from quorate.tracing.spans import Spans

resource = Resource("/tasks")

_SUBMISSION_PROBLEMS = (
    "id_conflict",
    "idempotency_conflict",
    "task_deleted",
    "cluster_full",
    "in_maintenance",
    "type_refused",
    "not_encrypted",
    "tenant_erasing",
    "idempotency_full",
    "queue_full",
    "upload_unknown",
)
_KEY_HEADER = openapi.parameter(submissions.IDEMPOTENCY_KEY, "header") | {
    "name": submissions.HEADER
}
_APPLIED_PREFERENCE: Schema = {
    "Preference-Applied": {
        "description": "The preference from `Prefer` that was applied.",
        "schema": {"type": "string"},
    }
}
_PREFER: Schema = {
    "name": "Prefer",
    "in": "header",
    "required": False,
    "description": "`return=minimal`: respond with the id and status only. `wait=2`: respond"
    " within two seconds, even if there is no leader (RFC 7240).",
    "schema": {"type": "string"},
}


def _task_of(body: Body) -> NewTask:
    headers, service = body.call.headers, body.call.service
    return submissions.new_task(body.value, headers, service.defaults, body.format)


def _tasks_of(body: Body) -> tuple[NewTask, ...]:
    headers, service = body.call.headers, body.call.service
    return submissions.new_tasks(body.value, headers, service.defaults, body.format)


def _traced(handler: Handler) -> Handler:
    """Record a span for each call of *handler*, which commits submissions."""

    @functools.wraps(handler)
    def handle(call: Call) -> Awaitable[Reply[Any]]:
        spans = active()
        return handler(call) if spans is None else _run_in_span(spans, handler, call)

    return handle


async def _run_in_span(spans: Spans, handler: Handler, call: Call) -> Reply[Any]:
    parent = trace_context.read(call.headers)
    trace, commit = spans.begin_commit(parent, call.service.node_id)
    if parent is None and trace is not None:  # A new trace. The tasks get it from the headers.
        call.headers = headers = CIMultiDict(call.headers)
        headers.update(trace_context.carrier(trace))
    if commit is None:
        return await handler(call)
    with commit.current():
        reply = await handler(call)
        commit.describe(reply.value, reply.headers.get(INDEX))
        return reply


@resource.route(
    "POST",
    "",
    roles=SUBMIT,
    scope=OWN_QUEUES,
    retry=RetrySafety.IF_NAMED,
    is_audited=False,
    body=BodyParser(SUBMISSION, _task_of, payload_field="data", takes_large=True, uses_rules=True),
    statuses=[201, 200],
    problems=_SUBMISSION_PROBLEMS,
    request_headers=[_KEY_HEADER, _PREFER],
    response_headers={**LOCATION, **_APPLIED_PREFERENCE},
    wrapper=_traced,
)
async def submit(call: Call, new: NewTask) -> Reply[types.SubmittedTask]:
    """Submit a task.

    The status is 201 for a new task. It is 200 if the same body was already submitted with this id
    or idempotency key.
    """
    committed = await _commit_tasks(call.service, (new,))
    submitted = committed.reply.tasks[0]
    return await submitted_reply(call, submitted, committed.index, write_headers(committed))


@resource.route(
    "POST",
    "/batch",
    roles=SUBMIT,
    scope=OWN_QUEUES,
    retry=RetrySafety.IF_ALL_NAMED,
    is_audited=False,
    body=BodyParser(
        submissions.BATCH, _tasks_of, batch_field=submissions.TASKS.name, uses_rules=True
    ),
    statuses=[201],
    problems=_SUBMISSION_PROBLEMS,
    wrapper=_traced,
)
async def submit_batch(call: Call, tasks: tuple[NewTask, ...]) -> Reply[types.TaskIds]:
    """Submit up to 1,000 tasks; either all are accepted or none."""
    try:
        committed = await _commit_tasks(call.service, tasks)
    except Problem as problem:
        if (resolved := await _without_aliases(call.service, tasks, problem)) == tasks:
            raise
        committed = await _commit_tasks(call.service, resolved)
    task_ids = [submitted.task_id for submitted in committed.reply.tasks]
    response: types.TaskIds = {"task_ids": task_ids, "count": len(task_ids)}
    if places := [place for place, task in enumerate(committed.reply.tasks) if task.is_duplicate]:
        response["duplicates"] = places
    return Reply(response, 201, write_headers(committed))


async def submitted_reply(
    call: Call, submitted: SubmittedTask, index: int, headers: dict[str, str]
) -> Reply[types.SubmittedTask]:
    """Build the response to the submission of one task. *index* is the submission's log index."""
    task_id, status = submitted.task_id, 200 if submitted.is_duplicate else 201
    headers = {**headers, "Location": f"/tasks/{task_id}"}
    view = None
    if MINIMAL in listed(call.headers, "prefer"):
        headers["Preference-Applied"] = MINIMAL
    else:
        view = await call.service.task_after(index, task_id)
    return Reply(with_receipt(submitted, serialize_task(view) if view else None), status, headers)


def with_receipt(submitted: SubmittedTask, task: types.Task | None = None) -> types.SubmittedTask:
    """Add the fields of a submission's response to *task*, or else to just its id and status."""
    task_id, status, is_duplicate = submitted
    fields: Any = task or {"id": task_id, "status": status or GONE}
    fields["success"], fields["task_id"] = True, task_id
    if is_duplicate:
        fields["duplicate"] = True
    receipt: types.SubmittedTask = fields
    return receipt


async def _commit_tasks(service: Service, tasks: tuple[NewTask, ...]) -> Committed[Submitted]:
    """Submit the tasks. Equal data in another encoding counts as the same data."""
    try:
        return await service.propose(Submit(tasks))
    except Problem as problem:
        if problem.code != Refusal.ID_CONFLICT:
            raise
        reencoded = await _in_first_encoding(service, tasks)
        if reencoded == tasks:
            raise
    return await service.propose(Submit(reencoded))


async def _without_aliases(
    service: Service, tasks: tuple[NewTask, ...], problem: Problem
) -> tuple[NewTask, ...]:
    """Replace each dependency that is an alias by the task that its debounced submission joined.

    Outboxes give out such aliases. Their relays resend a refused row alone and with an idempotency
    key, so only such a batch is changed. The key still identifies a repetition.
    """
    new, *others = tasks
    if problem.code != "invalid" or others or new.idempotency is None or new.extras is None:
        return tasks
    ids = []
    for task_id in new.extras.depends_on:
        merged = (await service.read(GetMerged(task_id), STALE)).value
        ids.append(task_id if merged is None else merged.task_id)
    return (new._replace(extras=new.extras._replace(depends_on=tuple(ids))),)


class _Data(NamedTuple):
    """A task's data in encoded form."""

    payload: bytes
    content_type: str


async def _in_first_encoding(service: Service, tasks: tuple[NewTask, ...]) -> tuple[NewTask, ...]:
    """Return *tasks*, giving each resubmitted task the payload bytes of its first submission.

    The state machine compares bytes, but JSON and msgpack write the same data differently. So a
    task gets the bytes of an earlier task that has the same id and equal data. The earlier task can
    be in the cluster or in this batch. At the first real conflict, *tasks* are returned unchanged,
    so that a small request cannot make the node read many large tasks.
    """
    first: dict[str, _Data] = {}
    repeated = []
    for new in tasks:
        if new.spec.is_large:
            repeated.append(new)
            continue
        sent = _Data(new.payload, new.spec.content_type)
        if new.id not in first:
            view = (await service.read(GetTask(new.id), STALE)).value
            first[new.id] = sent if view is None else _Data(view.payload, view.content_type)
        data = first[new.id]
        if data != sent and not await run_on_thread(_are_equal, data, sent):
            if new.idempotency is None:  # A known key makes the cluster ignore the id.
                return tasks
            del first[new.id]
            data = sent
        spec = new.spec._replace(content_type=data.content_type)
        repeated.append(new if data == sent else new._replace(payload=data.payload, spec=spec))
    return tuple(repeated)


def _are_equal(one: _Data, other: _Data) -> bool:
    """A view of large data has no payload, and equals no small data."""
    return bool(one.payload) and is_same(decode_stored(*one), decode_stored(*other))
