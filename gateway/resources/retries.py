"""`/tasks/{id}/retry`, its preview, and the signals that a retry from a step would reuse."""

from __future__ import annotations

from contextlib import AbstractContextManager, nullcontext
from dataclasses import replace
from typing import cast

from quorate.cluster.state_machine.searches.queries import GetStatus
from quorate.cluster.state_machine.step_values import ANEW_MAX
from quorate.cluster.state_machine.tasks.commands import Retry, RunNow
from quorate.cluster.state_machine.workflows.queries import (
    GetInvalidAnewIds,
    GetLaterSignals,
    GetNewKeys,
)
from quorate.gateway.access.permits import acting_as, caller_queues, renewed_caller
from quorate.gateway.access.roles import OPERATE, READ
from quorate.gateway.resources import previews, retry_previews
from quorate.gateway.resources.tasks import TASK_ID, move_task
from quorate.gateway.responses.steps import check_step_name
from quorate.gateway.routing.calls import Call
from quorate.gateway.routing.resource import OWN_QUEUES, Resource, fields_of
from quorate.gateway.schema import queries
from quorate.gateway.schema.outcomes import or_404, read_headers
from quorate.gateway.schema.problems import FieldError, invalid, of_refusal
from quorate.gateway.schema.responses import Reply
from quorate.protocol import types
from quorate.protocol.validation import field_types
from quorate.protocol.validation.fields import Field, FieldValues, Shape
from quorate.protocol.wire.retry_safety import RetrySafety

resource = Resource("/tasks", key=TASK_ID)

FROM_STEP = Field(
    "from",
    check_step_name,
    "Discard this step and all that were added later, except signals. Not with `keep_keys`.",
)
SIGNALS = Field(
    "signals",
    field_types.one_of({"keep": "keep", "discard": "discard"}),
    "With `from`: what to do with the signals that arrived after that step. The default is `keep`.",
)
ANEW = Field(
    "anew",
    field_types.list_of(field_types.name(), items_max=ANEW_MAX),
    "The ids of children, at any depth, to replace with new tasks. The others are resumed.",
    default=[],
)
KEEP_KEYS = Field(
    "keep_keys",
    field_types.boolean,
    "`true`: the local steps that have failed keep their step keys, also in children. Try this "
    "first, because a new key can repeat a step's side effect.",
    default=False,
)
ALONE = Field(
    "alone",
    field_types.boolean,
    "`true`: run a child even if its parent cannot wait for it again, and so never learns of it.",
    default=False,
)
PREVIEWED_ANEW = Field(
    "anew", previews.IDS.check, f"As in a retry: up to {previews.IDS_MAX} ids, separated by commas."
)
AFTER_STEP = Field("from", check_step_name, "The step, as in a retry.", is_required=True)


@resource.route(
    "POST",
    "/{id}/retry",
    roles=OPERATE,
    scope=OWN_QUEUES,
    retry=RetrySafety.NEVER,
    is_audited=True,
    body=fields_of(
        Shape("Retry", FROM_STEP, SIGNALS, ANEW, KEEP_KEYS, ALONE, only_with={"signals": "from"})
    ),
    statuses=[202],
    problems=["task_unknown", "not_retryable"],
)
async def retry(call: Call, task_id: str, body: FieldValues) -> Reply[types.RetriedTask]:
    """Retry a failed, cancelled or expired task, with new attempts. Completed steps are kept."""
    start = body.get(FROM_STEP, None)
    discards = body.get(SIGNALS, None) == "discard"
    anew, keeps_keys = tuple(body[ANEW]), body[KEEP_KEYS]
    if keeps_keys and start is not None:
        raise invalid([FieldError(KEEP_KEYS.name, "cannot be combined with from")])
    command = Retry(task_id, from_step=start, discards_signals=discards, anew=anew)
    command = replace(command, keeps_keys=keeps_keys, may_be_alone=body[ALONE])
    return await commit_retry(call, await check_retry(call, command))


async def commit_retry(call: Call, command: Retry) -> Reply[types.RetriedTask]:
    """Commit a retry after `check_retry`. The reply names the keys or signals that it affects."""
    task_id, start, discards = command.task_id, command.from_step, command.discards_signals
    if start is None:
        return await _plain_retry(call, command)
    # An ended task takes no signals, so the retry finds the same ones.
    later = (await call.service.read(GetLaterSignals(task_id, start), queries.FRESH)).value
    names = [] if later is None else list(later.names)
    reply = cast("Reply[types.RetriedTask]", await move_task(call, command))
    reply.value["discarded_signals" if discards else "reused_signals"] = names
    return reply


async def check_retry(call: Call, command: Retry) -> Retry:
    """Refuse a retry that names or reaches the wrong children, and add the token's queues.

    The state machine finds those children only during the replay, and then stops the retry.
    """
    caller = renewed_caller()
    may_be_wrong = command.anew or (caller is not None and caller.queues is not None)
    if may_be_wrong and (preview := await retry_previews.read(call.service, command)):
        retry_previews.check(command, preview)
    if command.anew:
        await _check_descendants(call, command.task_id, command.anew)
    return replace(command, visible=caller_queues())


async def _plain_retry(call: Call, command: Retry) -> Reply[types.RetriedTask]:
    """Commit a retry without `from`, and name the functions that get new keys."""
    names = [] if command.keeps_keys else await _new_keys(call, command.task_id)
    reply = cast("Reply[types.RetriedTask]", await move_task(call, command))
    if names:
        reply.value["new_keys"] = names
    return reply


async def _new_keys(call: Call, task_id: str) -> list[str]:
    caller = renewed_caller()
    query = GetNewKeys(task_id, None if caller is None else caller.queues)
    new_keys = (await call.service.read(query, queries.FRESH)).value
    return [] if new_keys is None else list(new_keys.names)


async def _check_descendants(call: Call, task_id: str, ids: tuple[str, ...]) -> None:
    invalid_ids = (await call.service.read(GetInvalidAnewIds(task_id, ids), queries.FRESH)).value
    if invalid_ids is not None and invalid_ids.names:
        message = f"{invalid_ids.names[0]} is no uncompleted child or descendant of task {task_id}"
        raise invalid([FieldError(ANEW.name, message)])


@resource.get(
    "/{id}/retry-preview",
    roles=READ + OPERATE,
    scope=OWN_QUEUES,
    query=queries.fields_query(FROM_STEP, PREVIEWED_ANEW),
    problems=["task_unknown", "not_retryable"],
)
async def get_retry_preview(
    call: Call, task_id: str, query: FieldValues
) -> Reply[types.RetryPreview]:
    """List what a retry would do with the uncompleted children, and count the steps it repeats."""
    with await as_operator(call, task_id):
        return await _preview(call, task_id, query)


async def as_operator(call: Call, task_id: str) -> AbstractContextManager[object]:
    """A context in which a preview acts as `operate`, if the caller has that role for the task."""
    if (caller := renewed_caller()) is not None and caller.grants:
        task = (await call.service.read(GetStatus(task_id), queries.FRESH)).value
        if task is not None and caller.has_in(OPERATE, task.queue):
            return acting_as(OPERATE)
    return nullcontext()


async def _preview(call: Call, task_id: str, query: FieldValues) -> Reply[types.RetryPreview]:
    anew = tuple(query.get(PREVIEWED_ANEW, ()))
    command = Retry(task_id, from_step=query.get(FROM_STEP, None), anew=anew)
    preview = or_404(await retry_previews.read(call.service, command), "task", task_id, {})
    if preview.refused is not None:
        raise of_refusal(preview.refused, {})
    retry_previews.check(command, preview)
    if anew:
        await _check_descendants(call, task_id, anew)
    new_keys = [] if command.from_step else await _new_keys(call, task_id)
    return Reply(retry_previews.serialize(command, preview, new_keys))


@resource.get(
    "/{id}/later-signals",
    roles=READ + OPERATE,
    scope=OWN_QUEUES,
    query=queries.fields_query(AFTER_STEP, *queries.FRESHNESS),
    problems=["task_unknown"],
)
async def get_later_signals(
    call: Call, task_id: str, query: FieldValues
) -> Reply[types.LaterSignals]:
    """List the signals that arrived after a step. A retry from that step would reuse them."""
    reading = queries.reading_of(query)
    result = await call.service.read(GetLaterSignals(task_id, query[AFTER_STEP]), reading)
    headers = read_headers(result, reading)
    later = or_404(result.value, "task", task_id, headers)
    if later.refused is not None:
        raise of_refusal(later.refused, headers)
    return Reply({"signals": list(later.names)}, headers=headers)


@resource.route(
    "POST",
    "/{id}/run-now",
    roles=OPERATE,
    scope=OWN_QUEUES,
    retry=RetrySafety.ALWAYS,
    is_audited=True,
    statuses=[202],
    problems=["task_unknown", "task_ended"],
)
async def run_now(call: Call, task_id: str) -> Reply[types.MovedTask]:
    """End the backoff of a retrying task, or of its retrying steps.

    Any other unfinished task stays as it is.
    """
    return await move_task(call, RunNow(task_id))
