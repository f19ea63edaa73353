"""Handlers for `/queues`, `/dlq` and `/operations`.

Queues need not be created: any valid name is a queue. Work that may take more than one log entry
runs in the background as an *operation*. The response contains the operation's id, and
`GET /operations/{id}` shows its progress.
"""

from __future__ import annotations

from dataclasses import replace

from quorate.cluster.state_machine.commands import Command, Refused
from quorate.cluster.state_machine.flow_control.changes import FLOW_CONTROL_FROM
from quorate.cluster.state_machine.flow_control.commands import SetQueue
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.operations.commands import PurgeQueue, Started
from quorate.cluster.state_machine.operations.queries import GetOperation
from quorate.cluster.state_machine.scheduling.commands import PauseChanged, PauseQueue, ResumeQueue
from quorate.cluster.state_machine.scheduling.queries import GetQueue, QueueView
from quorate.cluster.state_machine.searches.queries import GetTask
from quorate.cluster.state_machine.tasks.commands import RemoveDead
from quorate.gateway.api import tasks
from quorate.gateway.api.tasks import page
from quorate.gateway.resources.task_options import check_name
from quorate.gateway.schema import flow_control, queries, requests, response_sizes, serializers
from quorate.gateway.schema.field_types import Invalid
from quorate.gateway.schema.outcomes import read_headers, write_headers
from quorate.gateway.schema.problems import FieldError, Problem, invalid
from quorate.gateway.schema.queries import FRESH
from quorate.gateway.server import turns
from quorate.gateway.server.calls import Call, Reply
from quorate.gateway.server.service import Service
from quorate.gateway.wire.ids import new_id


async def get_operation(call: Call) -> Reply:
    """`GET /operations/{id}`: an operation's progress.

    A finished operation can be read for one more hour.
    """
    reading = queries.reading(call.query)
    operation_id = call.path_id("operation_unknown")
    answered = await call.service.read(GetOperation(operation_id), reading)
    headers = read_headers(answered, reading)
    if answered.value is None:
        detail = f"there is no operation {operation_id}, or it finished more than an hour ago"
        raise Problem("operation_unknown", detail, headers=headers)
    return Reply(serializers.operation(answered.value), headers=headers)


async def started(call: Call, command: Command[Started | Refused]) -> Reply:
    """Start an operation; the response has its id."""
    committed = await call.service.propose(command)
    operation_id = committed.reply.operation_id
    headers = write_headers(committed) | {"Location": f"/operations/{operation_id}"}
    return Reply({"operation": operation_id}, 202, headers)


async def list_queues(call: Call) -> Reply:
    """`GET /queues`: a page of queues, sorted by name.

    A queue is listed if it has tasks, has settings, or is paused.
    """
    query, reading = queries.queue_listing(call.query)
    answered = await call.service.read(query, reading)
    count = response_sizes.queues_fitting(answered.value.queues)
    if count < len(answered.value.queues):
        answered = await call.service.read(replace(query, limit=count), reading)
    queues = await turns.each(lambda view: _shown(call.service, view), answered.value.queues)
    following = queries.cursor_text(queries.QUEUES, answered.value.next)
    page = {"queues": queues, "count": len(queues), "next": following}
    return Reply(page, headers=read_headers(answered, reading))


async def get_queue(call: Call) -> Reply:
    """`GET /queues/{name}`: one queue, which may be empty."""
    reading = queries.reading(call.query)
    name = name_of(call)
    answered = await call.service.read(GetQueue(name), reading)
    queue = _shown(call.service, answered.value or _empty(name))
    return Reply(queue, headers=read_headers(answered, reading))


async def set_queue(call: Call) -> Reply:
    """`PUT /queues/{name}`: replace all settings of a queue."""
    queries.nothing(call.query)
    name = name_of(call)
    settings = await call.parse(lambda body: flow_control.queue_settings(body.value), empty={})
    await call.service.check_rules(FLOW_CONTROL_FROM, "settings of queues")
    committed = await call.service.propose(SetQueue(name, settings))
    view = (await call.service.read_after(GetQueue(name), committed.index)).value
    return Reply(_shown(call.service, view or _empty(name)), headers=write_headers(committed))


def _shown(service: Service, view: QueueView) -> dict[str, object]:
    now_ms = service.replica.cluster_now_ms()
    return serializers.queue(view, now_ms, service.recorder.rate)


async def pause(call: Call) -> Reply:
    """`POST /queues/{name}/pause`: stop starting the queue's tasks. Running tasks continue."""
    return await _change_pause(call, PauseQueue(name_of(call)))


async def resume(call: Call) -> Reply:
    """`POST /queues/{name}/resume`: start tasks of the queue again."""
    return await _change_pause(call, ResumeQueue(name_of(call)))


async def purge(call: Call) -> Reply:
    """`DELETE /queues/{name}/tasks`: start an operation that removes all waiting tasks."""
    queries.nothing(call.query)
    return await started(call, PurgeQueue(new_id(), name_of(call)))


async def _change_pause(call: Call, command: Command[PauseChanged | Refused]) -> Reply:
    queries.nothing(call.query)
    await call.parse(lambda body: requests.nothing(body.value), empty={})
    committed = await call.service.propose(command)
    return Reply({"success": True}, headers=write_headers(committed))


def name_of(call: Call) -> str:
    """Return the validated `{name}` parameter of the request's path.

    Raises:
        Problem: 422, the name is invalid.
    """
    try:
        return check_name(call.path["name"])
    except Invalid as error:
        raise invalid([FieldError("name", message) for _, message in error.errors]) from None


def _empty(name: str) -> QueueView:
    return QueueView(name, False, tuple((status, 0) for status in TaskStatus), None)


async def list_dead(call: Call) -> Reply:
    """`GET /dlq/failed-tasks`: a page of dead letters, in the order in which they failed."""
    query, reading = queries.dead_listing(call.query)
    answered = await page(
        call.service, lambda limit: replace(query, limit=limit), query.limit, reading
    )
    dead = await turns.each(serializers.task, answered.value.tasks)
    listed = {
        "total": answered.value.total,
        "tasks": dead,
        "count": len(dead),
        "next": queries.cursor_text(queries.DEAD, answered.value.next),
    }
    return Reply(listed, headers=read_headers(answered, reading))


async def retry(call: Call) -> Reply:
    """`POST /dlq/failed-tasks/{id}/retry`: retry the task if it is a dead letter."""
    task_id = call.path_id("task_unknown")
    task = (await call.service.read(GetTask(task_id), FRESH)).value
    if task is not None and task.status is not TaskStatus.FAILED:
        detail = f"task {task_id} is {task.status}, not a dead letter"
        raise Problem("not_retryable", detail)
    return await tasks.retry(call)


async def remove(call: Call) -> Reply:
    """`DELETE /dlq/failed-tasks/{id}`: delete a dead letter permanently."""
    queries.nothing(call.query)
    committed = await call.service.propose(RemoveDead(call.path_id("task_unknown")))
    return Reply({"success": True}, headers=write_headers(committed))


async def retry_all(call: Call) -> Reply:
    """`POST /dlq/retry`: start an operation that retries all dead letters, or a selection."""
    queries.nothing(call.query)
    command = await call.parse(
        lambda body: requests.retry_dead(body.value, operation_id=new_id()), empty={}
    )
    return await started(call, command)
