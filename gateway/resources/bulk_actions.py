"""`/tasks/cancel` and the other actions on all tasks that match filters, and their dry runs."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any, NamedTuple

from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.operations.commands import ActOnTasks
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.read_only.searches.queries import CountTasks
from quorate.cluster.state_machine.read_only.searches.reach import CountReach
from quorate.cluster.state_machine.records.task_filter import ANY_TASK, TaskFilter
from quorate.gateway.access.roles import OPERATE
from quorate.gateway.resources.operations import OVER, start_operation
from quorate.gateway.resources.previews import deletable_queues, preview
from quorate.gateway.resources.search_steps import end_of_search, next_step
from quorate.gateway.resources.task_filters import BODY_FIELDS, DAMAGED, filter_of, status_field
from quorate.gateway.routing.calls import BodyParser, Call
from quorate.gateway.routing.resource import LOCATION, OWN_QUEUES, Resource, Route, RouteHandler
from quorate.gateway.schema import problems
from quorate.gateway.schema.outcomes import read_headers
from quorate.gateway.schema.queries import FRESH
from quorate.gateway.schema.responses import Reply
from quorate.gateway.server.service import Service
from quorate.protocol import types
from quorate.protocol.validation import field_types
from quorate.protocol.validation.field_types import Schema
from quorate.protocol.validation.fields import Field, FieldValues, Shape
from quorate.protocol.wire.ids import new_id
from quorate.protocol.wire.retry_safety import RetrySafety

resource = Resource("/tasks")

_RESUMABLE = (TaskStatus.FAILED, TaskStatus.CANCELLED)  # A resume in bulk might run these.
ALL = Field(
    "all",
    field_types.boolean,
    "Instead of filters: `true` selects all tasks, or all of `queue`.",
    default=False,
)
DRY_RUN = Field(
    "dry_run",
    field_types.boolean,
    "Change nothing, and return how many tasks would be changed.",
    default=False,
)
OPERATION_ID = Field(
    "id",
    field_types.uuid,
    "A UUID of your choice for the operation; with it, the request can be repeated safely.",
)
WITH_CHILDREN = Field(
    "children",
    field_types.boolean,
    "`false`: children do not match by themselves. They still go with their parents.",
    default=True,
)


class _Action(NamedTuple):
    """An action on many tasks. In a dry run, these tasks are only counted."""

    command: ActOnTasks
    is_dry_run: bool


def action_shape(
    name: str,
    *statuses: TaskStatus,
    extra_filters: tuple[Field[Any], ...] = (),
    options: tuple[Field[Any], ...] = (),
    only_with: Mapping[str, str] | None = None,
    rule: Schema | None = None,
) -> Shape:
    """Build the request schema for a bulk action on tasks with these *statuses*.

    The body must contain either filters or `all`. *only_with* and *rule* are those of `Shape`.
    """
    fields = (status_field(*statuses), *BODY_FIELDS, *extra_filters)
    filters = [{"required": [field.name]} for field in fields]
    others = {"anyOf": [{"required": [field.name]} for field in fields if field.name != "queue"]}
    filters_or_all: Schema = {
        "oneOf": [
            {"anyOf": filters, "properties": {ALL.name: {"const": False}}},
            {"not": others, "required": [ALL.name], "properties": {ALL.name: {"const": True}}},
        ]
    }
    return Shape(
        name,
        *(*fields, *options, ALL, DRY_RUN, OPERATION_ID),
        rule={**filters_or_all, **(rule or {})},
        only_with=only_with or {},
        never_null=fields,
    )


def selection_of(fields: FieldValues) -> TaskFilter:
    """Validate a body that has an `action_shape`, and return the filter that selects its tasks."""
    selection = filter_of(fields)
    if fields[ALL] and selection._replace(queue=None) != ANY_TASK:
        fields.refuse(ALL.name, "cannot be combined with filters other than queue")
    elif not fields[ALL] and selection == ANY_TASK and not fields.has_errors:
        fields.refuse("", 'give at least one filter, or "all": true for all tasks')
    problems.raise_errors(fields)
    return selection


def _action_of(fields: FieldValues, kind: OperationKind) -> _Action:
    selection = selection_of(fields)
    if kind is OperationKind.CANCEL and selection.status in _RESUMABLE:
        kind = OperationKind.CANCEL_FAILED
    elif kind is OperationKind.WAKE:  # With this status, the search can use an index.
        selection = selection._replace(status=TaskStatus.BLOCKED)
    elif kind is OperationKind.DELETE:
        selection = selection._replace(skips_children=not fields[WITH_CHILDREN])
    operation_id = fields.get(OPERATION_ID, "") or new_id()
    over_ms = fields.get(OVER, 0) if kind is OperationKind.RUN_NOW else 0
    command = ActOnTasks(operation_id, kind, selection, over_ms=over_ms)
    return _Action(command, fields[DRY_RUN])


def _action_route(
    path: str, kind: OperationKind, shape: Shape
) -> Callable[[RouteHandler[_Action]], Route]:
    """Declare the route of an action. An omitted body gets the error that asks for a filter."""
    parser = BodyParser(
        shape, lambda body: _action_of(shape.read(body.value), kind), reads_empty=True
    )
    return resource.route(
        "POST",
        path,
        roles=OPERATE,
        scope=OWN_QUEUES,
        retry=RetrySafety.IF_NAMED,
        is_audited=True,
        body=parser,
        statuses=[202, 200],
        problems=["operation_conflict", "operations_full"],
        response_headers=LOCATION,
    )


_CANCELLATION = action_shape(
    "TaskCancellation", *(s for s in TaskStatus if not s.is_final), *_RESUMABLE
)
_DELETION = action_shape(
    "TaskDeletion",
    *(s for s in TaskStatus if s != TaskStatus.PROCESSING),
    extra_filters=(DAMAGED,),
    options=(WITH_CHILDREN,),
)
_WAKING = action_shape("TaskWaking", TaskStatus.BLOCKED)
_RUNNING_NOW = action_shape("TaskRunNow", TaskStatus.RETRYING, TaskStatus.BLOCKED, options=(OVER,))


@_action_route("/cancel", OperationKind.CANCEL, _CANCELLATION)
async def cancel_tasks(call: Call, action: _Action) -> Reply[types.TaskActionStarted]:
    """Cancel the unfinished tasks that match the filters, or those that a resume would run.

    `status: failed` takes failed tasks. `status: cancelled` takes those that a dependency has
    cancelled, and that would come back with it.
    """
    return await _act(call, action)


@_action_route("/delete", OperationKind.DELETE, _DELETION)
async def delete_tasks(call: Call, action: _Action) -> Reply[types.TaskActionStarted]:
    """Permanently delete the matching tasks, and their descendants.

    It skips the tasks that run, and the workflows that have not ended.
    """
    return await _act(call, action)


@_action_route("/wake", OperationKind.WAKE, _WAKING)
async def wake_tasks(call: Call, action: _Action) -> Reply[types.TaskActionStarted]:
    """Let the blocked workflows that match the filters replay."""
    return await _act(call, action)


@_action_route("/run-now", OperationKind.RUN_NOW, _RUNNING_NOW)
async def run_tasks_now(call: Call, action: _Action) -> Reply[types.TaskActionStarted]:
    """End the backoff of the matching tasks that are retrying, or that have a retrying step."""
    return await _act(call, action)


async def _act(call: Call, action: _Action) -> Reply[types.TaskActionStarted]:
    """Start the operation. A dry run only counts its tasks."""
    command, is_dry_run = action.command, action.is_dry_run
    if is_dry_run:
        return await _dry_run(call.service, command)
    if command.action is OperationKind.DELETE:
        command = replace(command, descendants_in=deletable_queues())
    if command.over_ms:
        total, _ = await count_matches(call.service, command)
        command = replace(command, total=total)
    return await start_operation(call, command)


async def count_matches(service: Service, command: ActOnTasks) -> tuple[int, Mapping[str, str]]:
    """How many tasks match, and the headers of that read."""
    query = CountTasks(command.action, command.filter, lost=service.replica.reads.lost)
    until = end_of_search()
    result = await service.read(query, FRESH)
    matching = result.value.matching
    while result.value.next is not None:
        query = replace(query, cursor=result.value.next)
        result = await next_step(service, query, result.index, until)
        matching += result.value.matching
    return matching, read_headers(result)


async def _dry_run(service: Service, command: ActOnTasks) -> Reply[types.Matching]:
    matching, headers = await count_matches(service, command)
    response: types.Matching = {"matching": matching}
    is_deletion = command.action is OperationKind.DELETE  # It also counts what it skips.
    if is_deletion or (
        matching and command.action not in (OperationKind.WAKE, OperationKind.RUN_NOW)
    ):
        reach = CountReach(command.action, command.filter, lost=service.replica.reads.lost)
        response = await preview(service, reach, matching)
    return Reply(response, headers=headers)
