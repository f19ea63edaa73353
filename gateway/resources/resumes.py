"""`/tasks/{id}/resume` and `/tasks/resume`: the retry of workflows, with safe options only."""

from __future__ import annotations

from dataclasses import replace
from typing import cast

from quorate.cluster.state_machine.model import FAILED
from quorate.cluster.state_machine.operations.commands import ActOnTasks
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.tasks.commands import Retry
from quorate.cluster.state_machine.tasks.compensations import GROUP_CHARACTERS
from quorate.gateway.access.permits import caller_queues
from quorate.gateway.access.roles import OPERATE, READ
from quorate.gateway.resources import bulk_actions, resume_previews, retries
from quorate.gateway.resources.bulk_actions import DRY_RUN, OPERATION_ID
from quorate.gateway.resources.operations import OVER, start_operation
from quorate.gateway.resources.tasks import FORCE, TASK_ID
from quorate.gateway.responses.steps import check_step_name
from quorate.gateway.routing.calls import Body, BodyParser, Call
from quorate.gateway.routing.resource import LOCATION, OWN_QUEUES, Resource, fields_of
from quorate.gateway.schema import queries
from quorate.gateway.schema.problems import FieldError, Problem, invalid
from quorate.gateway.schema.responses import Reply
from quorate.protocol import types
from quorate.protocol.validation import field_types
from quorate.protocol.validation.field_types import Schema
from quorate.protocol.validation.fields import Field, FieldValues, Shape
from quorate.protocol.wire.ids import new_id
from quorate.protocol.wire.retry_safety import RetrySafety

resource = Resource("/tasks", key=TASK_ID)

FROM_STEP = Field(
    "from",
    check_step_name,
    "The first step that was undone. It and all later ones run again with new step keys, and the "
    "signals that arrived after it are discarded.",
)
KEEP_KEYS = Field(
    "keep_keys",
    field_types.boolean,
    "With `from`, if no compensation has completed. `true`: go forward instead of compensating. "
    "Failed steps run again with their old step keys. Completed steps and signals stay.",
)
SIGNALS = Field(
    "signals",
    retries.SIGNALS.check,
    "With `from`: what to do with the signals that arrived after that step. The default is "
    "`discard`, except with `keep_keys`.",
)
_QUERIED_KEEP_KEYS = Field(KEEP_KEYS.name, FORCE.check, KEEP_KEYS.description)
_OPTIONS = (FROM_STEP, KEEP_KEYS, SIGNALS)
# What `_choices_of` checks, as JSON Schema.
_DISCARD_RULE: Schema = {
    "dependentSchemas": {
        SIGNALS.name: {
            "if": {"properties": {SIGNALS.name: {"const": "discard"}}},
            "then": {"required": ["from"], "properties": {KEEP_KEYS.name: {"const": False}}},
        }
    }
}
GROUP = Field(
    "group",
    field_types.text(characters_min=GROUP_CHARACTERS, characters_max=GROUP_CHARACTERS),
    "With `from`: only the workflows of this `group` of a dry run.",
)
_BULK_RESUME = bulk_actions.action_shape(
    "TaskResume",
    FAILED,
    options=(*_OPTIONS, GROUP, OVER),
    only_with={"group": "from"},
    rule=_DISCARD_RULE,
)


@resource.route(
    "POST",
    "/{id}/resume",
    roles=OPERATE,
    scope=OWN_QUEUES,
    retry=RetrySafety.NEVER,
    is_audited=True,
    body=fields_of(Shape("Resume", *_OPTIONS, rule=_DISCARD_RULE)),
    statuses=[202],
    problems=["task_unknown", "not_retryable"],
)
async def resume(call: Call, task_id: str, body: FieldValues) -> Reply[types.RetriedTask]:
    """Continue a failed workflow or child with its old step keys. No completed step runs again.

    A workflow that has compensated needs `from`. A child that somebody has cancelled stays
    cancelled, unless it is the one that you name.
    """
    command = _retry_of(task_id, body)
    return await retries.commit_retry(call, await retries.check_retry(call, command))


@resource.get(
    "/{id}/resume-preview",
    roles=READ + OPERATE,
    scope=OWN_QUEUES,
    query=queries.fields_query(FROM_STEP, _QUERIED_KEEP_KEYS, SIGNALS),
    problems=["task_unknown", "not_retryable"],
)
async def get_resume_preview(
    call: Call, task_id: str, query: FieldValues
) -> Reply[types.ResumePreview]:
    """List the steps that a resume runs again, those that stay, and the compensations."""
    with await retries.as_operator(call, task_id):
        retry = _retry_of(task_id, query)
        retry = replace(retry, visible=caller_queues())
        return Reply(await resume_previews.preview_task(call.service, retry))


def _choices_of(fields: FieldValues) -> dict[str, bool]:
    """The keywords of `Retry.resuming`. Without a step, a resume keeps keys and signals anyway."""
    keeps_keys, signals = fields.values.get(KEEP_KEYS.name, False), fields.get(SIGNALS, None)
    has_step = fields.has(FROM_STEP)
    if signals == "discard" and (keeps_keys or not has_step):
        raise invalid([FieldError(SIGNALS.name, "discard needs from, and no keep_keys")])
    return {"keeps_keys": has_step and keeps_keys, "keeps_signals": has_step and signals == "keep"}


def _retry_of(task_id: str, fields: FieldValues) -> Retry:
    return Retry.resuming(task_id, fields.get(FROM_STEP, None), None, **_choices_of(fields))


def _request_of(body: Body) -> tuple[ActOnTasks, bool]:
    fields = _BULK_RESUME.read(body.value)
    selection = bulk_actions.selection_of(fields)._replace(status=FAILED)
    choices = _choices_of(fields)
    command = ActOnTasks(
        fields.get(OPERATION_ID, "") or new_id(),
        OperationKind.RESUME,
        selection,
        over_ms=fields.get(OVER, 0),
        from_step=fields.get(FROM_STEP, None),
        group=fields.get(GROUP, None),
        keeps_keys=choices["keeps_keys"],
        keeps_signals=choices["keeps_signals"],
    )
    return command, fields[DRY_RUN]


@resource.route(
    "POST",
    "/resume",
    roles=OPERATE,
    scope=OWN_QUEUES,
    retry=RetrySafety.IF_NAMED,
    is_audited=True,
    body=BodyParser(_BULK_RESUME, _request_of, reads_empty=True),
    statuses=[202, 200],
    problems=["compensations_differ", "operation_conflict", "operations_full"],
    response_headers=LOCATION,
)
async def resume_tasks(call: Call, request: tuple[ActOnTasks, bool]) -> Reply[types.ResumeStarted]:
    """Resume the failed workflows and children that match, except those that have compensated.

    With `from`, it takes only those that have compensated, or with `keep_keys` those that have
    begun to. They must all be of one `group`. Of a schedule that allows no overlap, it takes only
    the oldest run, and only while no other is unfinished.
    """
    command, is_dry_run = request
    command = replace(command, visible=caller_queues())
    survey = await resume_previews.survey_matches(call.service, command)
    if is_dry_run:
        await survey.find_dependants(call.service)
        return Reply(survey.serialize())
    preview = survey.serialize()
    if command.from_step is not None:
        command = replace(command, group=_only_group(preview))
    excluded = tuple(survey.excluded.values())
    total = preview["matching"]
    command = replace(command, total=total, ended_by=survey.arrival, excluded=excluded)
    return cast("Reply[types.ResumeStarted]", await start_operation(call, command))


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
