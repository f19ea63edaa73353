"""The calls over `/connect` by which `quorate resubmit` copies workflows and keys from a backup.

A workflow arrives in *parts*, each a packed `Resubmit` command. The client builds these commands,
so `resubmission_checks.py` checks them before they get into the log.
"""

from __future__ import annotations

from dataclasses import replace

from quorate.cluster.state_machine.resubmitting.commands import (
    Resubmit,
)
from quorate.cluster.state_machine.resubmitting.exporting import RECORDS_MAX
from quorate.cluster.state_machine.resubmitting.keys import CopyKeys
from quorate.cluster.state_machine.tasks.forgetting import FindForgotten
from quorate.gateway.access.roles import ADMIN, SUBMIT
from quorate.gateway.resources.resubmission_checks import read_keys, read_missing, read_part
from quorate.gateway.resources.steps import check_replay
from quorate.gateway.routing.calls import Body, BodyParser, Call
from quorate.gateway.routing.resource import ALL_QUEUES, CALL, OWN_QUEUES, Resource
from quorate.gateway.schema import problems
from quorate.gateway.schema.outcomes import succeeded, write_headers
from quorate.gateway.schema.queries import FRESH
from quorate.gateway.schema.responses import Reply
from quorate.gateway.server.uploads import owner
from quorate.protocol import types
from quorate.protocol.validation import field_types
from quorate.protocol.validation.fields import Field, Shape
from quorate.protocol.validation.task_options import check_type
from quorate.protocol.wire.retry_safety import RetrySafety

resource = Resource("/tasks")

ID = Field("id", field_types.uuid, "The workflow's id.", is_required=True)
PART = Field("part", field_types.Check(read_part, {}), "Some of its records.", is_required=True)
_BODY = Shape("WorkflowPart", ID, PART)


def _command_of(body: Body) -> Resubmit:
    fields = problems.parse(_BODY, body.value)
    if fields[PART].task_id != fields[ID]:
        raise problems.invalid([problems.FieldError(PART.name, "belongs to another workflow")])
    return fields[PART]


@resource.route(
    CALL,
    "",
    roles=ADMIN,
    scope=ALL_QUEUES,
    retry=RetrySafety.ALWAYS,
    is_audited=True,
    body=BodyParser(_BODY, _command_of, is_slow=True),
)
async def resubmit(call: Call, command: Resubmit) -> Reply[types.Success]:
    """Store a part of a workflow from a backup."""
    await check_replay(call, max([0, *(task.spec.replay for task in command.tasks)]))
    return succeeded(await call.service.propose(replace(command, uploaded_by=owner())))


KEYS = Field("keys", field_types.Check(read_keys, {}), "Their packed digests.", is_required=True)
DRY_RUN = Field("dry_run", field_types.boolean, "Whether to store nothing.", is_required=True)
TYPES = Field(
    "types",
    field_types.list_of(check_type, items_max=RECORDS_MAX),
    "The type of each key's task. A `unique_key` needs it.",
)
_KEYS_BODY = Shape("SavedKeys", KEYS, DRY_RUN, TYPES)


def _copy_of(body: Body) -> CopyKeys:
    fields = problems.parse(_KEYS_BODY, body.value)
    task_types = tuple(fields.get(TYPES, ()))
    if task_types and len(task_types) != len(fields[KEYS]):
        fields.refuse(TYPES.name, f"must have {len(fields[KEYS])} items, one for each key")
    problems.raise_errors(fields)
    return CopyKeys(fields[KEYS], fields[DRY_RUN], task_types)


@resource.route(
    CALL,
    "",
    roles=SUBMIT,
    scope=OWN_QUEUES,
    retry=RetrySafety.ALWAYS,
    is_audited=False,
    body=BodyParser(_KEYS_BODY, _copy_of, is_slow=True),
)
async def copy_keys(call: Call, command: CopyKeys) -> Reply[types.TaskIds]:
    """Store keys from a backup, and name the tasks that have them already."""
    committed = await call.service.propose(command)
    ids = list(committed.reply)
    return Reply({"task_ids": ids, "count": len(ids)}, 200, write_headers(committed))


MISSING = Field(
    "tasks", field_types.Check(read_missing, {}), "Their packed ids and times.", is_required=True
)
DATES = Field("dates", field_types.boolean, "Whether the times are dates.", is_required=True)
_MISSING_BODY = Shape("MissingTasks", MISSING, DATES)


def _search_of(body: Body) -> FindForgotten:
    fields = problems.parse(_MISSING_BODY, body.value)
    return FindForgotten(fields[MISSING], fields[DATES])


@resource.route(
    CALL,
    "",
    roles=SUBMIT,
    scope=OWN_QUEUES,
    retry=RetrySafety.ALWAYS,
    is_audited=False,
    body=BodyParser(_MISSING_BODY, _search_of, is_slow=True),
)
async def find_forgotten(call: Call, query: FindForgotten) -> Reply[types.TaskIds]:
    """Name the missing tasks of a backup that the cluster may have finished and removed."""
    ids = list((await call.service.read(query, FRESH)).value)
    return Reply({"task_ids": ids, "count": len(ids)})
