"""`/tasks/{id}/resume` and `/tasks/resume`: the retry of workflows, with safe options only."""

from __future__ import annotations

from dataclasses import replace
from typing import cast

from quorate.cluster.state_machine.model import FAILED
from quorate.cluster.state_machine.operations.commands import ActOnTasks
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.rule_versions import RESUME_FROM
from quorate.cluster.state_machine.tasks.commands import Retry
from quorate.cluster.state_machine.tasks.compensations import GROUP_CHARACTERS
from quorate.gateway.access.roles import OPERATE, READ
from quorate.gateway.resources import bulk_actions, resume_previews, retries
from quorate.gateway.resources.bulk_actions import DRY_RUN, OPERATION_ID
from quorate.gateway.resources.operations import OVER, started
from quorate.gateway.resources.tasks import TASK_ID
from quorate.gateway.responses.steps import check_step_name
from quorate.gateway.routing.calls import BodyParser, Call
from quorate.gateway.routing.resource import LOCATION, OWN_QUEUES, Feature, Resource, members_of
from quorate.gateway.schema import queries
from quorate.gateway.schema.problems import Problem
from quorate.gateway.schema.responses import Reply
from quorate.protocol import types
from quorate.protocol.validation import field_types
from quorate.protocol.validation.fields import Field, Members, Shape
from quorate.protocol.wire.ids import new_id
from quorate.protocol.wire.retry_safety import RetrySafety

resource = Resource("/tasks", key=TASK_ID, since=Feature("resuming", RESUME_FROM))

FROM_STEP = Field(
    "from",
    check_step_name,
    "The first step that was undone. It and all later ones run again with new step keys, and the "
    "signals that arrived after it are discarded.",
)
GROUP = Field(
    "group",
    field_types.text(characters_min=GROUP_CHARACTERS, characters_max=GROUP_CHARACTERS),
    "With `from`: only the workflows of this `group` of a dry run.",
)
_MANY = bulk_actions.action_shape(
    "TaskResume", FAILED, options=(FROM_STEP, GROUP, OVER), only_with={"group": "from"}
)


@resource.route(
    "POST",
    "/{id}/resume",
    roles=OPERATE,
    scope=OWN_QUEUES,
    retry=RetrySafety.NEVER,
    is_audited=True,
    body=members_of(Shape("Resume", FROM_STEP)),
    statuses=[202],
    problems=["task_unknown", "not_retryable"],
)
async def resume(call: Call, task_id: str, body: Members) -> Reply[types.RetriedTask]:
    """Continue a failed workflow or child with its old step keys. No completed step runs again.

    A workflow that has compensated needs `from`. A child that somebody has cancelled stays
    cancelled, unless it is the one that you name.
    """
    command = Retry.resuming(task_id, body.get(FROM_STEP, None))
    return await retries.committed(call, await retries.checked(call, command))


@resource.get(
    "/{id}/resume-preview",
    roles=READ + OPERATE,
    scope=OWN_QUEUES,
    query=queries.query_of(lambda members: members, FROM_STEP),
    problems=["task_unknown", "not_retryable"],
)
async def get_resume_preview(
    call: Call, task_id: str, query: Members
) -> Reply[types.ResumePreview]:
    """List the steps that a resume runs again, those that stay, and the compensations."""
    with await retries.as_operator(call, task_id):
        visible = await call.service.retryable_queues()
        retry = Retry.resuming(task_id, query.get(FROM_STEP, None), visible)
        return Reply(await resume_previews.of_task(call.service, retry))


def _request_of(members: Members) -> tuple[ActOnTasks, bool]:
    wanted = bulk_actions.selection_of(members)._replace(status=FAILED)
    command = ActOnTasks(
        members.get(OPERATION_ID, "") or new_id(),
        OperationKind.RESUME,
        wanted,
        over_ms=members.get(OVER, 0),
        from_step=members.get(FROM_STEP, None),
        group=members.get(GROUP, None),
    )
    return command, members[DRY_RUN]


@resource.route(
    "POST",
    "/resume",
    roles=OPERATE,
    scope=OWN_QUEUES,
    retry=RetrySafety.IF_NAMED,
    is_audited=True,
    body=BodyParser(_MANY, lambda body: _request_of(_MANY.read(body.value)), reads_empty=True),
    statuses=[202, 200],
    problems=["compensations_differ", "operation_conflict", "operations_full"],
    response_headers=LOCATION,
)
async def resume_tasks(call: Call, request: tuple[ActOnTasks, bool]) -> Reply[types.ResumeStarted]:
    """Resume the failed workflows and children that match, except those that have compensated.

    With `from`, it takes only those that have compensated. They must all be of one `group`.
    """
    command, is_dry_run = request
    command = replace(command, visible=await call.service.retryable_queues())
    survey = await resume_previews.of_filter(call.service, command)
    found = survey.shown()
    if is_dry_run:
        return Reply(found)
    if command.from_step is not None:
        command = replace(command, group=_only_group(found))
    command = replace(command, total=found["matching"], ended_by=survey.arrival)
    return cast("Reply[types.ResumeStarted]", await started(call, command))


def _only_group(found: types.ResumePreview) -> str:
    """No workflow has the empty group."""
    groups = found["groups"]
    if count := groups[1:] and len(groups) + found["other_groups"]:
        told = "; ".join(map(_told, groups))
        raise Problem(
            "compensations_differ",
            f"the workflows are in {count} groups with different compensations, which may need "
            f"different steps. Resume one `group` at a time: {told}",
        )
    return next((each["group"] or "" for each in groups), "")


def _told(group: types.ResumeGroup) -> str:
    begun = [f"{name} (unfinished)" for name in group["unfinished_compensations"]]
    names = ", ".join([*group["compensations"], *begun])
    return f"{group['group']} has {group['count']:,} of the type {group['type']}, with {names}"
