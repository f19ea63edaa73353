"""The calls over `/connect` by which `quorate resubmit` copies workflows and keys from a backup.

A workflow arrives in *parts*, each a packed `Resubmit` command. The client builds these commands,
so this module checks them: a part that cannot have come from a backup never gets into the log.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import replace
from typing import Any

import msgspec

from quorate.base.errors import QuorateError
from quorate.base.values.constants import PAYLOAD_BYTES_MAX
from quorate.base.values.new_task import (
    DEFAULT_NAMESPACE,
    NO_EXTRAS,
    Extras,
    NewTask,
    TaskSpec,
    UniqueAmong,
    spec_as_submitted,
)
from quorate.base.values.payloads import format_of
from quorate.base.values.rule_versions import AT_MOST_ONCE_FROM
from quorate.base.values.step_values import (
    CANCEL,
    DEPENDENCY_PREFIX,
    FIRST_REPLAY,
    NEWEST_REPLAY,
    OPEN,
    SIGNAL_PREFIX,
    StepKind,
    StepStatus,
    signal_of,
)
from quorate.cluster import codec
from quorate.cluster.state_machine.model import COMPLETED, FAILED, FINAL
from quorate.cluster.state_machine.resubmitting.commands import (
    DiscardedStep,
    Resubmit,
    SavedRun,
    SavedStep,
)
from quorate.cluster.state_machine.resubmitting.exporting import RECORDS_MAX
from quorate.cluster.state_machine.resubmitting.keys import CopyKeys, SavedKey
from quorate.cluster.state_machine.tasks.forgetting import FindForgotten, MissingTask
from quorate.gateway.access.roles import ADMIN, SUBMIT
from quorate.gateway.resources.steps import check_replay
from quorate.gateway.responses.tasks import described_exception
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
from quorate.protocol.validation.task_options import OPTIONS, STORED, check_type
from quorate.protocol.wire.encoding import decode_stored
from quorate.protocol.wire.retry_safety import RetrySafety

resource = Resource("/tasks")

_NUMBER_MAX = 253_402_300_800_000  # As a time, the end of the year 9999.
_MALFORMED = (
    QuorateError, ValueError, TypeError, LookupError, AttributeError, RecursionError,
    msgspec.MsgspecError,
)  # fmt: skip
# The types of the fields of `NewTask` and its records, whose compiled forms have no annotations.
_Text = str | None
_Number = int | None
_Texts = list[str]
_Meta = list[tuple[str, str]]
_Limits = list[tuple[str, int]]
_Policy = tuple[int, tuple[int, int, int, int], _Number, _Number, int]
_Spec = tuple[
    str, str, str, int, _Policy, _Texts, str, int, _Text, _Meta, list[Any] | None, _Text, _Text,
    _Limits, bool, bool, bool, tuple[str, _Texts, _Text] | None, bool, int, bool, None,
    bool,
]  # fmt: skip
_Extras = tuple[
    _Meta, _Text, _Text, _Text, tuple[bytes, str, int, bool] | None, _Text, _Text, _Text, _Texts,
    bool, _Text, bool, None,
]  # fmt: skip
_Task = tuple[str, bytes, _Spec, int, _Number, _Extras | None, None]
_TYPES = msgspec.msgpack.Decoder(
    tuple[str, int, str, list[_Task], list[SavedRun], list[SavedStep], list[DiscardedStep], _Texts]
)


def _read_part(value: object) -> Resubmit:
    try:
        (command,) = codec.unpack_commands([value])
        if not isinstance(command, Resubmit):
            raise field_types.refused(f"must be a part of a workflow, not {command.op}")
        _check_part(command)
    except _MALFORMED as error:
        raise field_types.refused(f"is no part of a workflow: {error}") from None
    return command


def _require(is_valid: object, what: str) -> None:
    if not is_valid:
        raise ValueError(f"invalid {what}")


def _check_part(part: Resubmit) -> None:
    lists = part.tasks, part.runs, part.steps, part.discarded, part.whole
    _require(sum(map(len, lists)) <= RECORDS_MAX, "number of records")
    # The codec checks no types. This round trip raises if a field has a wrong one.
    _TYPES.decode(msgspec.msgpack.encode((part.task_id, part.source, part.error, *lists)))
    _require(part.source > 0, "source")
    _check_sizes(lists)
    for new, run in zip(part.tasks, part.runs, strict=True):
        _check_task(part, new)
        _require(run.status in (FINAL if new.spec.is_child else (FAILED,)), "status")
        _require(0 <= run.attempts <= min(run.deliveries, new.spec.policy.max_attempts), "attempts")
        _require(run.result is None or run.status == COMPLETED, "result")
        _check_value(run.result, run.content_type, is_large=run.is_large)
        _check_value(run.progress, run.progress_content_type, is_large=False)
    for step in part.steps:
        _check_step(step)


def _check_sizes(values: Iterable[object]) -> None:
    for value in values:
        if isinstance(value, tuple):
            _check_sizes(value)
        elif isinstance(value, int):
            _require(abs(value) < _NUMBER_MAX, "number")
        elif value is not None:
            _require(isinstance(value, str | bytes) and len(value) <= PAYLOAD_BYTES_MAX, "size")


def _check_task(part: Resubmit, new: NewTask) -> None:
    extras = new.extras or NO_EXTRAS
    is_child = new.id != part.task_id
    _require(field_types.uuid(new.id) == new.id, "id")
    _require(new.spec.is_child == (extras.parent is not None) == is_child, "parent")
    _require(new.spec.schedule is None or new.run_at_ms is not None, "occurrence")
    _check_options(new.spec, extras)
    _check_value(new.payload, new.spec.content_type, is_large=new.spec.is_large)


def _check_options(spec: TaskSpec, extras: Extras) -> None:
    check_type(spec.type)
    _require(spec.namespace == DEFAULT_NAMESPACE, "namespace")
    _require(FIRST_REPLAY <= spec.replay <= NEWEST_REPLAY, "replay")
    _require(not spec.is_urgent, "urgency")
    _require(not (spec.is_at_most_once and spec.has_steps), "max_attempts")
    spec_as_submitted(spec)  # It raises if `submitted` is too short.
    for option in STORED:
        if (stored := option.stored_in(spec, extras)) != option.unset:
            field_types.check_part(f".{option.name}", option.check, option.show(stored))


def _check_step(step: SavedStep) -> None:
    kind, name = StepKind(step.kind), step.name
    _require(StepStatus(step.status) is not OPEN and step.position > 0, "status of a step")
    _require((kind is StepKind.CANCEL) == (name == CANCEL), "request to cancel")
    _require((kind is StepKind.SIGNAL) == name.startswith(SIGNAL_PREFIX), "signal")
    _require(kind is StepKind.FUNCTION or step.failed_attempts is None, "attempts")
    _require(kind is StepKind.TASK or step.task_id is None, "child")
    _require(kind is StepKind.TASK or not name.startswith(DEPENDENCY_PREFIX), "dependency")
    _require(kind is not StepKind.SLEEP or step.until_ms is not None, "sleep")
    if kind is StepKind.SIGNAL or step.is_message:
        _require(kind is StepKind.SIGNAL and step.result is not None, "signal")
        _require(signal_of(name)[1] > 0, "number of a signal")
    if step.result is not None or step.is_large:
        _check_value(step.result, step.content_type, is_large=step.is_large)
    if step.exception is not None:
        described_exception(step.exception)  # It raises if a response could not show it.


def _check_value(content: bytes | None, content_type: str | None, *, is_large: bool) -> None:
    _require((content is None) == (content_type is None), "value")
    _require(content or not is_large, "value")
    if content is not None and not is_large:
        decode_stored(content, format_of(content_type) or "")  # It raises if that is malformed.


ID = Field("id", field_types.uuid, "The workflow's id.", is_required=True)
PART = Field("part", field_types.Check(_read_part, {}), "Some of its records.", is_required=True)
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
    if any(task.spec.is_at_most_once for task in command.tasks):
        await call.service.check_rules(AT_MOST_ONCE_FROM, "a task that starts at most once")
    return succeeded(await call.service.propose(replace(command, uploaded_by=owner())))


def _read_keys(value: Any) -> tuple[SavedKey, ...]:
    try:
        keys = msgspec.msgpack.decode(value, type=tuple[SavedKey, ...])
        _require(len(keys) <= RECORDS_MAX, "number of keys")
        for key in keys:
            _check_key(key)
    except _MALFORMED as error:
        raise field_types.refused(f"are no keys of a backup: {error}") from None
    return keys


def _check_key(key: SavedKey) -> None:
    _require(field_types.uuid(key.task_id) == key.task_id, "id")
    OPTIONS["queue"].check(key.queue)
    if key.tenant is not None:
        OPTIONS["tenant"].check(key.tenant)
    _require(re.fullmatch("([0-9a-f]{32})?", key.slot) and len(key.digest) in (0, 16), "digest")
    _require(0 <= key.left_ms <= key.period_ms, "period")
    _require((UniqueAmong(key.among) is UniqueAmong.RECENT) == (key.period_ms > 0), "period")
    if key.period_ms:
        OPTIONS["unique"].check(key.period_ms / 1000)


KEYS = Field("keys", field_types.Check(_read_keys, {}), "Their packed digests.", is_required=True)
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


def _read_missing(value: Any) -> tuple[MissingTask, ...]:
    try:
        tasks = msgspec.msgpack.decode(value, type=tuple[MissingTask, ...])
        _require(len(tasks) <= RECORDS_MAX, "number of tasks")
        _check_sizes(tasks)
    except _MALFORMED as error:
        raise field_types.refused(f"are no tasks of a backup: {error}") from None
    return tasks


MISSING = Field(
    "tasks", field_types.Check(_read_missing, {}), "Their packed ids and times.", is_required=True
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
