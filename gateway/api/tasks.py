"""Handlers for `/tasks`: submit, list, read, cancel and retry tasks, and take workers' reports.

A page has as many tasks as requested, or fewer if the response would be too large. A batch is
accepted as a whole or not at all.
"""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Awaitable, Callable, Iterable
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar, cast

from multidict import CIMultiDict

from quorate.cluster.errors import QuorateError
from quorate.cluster.results import Answered, Committed, Consistency
from quorate.cluster.state_machine.commands import Command, Refusal, Refused
from quorate.cluster.state_machine.event_queries import GetEventSpan
from quorate.cluster.state_machine.new_task import NewTask
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.searches.queries import DeadPage, GetTask, TaskPage, TaskView
from quorate.cluster.state_machine.tasks.commands import (
    Accepted,
    Cancel,
    Retry,
    Submit,
    Submitted,
    SubmittedTask,
)
from quorate.cluster.state_machine.tasks.queries import GetTimeline
from quorate.gateway.access.scopes import unknown_task
from quorate.gateway.resources import submissions
from quorate.gateway.resources.task_options import rules_needed
from quorate.gateway.schema import queries, requests, serializers
from quorate.gateway.schema.outcomes import read_headers, write_headers
from quorate.gateway.schema.preferences import MINIMAL
from quorate.gateway.schema.problems import Problem
from quorate.gateway.schema.queries import STALE, Reading
from quorate.gateway.schema.response_sizes import ANSWER_BYTES_MAX, tasks_fitting
from quorate.gateway.server.calls import Call, Handler, Reply
from quorate.gateway.server.service import Service
from quorate.gateway.tracing.active import active
from quorate.gateway.wire.encoding import decode_stored, is_same
from quorate.gateway.wire.offload import aside

if TYPE_CHECKING:
    from quorate.gateway.tracing.spans import Spans

# Pages with a higher `limit` than this are built one at a time. Building thirty of them at once
# would block the event loop for a second.
LIMIT_SMALL = 100

P = TypeVar("P", TaskPage, DeadPage)


async def page(
    service: Service, ask: Callable[[int], Query[P]], limit: int, reading: Reading
) -> Answered[P]:
    """Run the query `ask(limit)`. Return fewer tasks if the response would be too large."""
    if limit <= LIMIT_SMALL:
        return await _page(service, ask, limit, reading)
    # Wait until this node's state is fresh enough before taking the lock.
    readable = await service.read(GetEventSpan(), reading)
    async with service.large_pages:
        return await _page(service, ask, limit, Reading(Consistency.STALE, readable.index))


async def _page(
    service: Service, ask: Callable[[int], Query[P]], limit: int, reading: Reading
) -> Answered[P]:
    answered = await service.read(ask(limit), reading)
    tasks = answered.value.tasks
    count = tasks_fitting(tasks, ANSWER_BYTES_MAX)
    return answered if count == len(tasks) else await service.read(ask(count), reading)


async def get_task(call: Call) -> Reply:
    """`GET /tasks/{id}`: return a task.

    With `wait`, respond when the task has ended or after `wait` seconds, whichever comes first.
    """
    wait_seconds, reading = queries.task_reading(call.query)
    task_id = call.path_id("task_unknown")
    answered = await _task_when_ended(call, task_id, wait_seconds, reading)
    headers = read_headers(answered, reading)
    if answered.value is None:
        raise Problem("task_unknown", f"there is no task {task_id}", headers=headers)
    return Reply(serializers.task(answered.value), headers=headers)


async def list_events(call: Call) -> Reply:
    """`GET /tasks/{id}/events`: a task's events, oldest first."""
    reading = queries.reading(call.query)
    task_id = call.path_id("task_unknown")
    answered = await call.service.read(GetTimeline(task_id), reading)
    headers = read_headers(answered, reading)
    if answered.value is None:
        raise Problem("task_unknown", f"there is no task {task_id}", headers=headers)
    events = serializers.timeline(answered.value, call.service.mark)
    timeline = {"events": events, "count": len(events), "dropped": answered.value.dropped}
    return Reply(timeline, headers=headers)


async def cancel(call: Call) -> Reply:
    """`DELETE /tasks/{id}`: cancel a task.

    A waiting task ends at once. A running task ends when its worker has stopped it.
    """
    return await moved(call, Cancel(call.path_id("task_unknown")))


async def retry(call: Call) -> Reply:
    """`POST /tasks/{id}/retry`: a failed, cancelled or expired task starts over."""
    await call.parse(lambda body: requests.nothing(body.value), empty={})
    return await moved(call, Retry(call.path_id("task_unknown")))


async def complete(call: Call) -> Reply:
    """`POST /tasks/{id}/complete`: store the task's result.

    If the request is repeated, the response contains the result that was stored the first time.
    """
    queries.nothing(call.query)
    task_id = call.path_id("task_unknown")
    command = await call.parse(
        lambda body: requests.complete(body.value, task_id=task_id, written_in=body.written_in)
    )
    committed = await call.service.propose(command)
    members = _members(committed)
    if committed.reply.is_duplicate:
        task = await task_after(call, committed.index, task_id, committed.reply.status)
        members["result"] = task.get("result")
    return Reply(members, 200, write_headers(committed))


async def fail(call: Call) -> Reply:
    """`POST /tasks/{id}/fail`: end a failed attempt; `status` says whether the task is retried."""
    queries.nothing(call.query)
    task_id = call.path_id("task_unknown")
    rules = call.service.rules
    command = await call.parse(lambda body: requests.fail(body.value, task_id=task_id, rules=rules))
    return _outcome_reply(await call.service.propose(command))


async def release(call: Call) -> Reply:
    """`POST /tasks/{id}/release`: return a task to its queue; the attempt does not count."""
    queries.nothing(call.query)
    task_id = call.path_id("task_unknown")
    command = await call.parse(lambda body: requests.release(body.value, task_id=task_id))
    return _outcome_reply(await call.service.propose(command))


async def report(call: Call) -> Reply:
    """`POST /tasks/{id}/progress`: store the progress of a running task."""
    queries.nothing(call.query)
    task_id = call.path_id("task_unknown")
    command = await call.parse(
        lambda body: requests.report(body.value, task_id=task_id, written_in=body.written_in)
    )
    return _outcome_reply(await call.service.propose(command))


async def moved(call: Call, command: Command[Accepted | Refused]) -> Reply:
    queries.nothing(call.query)
    committed = await call.service.propose(command)
    task = await task_after(call, committed.index, committed.reply.task_id, committed.reply.status)
    return Reply(task, 202, write_headers(committed))


def _outcome_reply(committed: Committed[Accepted]) -> Reply:
    return Reply(_members(committed), headers=write_headers(committed))


def _members(committed: Committed[Accepted]) -> dict[str, object]:
    accepted = committed.reply
    members: dict[str, object] = {
        "success": True,
        "task_id": accepted.task_id,
        "status": str(accepted.status),
    }
    if accepted.is_duplicate:
        members["duplicate"] = True
    return members


async def task_after(call: Call, index: int, task_id: str, status: str) -> dict[str, object]:
    """Read the task after a write. If that takes too long, return only its id and status.

    The write has happened, so a failed read must not turn the response into an error.
    """
    try:
        view = (await call.service.read_after(GetTask(task_id), index)).value
    except QuorateError:
        view = None
    return {"id": task_id, "status": str(status)} if view is None else serializers.task(view)


async def _task_when_ended(
    call: Call, task_id: str, wait_seconds: float, reading: Reading
) -> Answered[TaskView | None]:
    until = asyncio.get_running_loop().time() + wait_seconds
    with call.service.watching.task_ending(task_id) as bell:
        answered = await call.service.read(GetTask(task_id), reading)
        if wait_seconds == 0 or answered.value is None or answered.value.status.is_final:
            return answered
        async with call.service.while_visible(GetTask(task_id), unknown_task(task_id)):
            await bell.wait(until)
        # Read the task again even after a timeout, so that the response shows the current progress.
        # The first read was as fresh as requested, and this one is at least as new.
        since = Reading(Consistency.STALE, max(answered.index, bell.index))
        return await call.service.read(GetTask(task_id), since)


GONE = "gone"  # The status of a removed task whose idempotency key is still kept.


class _Data(NamedTuple):
    """A task's data in encoded form."""

    payload: bytes
    content_type: str


def _traced(handler: Handler) -> Handler:
    """Record a span for each call of *handler*, which commits submissions."""

    @functools.wraps(handler)
    def answer(call: Call) -> Awaitable[Reply]:
        spans = active()
        return handler(call) if spans is None else _recorded(spans, handler, call)

    return answer


async def _recorded(spans: Spans, handler: Handler, call: Call) -> Reply:
    with spans.commit(call.headers, call.service.node_id) as commit:
        if commit.headers:
            call.headers = headers = CIMultiDict(call.headers)
            headers.update(commit.headers)
        reply = await handler(call)
        value = cast("dict[str, Any]", reply.value)
        commit.describe(value, reply.headers.get("Quorate-Applied-Index"))
        return reply


@_traced
async def submit(call: Call) -> Reply:
    """`POST /tasks`: submit a task.

    The status is 201 for a new task. It is 200 if the same body was already submitted with this id
    or idempotency key.
    """
    queries.nothing(call.query)
    headers, defaults, rules = call.headers, call.service.defaults, call.service.rules
    new = await call.parse(
        lambda body: submissions.new_task(
            body.value, headers, defaults, body.written_in, rules=rules
        )
    )
    committed = await _submitted(call.service, (new,))
    submitted = committed.reply.tasks[0]
    return await submitted_reply(call, submitted, committed.index, write_headers(committed))


async def submitted_reply(
    call: Call, submitted: SubmittedTask, index: int, headers: dict[str, str]
) -> Reply:
    """Build the response to the submission of one task. *index* is the submission's log index."""
    task_id, status = submitted.task_id, submitted.status or GONE
    headers = {**headers, "Location": f"/tasks/{task_id}"}
    answer: dict[str, object]
    if MINIMAL in call.headers.get("prefer", ""):
        headers["Preference-Applied"] = MINIMAL
        answer = {"id": task_id, "status": str(status)}
    else:
        answer = await task_after(call, index, task_id, status)
    answer["success"] = True
    answer["task_id"] = task_id
    if submitted.is_duplicate:
        return Reply(answer | {"duplicate": True}, 200, headers)
    return Reply(answer, 201, headers)


@_traced
async def submit_batch(call: Call) -> Reply:
    """`POST /tasks/batch`: submit several tasks, and return their ids in the same order."""
    queries.nothing(call.query)
    headers, defaults, rules = call.headers, call.service.defaults, call.service.rules
    tasks = await call.parse(
        lambda body: submissions.new_tasks(
            body.value, headers, defaults, body.written_in, rules=rules
        ),
        many=submissions.TASKS.name,
    )
    committed = await _submitted(call.service, tasks)
    task_ids = [submitted.task_id for submitted in committed.reply.tasks]
    return Reply({"task_ids": task_ids, "count": len(task_ids)}, 201, write_headers(committed))


async def _submitted(service: Service, tasks: tuple[NewTask, ...]) -> Committed[Submitted]:
    """Submit the tasks. Equal data in another encoding counts as the same data."""
    if needed := rules_needed(tasks, service.rules):
        await service.check_rules(*needed)
    try:
        return await service.propose(Submit(tasks))
    except Problem as problem:
        if problem.code != Refusal.ID_CONFLICT:
            raise
        known = [(await service.read(GetTask(new.id), STALE)).value for new in tasks]
        as_known = await aside(_as_known, tasks, known)
        if as_known == tasks:
            raise
    return await service.propose(Submit(as_known))


def _as_known(tasks: Iterable[NewTask], known: Iterable[TaskView | None]) -> tuple[NewTask, ...]:
    """Return *tasks*, giving each resubmitted task the payload bytes of its first submission.

    The state machine compares bytes, but JSON and msgpack write the same data differently. So a
    task gets the bytes of an earlier task that has the same id and equal data. The earlier task can
    be in *known* or in this batch.
    """
    first = {view.id: _Data(view.payload, view.content_type) for view in known if view is not None}
    return tuple(_as_first(new, first) for new in tasks)


def _as_first(new: NewTask, first: dict[str, _Data]) -> NewTask:
    own = _Data(new.payload, new.kind.content_type)
    data = first.setdefault(new.id, own)
    if data == own or not is_same(decode_stored(*data), decode_stored(*own)):
        return new
    kind = new.kind._replace(content_type=data.content_type)
    return new._replace(payload=data.payload, kind=kind)
