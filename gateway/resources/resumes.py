"""`/tasks/{id}/resume` and `/tasks/resume`, their previews, and `retry` as their other name."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from dataclasses import replace
from typing import cast

from quorate.base.values.rule_versions import KEPT_CHECKPOINTS_FROM, PAUSED_STEPS_FROM
from quorate.cluster.state_machine.model import FAILED
from quorate.cluster.state_machine.operations.commands import ActOnTasks
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.tasks.commands import Retry
from quorate.cluster.state_machine.tasks.queries import GetStatus
from quorate.cluster.state_machine.tasks.retries import RETRYABLE
from quorate.cluster.state_machine.workflows.queries import GetLaterSignals
from quorate.cluster.state_machine.workflows.steps.compensations import GROUP_CHARACTERS
from quorate.gateway.access.permits import acting_as, caller_queues, renewed_caller
from quorate.gateway.access.roles import OPERATE, READ
from quorate.gateway.resources import bulk_actions, resume_previews, settling
from quorate.gateway.resources.bulk_actions import DRY_RUN, OPERATION_ID
from quorate.gateway.resources.operations import OVER, start_operation
from quorate.gateway.resources.tasks import FORCE, TASK_ID, move_task
from quorate.gateway.responses.steps import check_step_name
from quorate.gateway.routing.calls import Body, BodyParser, Call
from quorate.gateway.routing.resource import (
    LOCATION,
    OWN_QUEUES,
    Resource,
    Route,
    RouteHandler,
)
from quorate.gateway.schema import queries
from quorate.gateway.schema.outcomes import or_404, read_headers
from quorate.gateway.schema.problems import FieldError, Problem, invalid, of_refusal, parse
from quorate.gateway.schema.responses import Reply
from quorate.protocol import types
from quorate.protocol.validation import field_types
from quorate.protocol.validation.field_types import Schema
from quorate.protocol.validation.fields import Field, FieldValues, Shape
from quorate.protocol.wire.encoding import Format
from quorate.protocol.wire.ids import new_id
from quorate.protocol.wire.retry_safety import RetrySafety

resource = Resource("/tasks", key=TASK_ID)

FROM_STEP = Field(
    "from",
    check_step_name,
    "Go forward from this step: drop the failures, the unfinished compensations and a cancel. "
    "Completed steps and signals stay. It is refused once a compensation has completed, unless "
    "`past` names that.",
)
KEEP_KEYS = Field(
    "keep_keys",
    field_types.boolean,
    "With `from`. `false`: go back instead. That step and all later ones run again with new step "
    "keys, so they repeat each effect that was not undone. The default is `true`.",
)
SIGNALS = Field(
    "signals",
    field_types.one_of({"keep": "keep", "discard": "discard"}),
    "With `from`: what to do with the signals that arrived after that step. They are discarded "
    "only with new keys, and then by default.",
)
ALONE = Field(
    "alone",
    field_types.boolean,
    "`true`: run a child even if its parent cannot wait for it again, and so never learns of it. "
    "With filters, it needs `children` or `parent`.",
)
ONLY_CHILDREN = Field("children", field_types.boolean, "`true`: only children match.")
OVERTAKEN = Field(
    "overtaken",
    field_types.boolean,
    "`true`: run a task even if a later task of its ordering key has overtaken it.",
)
FROM_START = Field(
    "from_start",
    field_types.boolean,
    "`true`: discard the task's checkpoint. It is refused for a workflow.",
)
GROUP = Field(
    "group",
    field_types.text(characters_min=GROUP_CHARACTERS, characters_max=GROUP_CHARACTERS),
    "With `from`: only the workflows of this `group` of a dry run.",
)
_AFTER_STEP = Field("from", check_step_name, "The step, as in a resume.", is_required=True)
_FLAGS = (ALONE, OVERTAKEN, FROM_START)
_QUERIED_FLAGS = [Field(flag.name, FORCE.check, flag.description) for flag in (KEEP_KEYS, *_FLAGS)]
OPTIONS = (FROM_STEP, KEEP_KEYS, SIGNALS, *_FLAGS)
# What `_choices_of` checks, as JSON Schema.
DISCARD_RULE: Schema = {
    "dependentSchemas": {
        SIGNALS.name: {
            "if": {"properties": {SIGNALS.name: {"const": "discard"}}},
            "then": {
                "required": [FROM_STEP.name, KEEP_KEYS.name],
                "properties": {KEEP_KEYS.name: {"const": False}},
            },
        }
    }
}
_RESUME = Shape("Resume", *OPTIONS, *settling.OPTIONS, rule=DISCARD_RULE)
Options = tuple[FieldValues, Format]  # Those of a resume by id, and the format of its results.
_BODY = BodyParser(_RESUME, lambda body: (parse(_RESUME, body.value), body.format))
_BULK_RESUME = bulk_actions.action_shape(
    "TaskResume",
    *RETRYABLE,
    options=(*OPTIONS, settling.ACCEPT, ONLY_CHILDREN, GROUP, OVER),
    only_with={"group": "from"},
    rule=DISCARD_RULE,
)


def route_by_id(of: Resource, path: str) -> Callable[[RouteHandler[Options]], Route]:
    """Declare a route that calls `resume_one`."""
    return of.route(
        "POST",
        path,
        roles=OPERATE,
        scope=OWN_QUEUES,
        retry=RetrySafety.NEVER,
        is_audited=True,
        body=_BODY,
        statuses=[202],
        problems=["task_unknown", "not_retryable", "not_encrypted"],
    )


@route_by_id(resource, "/{id}/resume")
async def resume(call: Call, task_id: str, body: Options) -> Reply[types.RetriedTask]:
    """Continue a failed, cancelled, expired or paused task.

    Steps keep their keys, and children their ids. No completed step runs again, and a checkpoint
    stays. A workflow that somebody has cancelled needs `from`, and a task that was overtaken needs
    `overtaken`.
    """
    return await resume_one(call, task_id, body)


@route_by_id(resource, "/{id}/retry")
async def retry(call: Call, task_id: str, body: Options) -> Reply[types.RetriedTask]:
    """Another name of `POST /tasks/{id}/resume`."""
    return await resume_one(call, task_id, body)


async def resume_one(call: Call, task_id: str, body: Options) -> Reply[types.RetriedTask]:
    """Resume a task. With `from`, the reply names the later signals."""
    command, service = _retry_of(task_id, *body), call.service
    await _check_rules(call, command)
    # The command cannot tell whether the task was overtaken, because that needs the archive.
    survey = await resume_previews.survey_task(
        service, command, is_preview=False, takes_overtaken=bool(body[0].get(OVERTAKEN, False))
    )
    if survey.is_encrypted:
        settling.check_encrypted(command)
    if command.from_step is None:
        return cast("Reply[types.RetriedTask]", await move_task(call, command))
    later = (await service.read(GetLaterSignals(task_id, command.from_step), queries.FRESH)).value
    reply = cast("Reply[types.RetriedTask]", await move_task(call, command))
    names = [] if later is None else list(later.names)
    reply.value["discarded_signals" if command.discards_signals else "reused_signals"] = names
    return reply


@resource.get(
    "/{id}/resume-preview",
    roles=READ + OPERATE,
    scope=OWN_QUEUES,
    query=queries.fields_query(FROM_STEP, SIGNALS, *_QUERIED_FLAGS, *settling.QUERIED),
    problems=["task_unknown", "not_retryable"],
)
async def get_resume_preview(
    call: Call, task_id: str, query: FieldValues
) -> Reply[types.ResumePreview]:
    """List the steps that a resume runs again, those that stay, and the compensations."""
    with await _as_operator(call, task_id):
        command = _retry_of(task_id, query)
        survey = await resume_previews.survey_task(
            call.service,
            command,
            is_preview=True,
            takes_overtaken=bool(query.get(OVERTAKEN, False)),
        )
        return Reply(survey.serialize())


async def _as_operator(call: Call, task_id: str) -> AbstractContextManager[object]:
    """A context in which a preview acts as `operate`, if the caller has that role for the task."""
    if (caller := renewed_caller()) is not None and caller.grants:
        task = (await call.service.read(GetStatus(task_id), queries.FRESH)).value
        if task is not None and caller.has_in(OPERATE, task.queue):
            return acting_as(OPERATE)
    return nullcontext()


@resource.get(
    "/{id}/later-signals",
    roles=READ + OPERATE,
    scope=OWN_QUEUES,
    query=queries.fields_query(_AFTER_STEP, *queries.FRESHNESS),
    problems=["task_unknown"],
)
async def get_later_signals(
    call: Call, task_id: str, query: FieldValues
) -> Reply[types.LaterSignals]:
    """List the signals that arrived after a step. A resume from it keeps or discards them."""
    reading = queries.reading_of(query)
    result = await call.service.read(GetLaterSignals(task_id, query[_AFTER_STEP]), reading)
    headers = read_headers(result, reading)
    later = or_404(result.value, "task", task_id, headers)
    if later.refused is not None:
        raise of_refusal(later.refused, headers)
    return Reply({"signals": list(later.names)}, headers=headers)


def _choices_of(fields: FieldValues) -> dict[str, bool]:
    """The keywords of `Retry.resuming`. Without a step, a resume keeps keys and signals."""
    has_step, signals = fields.has(FROM_STEP), fields.get(SIGNALS, None)
    goes_back = has_step and fields.values.get(KEEP_KEYS.name) is False
    if signals == "discard" and not goes_back:
        raise invalid([FieldError(SIGNALS.name, "discard needs from, and keep_keys: false")])
    return {
        "keeps_keys": has_step and not goes_back,
        "keeps_signals": has_step and signals == "keep",
        "may_be_alone": bool(fields.values.get(ALONE.name)),
    }


def _retry_of(task_id: str, fields: FieldValues, body_format: Format | None = None) -> Retry:
    start = fields.get(FROM_STEP, None)
    command = Retry.resuming(task_id, start, caller_queues(), **_choices_of(fields))
    command = replace(command, from_start=bool(fields.get(FROM_START, False)))
    return settling.with_options(command, fields, body_format)


def command_of(fields: FieldValues, selection: TaskFilter) -> ActOnTasks:
    """The command that resumes the tasks of *selection*, with the options among the *fields*."""
    choices, is_of_children = _choices_of(fields), fields.get(ONLY_CHILDREN, False)
    if choices["may_be_alone"] and not (is_of_children or selection.parent):
        raise invalid([FieldError(ALONE.name, "needs children or parent")])
    return ActOnTasks(
        fields.get(OPERATION_ID, "") or new_id(),
        OperationKind.RETRY_CHILDREN if is_of_children else OperationKind.RESUME,
        _with_status(selection, has_step=fields.has(FROM_STEP)),
        over_ms=fields.get(OVER, 0),
        from_step=fields.get(FROM_STEP, None),
        group=fields.get(GROUP, None),
        keeps_keys=choices["keeps_keys"],
        keeps_signals=choices["keeps_signals"],
        may_be_alone=choices["may_be_alone"],
        accepted=fields.get(settling.ACCEPT, ()),
        takes_overtaken=fields.get(OVERTAKEN, False),
        from_start=fields.get(FROM_START, False),
    )


def _with_status(selection: TaskFilter, *, has_step: bool) -> TaskFilter:
    """Unless the filters say otherwise, a resume takes the failed tasks and the paused ones."""
    if selection.status or selection.has_pause:
        return selection
    return selection._replace(status=FAILED, takes_paused=not has_step)


def _request_of(body: Body) -> tuple[ActOnTasks, bool]:
    fields = _BULK_RESUME.read(body.value)
    return command_of(fields, bulk_actions.selection_of(fields)), fields[DRY_RUN]


def _route_by_filters(path: str) -> Callable[[RouteHandler[tuple[ActOnTasks, bool]]], Route]:
    return resource.route(
        "POST",
        path,
        roles=OPERATE,
        scope=OWN_QUEUES,
        retry=RetrySafety.IF_NAMED,
        is_audited=True,
        body=BodyParser(_BULK_RESUME, _request_of, reads_empty=True),
        statuses=[202, 200],
        problems=["compensations_differ", "operation_conflict", "operations_full"],
        response_headers=LOCATION,
    )


@_route_by_filters("/resume")
async def resume_tasks(call: Call, request: tuple[ActOnTasks, bool]) -> Reply[types.ResumeStarted]:
    """Resume the failed and paused tasks that match, except those that have compensated.

    For cancelled or expired tasks, set `status`. With `from`, it takes only the workflows that have
    begun to compensate, or with new keys those that have finished that. They must all be of one
    `group`. Of a schedule that allows no overlap, it takes only the oldest run, and only while no
    other is unfinished. It leaves out the tasks with `max_attempts=1` that were cut off.
    """
    return await _preview_or_resume(call, *request)


@_route_by_filters("/retry")
async def retry_tasks(call: Call, request: tuple[ActOnTasks, bool]) -> Reply[types.ResumeStarted]:
    """Another name of `POST /tasks/resume`."""
    return await _preview_or_resume(call, *request)


async def _preview_or_resume(
    call: Call, command: ActOnTasks, is_dry_run: bool
) -> Reply[types.ResumeStarted]:
    await call.service.learn_rules()
    if call.service.rules < PAUSED_STEPS_FROM:  # Older nodes lack this filter, and need none.
        command = replace(command, filter=command.filter._replace(takes_paused=False))
    if not is_dry_run:
        return cast("Reply[types.ResumeStarted]", await resume_matches(call, command))
    return Reply((await _survey(call, command, is_preview=True)).serialize())


async def resume_matches(call: Call, command: ActOnTasks) -> Reply[types.Started]:
    """Start the operation, for the tasks that a preview would show now."""
    await _check_rules(call, command)
    survey = await _survey(call, command, is_preview=False)
    preview = survey.serialize()
    command = replace(
        command,
        visible=caller_queues(),
        group=None if command.from_step is None else _only_group(preview),
        total=preview["matching"],
        ended_by=survey.arrival,
        excluded=tuple(survey.excluded.values()),
    )
    return await start_operation(call, command)


async def _check_rules(call: Call, command: Retry | ActOnTasks) -> None:
    if command.from_start:
        await call.service.check_rules(KEPT_CHECKPOINTS_FROM, FROM_START.name)


async def _survey(call: Call, command: ActOnTasks, *, is_preview: bool) -> resume_previews.Survey:
    command = replace(command, visible=caller_queues())
    return await resume_previews.survey_matches(call.service, command, is_preview=is_preview)


def _only_group(preview: types.ResumePreview) -> str:
    """Return the only group, or "", which matches no workflow. Several groups are refused."""
    groups = preview["groups"]
    if len(groups) > 1:
        count = len(groups) + preview["other_groups"]
        listing = "; ".join(map(_format_group, groups))
        raise Problem(
            "compensations_differ",
            f"the workflows are in {count} groups with different causes or compensations, which "
            f"may need different steps. Resume one `group` at a time: {listing}",
        )
    return next((group["group"] or "" for group in groups), "")


def _format_group(group: types.ResumeGroup) -> str:
    begun = [f"{name} (unfinished)" for name in group["unfinished_compensations"]]
    names = ", ".join([*group["compensations"], *begun])
    causes = f" ({', '.join(group['causes'])})" if group["causes"] else ""
    what = f"{group['count']:,} of the type {group['type']}{causes}"
    return f"{group['group']} has {what}, with {names}"
