"""`/tasks` by filters: lists of tasks, groups of failures, and actions on many tasks.

The node that receives the request searches its own state, in steps of a few milliseconds. After
each step, all searches pause for as long as the step took, so that the node can do other work. A
page has as many tasks as requested, or fewer if the response would be too large.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any, NamedTuple, TypeVar

from quorate.cluster.results import Answered, Consistency
from quorate.cluster.state_machine.event_queries import GetEventSpan
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.operations.commands import ActOnTasks
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.records.error_patterns import pattern_of
from quorate.cluster.state_machine.records.task_filter import ANY_TASK, TaskFilter
from quorate.cluster.state_machine.rule_versions import (
    CHILD_RETRIES_FROM,
    DAMAGED_FROM,
    FILTERS_FROM,
    STEPS_FROM,
    WAKING_FROM,
)
from quorate.cluster.state_machine.searches.failures import (
    FAILURE_STEP_MS,
    FailureGroup,
    ListFailures,
    joined,
)
from quorate.cluster.state_machine.searches.queries import CountTasks, DeadPage, ListTasks, TaskPage
from quorate.cluster.state_machine.searches.reach import CountReach
from quorate.gateway import time_slices
from quorate.gateway.access.redaction import has_several_grants, readable_queues
from quorate.gateway.access.roles import MONITOR, OPERATE
from quorate.gateway.resources import workers
from quorate.gateway.resources.operations import started
from quorate.gateway.resources.previews import preview
from quorate.gateway.resources.retries import ALONE, KEEP_KEYS, checked_bulk
from quorate.gateway.resources.search_steps import end_of_search, next_step
from quorate.gateway.resources.tasks import FORCE
from quorate.gateway.responses.steps import check_signal_name
from quorate.gateway.responses.tasks import shown_task, tasks_fitting
from quorate.gateway.routing.calls import BodyParser, Call
from quorate.gateway.routing.resource import LOCATION, OWN_QUEUES, Resource, Route, RouteHandler
from quorate.gateway.schema import problems, queries
from quorate.gateway.schema.outcomes import read_headers
from quorate.gateway.schema.queries import FRESH, QueryParser, Reading
from quorate.gateway.schema.response_sizes import ANSWER_BYTES_MAX
from quorate.gateway.schema.responses import Reply
from quorate.gateway.server.service import Service
from quorate.protocol import types
from quorate.protocol.types.values import STATUS_ALIASES
from quorate.protocol.validation import field_types
from quorate.protocol.validation.field_types import Check, Schema
from quorate.protocol.validation.fields import Field, Members, Shape
from quorate.protocol.validation.task_options import OPTIONS, check_name, check_tenant, check_type
from quorate.protocol.wire import timestamps
from quorate.protocol.wire.ids import new_id, wall_ms
from quorate.protocol.wire.retry_safety import RetrySafety

P = TypeVar("P", TaskPage, DeadPage)

resource = Resource("/tasks")

PAGE_SECONDS = 2.0  # After this time, a page is returned even if it is not full.
# Pages with a higher `limit` than this are built one at a time. Building thirty of them at once
# would block the event loop for a second.
LIMIT_SMALL = 100

# Filters: parameters in the query of a list, and fields in the body of an action.

META_ENTRIES_MAX = 16
TEXT_CHARACTERS_MAX = 1_024
_META_PREFIX = "meta."
_PLUS_LOST = re.compile(r"(?<=\d) (\d\d(?::?\d\d)?)$")

_check_pairs = field_types.string_map(
    entries_max=META_ENTRIES_MAX, name_characters_max=256, characters_max=1_024
)


def _check_date() -> Check[int]:
    """A time, or a day such as 2030-01-31, which means the start of that day in UTC."""

    def read(value: object) -> int:
        if isinstance(value, str):
            day_ms = timestamps.parse_day(value)
            if day_ms is not None:
                return day_ms
            # URL decoding turns an unescaped + into a space. Restore the + in offsets like +01:00.
            value = _PLUS_LOST.sub(r"+\1", value)
        return field_types.instant(value)

    day = {"type": "string", "format": "date"}
    return Check(read, {"anyOf": [field_types.instant.schema, day]})


def _check_parameters() -> Check[tuple[tuple[str, str], ...]]:
    def read(value: object) -> tuple[tuple[str, str], ...]:
        if not isinstance(value, dict):
            raise field_types.refused("must be given as meta.NAME=value")
        return _check_pairs(value)

    text = {"type": "string", "maxLength": 1_024}
    schema = {
        "type": "object",
        "patternProperties": {r"^meta\.[A-Za-z0-9_.-]{1,256}$": text},
        "additionalProperties": False,
        "maxProperties": META_ENTRIES_MAX,
    }
    return Check(read, schema)


def _check_members() -> Check[tuple[tuple[str, str], ...]]:
    def read(value: object) -> tuple[tuple[str, str], ...]:
        if value == {}:
            raise field_types.refused("must have at least one member")
        return _check_pairs(value)

    return Check(read, {**_check_pairs.schema, "minProperties": 1})


def _check_true(value: object) -> bool:
    """`false` would read as "only the others", and must not select all tasks."""
    if value is not True:
        raise field_types.refused("must be true, or be left out")
    return True


def _status_field(*statuses: TaskStatus) -> Field[TaskStatus]:
    named: dict[str, TaskStatus] = {status.value: status for status in statuses}
    aliases = {alias: name for alias, name in STATUS_ALIASES.items() if name in named}
    named |= {alias: named[name] for alias, name in aliases.items()}
    meanings = "".join(f" `{alias}` means `{name}`." for alias, name in aliases.items())
    return Field("status", field_types.one_of(named), f"Filter by status.{meanings}")


STATUS = _status_field(*TaskStatus)
QUEUE = Field("queue", check_name, "Filter by queue.")
TYPE = Field("type", check_type, "Filter by task type.")
WORKER = Field(
    "worker", field_types.uuid, "Filter by the worker that runs the task, or ran it last."
)
CODE_VERSION = Field(
    "code_version",
    workers.CODE_VERSION.check,
    "Filter by the version of the code that runs the task, or ran it last.",
)
CREATED_AFTER = Field("created_after", _check_date(), "Only tasks submitted at this time or later.")
CREATED_BEFORE = Field("created_before", _check_date(), "Only tasks submitted before this time.")
FINISHED_AFTER = Field(
    "finished_after", _check_date(), "Only tasks that ended at this time or later."
)
FINISHED_BEFORE = Field("finished_before", _check_date(), "Only tasks that ended before this time.")
META = Field("meta", _check_members(), "Only tasks whose `meta` has all these members.")
META_PARAMETERS = Field(
    "meta",
    _check_parameters(),
    "`meta.NAME=value`: only tasks whose `meta` has this member. Can be given for several names.",
)
TEXT = Field(
    "text",
    field_types.text(characters_max=TEXT_CHARACTERS_MAX),
    "Only tasks with this text in their data, result or error. Case matters.",
)
ERROR = Field(
    "error",
    field_types.text(characters_min=0, characters_max=TEXT_CHARACTERS_MAX),
    "Only tasks whose error has the same first line as this text. The comparison ignores quoted"
    " text and words with digits.",
)
_DATES = (CREATED_AFTER, CREATED_BEFORE, FINISHED_AFTER, FINISHED_BEFORE)
SCHEDULE = Field("schedule", check_name, "Only tasks that this schedule submitted.")
TENANT = Field("tenant", check_tenant, "Only tasks of this tenant, and those derived from them.")
KEY = Field("key", OPTIONS["key"].check, "Only tasks with this key.")
ORIGIN = Field("origin", field_types.uuid, "Only tasks that the handler of this task submitted.")
PARENT = Field("parent", field_types.uuid, "Only the children of this task.")
SIGNAL = Field("signal", check_signal_name, "Only tasks that are blocked on a signal of this name.")
NEEDS_LIMIT = Field("needs_limit", check_name, "Only unfinished tasks that list this limit.")
DAMAGED = Field(
    "damaged",
    Check(_check_true, {"type": "boolean", "const": True}),
    "`true`: only tasks with a value, or a place in the archive, that is damaged on all members.",
)
_RELATED = (
    QUEUE,
    TYPE,
    WORKER,
    CODE_VERSION,
    SCHEDULE,
    TENANT,
    KEY,
    ORIGIN,
    PARENT,
    SIGNAL,
    NEEDS_LIMIT,
)
WITHOUT_STATUS = (*_RELATED, *_DATES, META_PARAMETERS, TEXT, ERROR)
PARAMETERS = (STATUS, *WITHOUT_STATUS)  # The query parameters of a list of tasks.
# The fields in the body of an action.
_MEMBERS = (*_RELATED, *_DATES, META, TEXT, ERROR)


def _parameters(query: Mapping[str, object]) -> dict[str, object]:
    """Return *query* with its `meta.NAME` parameters merged into a single `meta` object."""
    others = {name: text for name, text in query.items() if not name.startswith(_META_PREFIX)}
    if len(others) == len(query):
        return others
    meta = {
        name.removeprefix(_META_PREFIX): text for name, text in query.items() if name not in others
    }
    return {**others, META.name: meta}


def _filter_of(members: Members) -> TaskFilter:
    """The filter that a query or body describes."""
    error = members.get(ERROR, None)
    return TaskFilter(
        status=members.get(STATUS, None),
        queue=members.get(QUEUE, None),
        type=members.get(TYPE, None),
        worker_id=members.get(WORKER, None),
        created_from_ms=members.get(CREATED_AFTER, None),
        created_before_ms=members.get(CREATED_BEFORE, None),
        finished_from_ms=members.get(FINISHED_AFTER, None),
        finished_before_ms=members.get(FINISHED_BEFORE, None),
        meta=members.get(META, ()),
        text=members.get(TEXT, None),
        error=None if error is None else pattern_of(error),
        code_version=members.get(CODE_VERSION, None),
        schedule=members.get(SCHEDULE, None),
        tenant=members.get(TENANT, None),
        key=members.get(KEY, None),
        origin=members.get(ORIGIN, None),
        parent=members.get(PARENT, None),
        signal=members.get(SIGNAL, None),
        needs_limit=members.get(NEEDS_LIMIT, None),
        is_damaged=members.get(DAMAGED, False),
    )


# Lists.

PAGING = queries.paging_by_number("t", limit=queries.LIST_LIMIT)
CHILDREN = Field(
    "children",
    FORCE.check,
    "`false` leaves out the children of other tasks.",
)
FAILED_CHILDREN = Field(
    "children",
    FORCE.check,
    "`true`: instead of dead letters, the failed children of unfinished or failed workflows.",
)
_TASKS_QUERY = queries.query_shape(*PARAMETERS, CHILDREN, *PAGING.fields)
_FAILURES_QUERY = queries.query_shape(
    *WITHOUT_STATUS, FAILED_CHILDREN, queries.LIMIT, *queries.FRESHNESS
)


def _listing_of(query: Mapping[str, object]) -> tuple[ListTasks, Reading]:
    members = problems.parse(_TASKS_QUERY, _parameters(query))
    limit, cursor, reading = PAGING.request_of(members)
    skips = members.get(CHILDREN, None) is False
    return ListTasks(_filter_of(members), limit, cursor, skips_children=skips), reading


LISTING = QueryParser(_TASKS_QUERY, _listing_of)
FAILURE_LISTING = QueryParser(
    _FAILURES_QUERY, lambda query: problems.parse(_FAILURES_QUERY, _parameters(query))
)


@resource.get("", roles=MONITOR, scope=OWN_QUEUES, query=LISTING)
async def list_tasks(call: Call, listing: tuple[ListTasks, Reading]) -> Reply[types.TaskPage]:
    """List tasks, newest first."""
    query, reading = listing
    answered = await _found(call.service, query, reading)
    tasks = await time_slices.each(shown_task, answered.value.tasks)
    return Reply(
        {"tasks": tasks, "count": len(tasks), "next": PAGING.written(answered.value.next)},
        headers=read_headers(answered, reading),
    )


@resource.get("/failures", roles=MONITOR, scope=OWN_QUEUES, query=FAILURE_LISTING)
async def list_failures(call: Call, members: Members) -> Reply[types.Failures]:
    """Group failed tasks by type and error, newest first."""
    limit, reading = queries.limit_of(members), queries.reading_of(members)
    until_ms = (wall_ms() // FAILURE_STEP_MS + 1) * FAILURE_STEP_MS
    query = ListFailures(_filter_of(members)._replace(status=TaskStatus.FAILED), until_ms=until_ms)
    query = replace(query, of_children=members.get(FAILED_CHILDREN, False), apart=readable_queues())
    until = end_of_search()
    answered = await call.service.read(query, reading)
    groups: dict[tuple[str, str, bool], FailureGroup] = {}
    others = 0
    while True:
        for group in answered.value.groups:
            key = group.type, group.pattern, group.is_apart
            if key in groups:
                groups[key] = joined(groups[key], group)
            elif len(groups) < limit:
                groups[key] = group
            else:
                others += group.failures
        if answered.value.next is None:
            break
        query = replace(query, cursor=answered.value.next)
        answered = await next_step(call.service, query, answered.index, until)
    failures = [_shown_group(each) for each in sorted(groups.values(), key=lambda e: -e.last_ms)]
    listed: types.Failures = {
        "failures": failures,
        "count": len(failures),
        "others": others,
        "until": timestamps.written(until_ms),
        "step_seconds": FAILURE_STEP_MS // 1000,
    }
    return Reply(listed, headers=read_headers(answered, reading))


def _shown_group(view: FailureGroup) -> types.FailureGroup:
    """Failed tasks of one type whose errors have the same pattern."""
    shown: types.FailureGroup = {
        "type": view.type,
        "error": view.error,
        "count": view.failures,
        "first_at": timestamps.written(view.first_ms),
        "last_at": timestamps.written(view.last_ms),
        "last_task_id": view.task_id,
        "steps": list(view.steps),
    }
    if has_several_grants():
        shown["queues"] = list(view.queues)
    return shown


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


async def _found(service: Service, query: ListTasks, reading: Reading) -> Answered[TaskPage]:
    """Search until the page is full, no tasks are left, or `PAGE_SECONDS` have passed."""
    until = asyncio.get_running_loop().time() + PAGE_SECONDS
    answered = await page(service, lambda limit: replace(query, limit=limit), query.limit, reading)
    tasks, following = answered.value
    while following is not None and len(tasks) < query.limit and _is_before(until):
        more = replace(query, limit=query.limit - len(tasks), cursor=following)
        answered = await next_step(service, more, answered.index, end_of_search())
        found = answered.value.tasks
        fitting = tasks_fitting((*tasks, *found), ANSWER_BYTES_MAX) if found else len(tasks)
        if fitting < len(tasks) + len(found):
            if fitting > len(tasks):
                more = replace(more, limit=fitting - len(tasks))
                answered = await service.read(more, Reading(Consistency.STALE, answered.index))
                tasks, following = (*tasks, *answered.value.tasks), answered.value.next
            break
        tasks, following = (*tasks, *found), answered.value.next
    return replace(answered, value=TaskPage(tasks, following))


# Actions.

ALL = Field(
    "all", field_types.boolean, "Instead of filters: `true` selects all tasks.", default=False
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
ONLY_CHILDREN = Field(
    "children",
    field_types.boolean,
    "`true`: retry the children that match, instead of the other tasks. `parent` implies this.",
    default=False,
)


class _Action(NamedTuple):
    """An action on many tasks. In a dry run, these tasks are only counted."""

    command: ActOnTasks
    is_dry_run: bool


def _action_shape(
    name: str,
    *statuses: TaskStatus,
    more: tuple[Field[Any], ...] = (),
    options: tuple[Field[Any], ...] = (),
) -> Shape:
    """Build the request schema for a bulk action on tasks with these *statuses*.

    The body must contain either filters or `all`.
    """
    fields = (_status_field(*statuses), *_MEMBERS, *more)
    some = {"anyOf": [{"required": [field.name]} for field in fields]}
    rule: Schema = {
        "oneOf": [
            {**some, "properties": {ALL.name: {"const": False}}},
            {"not": some, "required": [ALL.name], "properties": {ALL.name: {"const": True}}},
        ]
    }
    return Shape(name, *fields, *options, ALL, DRY_RUN, OPERATION_ID, rule=rule)


def _action_of(members: Members, kind: OperationKind) -> _Action:
    """Check the filters of an action. A retry without a `status` applies to failed tasks only."""
    wanted = _filter_of(members)
    if members[ALL] and wanted != ANY_TASK:
        members.refuse(ALL.name, "cannot be combined with filters")
    elif not members[ALL] and wanted == ANY_TASK and not members.has_errors:
        members.refuse("", 'give at least one filter, or "all": true for all tasks')
    problems.raise_errors(members)
    if kind is OperationKind.RETRY and wanted.status is None:
        wanted = wanted._replace(status=TaskStatus.FAILED)
    elif kind is OperationKind.WAKE:  # An index finds these.
        wanted = wanted._replace(status=TaskStatus.BLOCKED)
    operation_id = members.get(OPERATION_ID, "") or new_id()
    keeps_keys = kind is OperationKind.RETRY and members[KEEP_KEYS]
    command = ActOnTasks(operation_id, kind, wanted, keeps_keys=keeps_keys)
    if kind is OperationKind.RETRY and (members[ONLY_CHILDREN] or wanted.parent is not None):
        command = replace(command, action=OperationKind.RETRY_CHILDREN, may_be_alone=members[ALONE])
    return _Action(command, members[DRY_RUN])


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
        problems=["upgrade_pending", "operation_conflict", "operations_full"],
        response_headers=LOCATION,
    )


_RETRY = _action_shape(
    "TaskRetry",
    TaskStatus.FAILED,
    TaskStatus.CANCELLED,
    TaskStatus.EXPIRED,
    options=(ONLY_CHILDREN, ALONE, KEEP_KEYS),
)
_CANCELLATION = _action_shape("TaskCancellation", *(s for s in TaskStatus if not s.is_final))
_DELETION = _action_shape(
    "TaskDeletion", *(s for s in TaskStatus if s != TaskStatus.PROCESSING), more=(DAMAGED,)
)
_WAKING = _action_shape("TaskWaking", TaskStatus.BLOCKED)


@_action_route("/retry", OperationKind.RETRY, _RETRY)
async def retry_tasks(call: Call, action: _Action) -> Reply[types.TaskActionStarted]:
    """Retry the failed tasks that match the filters. To retry cancelled or expired tasks, set
    `status`.
    """
    if action.command.action is OperationKind.RETRY_CHILDREN:
        await call.service.check_rules(CHILD_RETRIES_FROM, "retrying children")
    command = await checked_bulk(call.service, action.command)
    return await _act(call, action._replace(command=command))


@_action_route("/cancel", OperationKind.CANCEL, _CANCELLATION)
async def cancel_tasks(call: Call, action: _Action) -> Reply[types.TaskActionStarted]:
    """Cancel the unfinished tasks that match the filters."""
    return await _act(call, action)


@_action_route("/delete", OperationKind.DELETE, _DELETION)
async def delete_tasks(call: Call, action: _Action) -> Reply[types.TaskActionStarted]:
    """Permanently delete the matching tasks that do not run, and their descendants."""
    return await _act(call, action)


@_action_route("/wake", OperationKind.WAKE, _WAKING)
async def wake_tasks(call: Call, action: _Action) -> Reply[types.TaskActionStarted]:
    """Let the blocked workflows that match the filters replay."""
    if not action.is_dry_run:
        await call.service.check_rules(WAKING_FROM, "waking")
    return await _act(call, action)


async def _act(call: Call, action: _Action) -> Reply[types.TaskActionStarted]:
    """Start the operation. A dry run only counts its tasks, which works under all rules."""
    command, is_dry_run = action
    if is_dry_run:
        return await _count(call.service, command)
    await call.service.check_rules(FILTERS_FROM, "this action")
    if command.filter.origin is not None:
        await call.service.check_rules(OPTIONS["origin"].since, "an action with the filter origin")
    if command.filter.parent is not None or command.filter.signal is not None:
        await call.service.check_rules(STEPS_FROM, "an action with the filter parent or signal")
    if command.filter.needs_limit is not None:
        await call.service.check_rules(STEPS_FROM, "an action with the filter needs_limit")
    if command.filter.is_damaged:
        await call.service.check_rules(DAMAGED_FROM, "an action with the filter damaged")
    if command.action is OperationKind.DELETE:
        command = replace(command, descendants_in=await call.service.deletable_queues())
    return await started(call, command)


async def _count(service: Service, command: ActOnTasks) -> Reply[types.Matching]:
    query = CountTasks(command.action, command.filter, lost=service.replica.reads.lost)
    until = end_of_search()
    answered = await service.read(query, FRESH)
    matching = answered.value.matching
    while answered.value.next is not None:
        query = replace(query, cursor=answered.value.next)
        answered = await next_step(service, query, answered.index, until)
        matching += answered.value.matching
    answer: types.Matching = {"matching": matching}
    if matching and query.action is not OperationKind.WAKE:
        reach = CountReach(query.action, query.filter, lost=query.lost)
        reach = replace(reach, may_be_alone=command.may_be_alone, visible=command.visible)
        answer = await preview(service, reach, matching)
    return Reply(answer, headers=read_headers(answered))


def _is_before(until: float) -> bool:
    return asyncio.get_running_loop().time() < until
