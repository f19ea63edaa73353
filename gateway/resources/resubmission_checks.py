"""Reads what `quorate resubmit` sends, and refuses whatever cannot have come from a backup.

The client packs these records itself, and the state machine trusts what is in the log. So each
field is checked here, first for its type and then for its value. This module reads no state.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from types import GenericAlias
from typing import Any

import msgspec

from quorate.base.errors import QuorateError
from quorate.base.values.constants import PAYLOAD_BYTES_MAX
from quorate.base.values.new_task import (
    DEFAULT_NAMESPACE,
    NO_EXTRAS,
    Backoff,
    Extras,
    NewTask,
    Notify,
    Policy,
    TaskSpec,
    Unique,
    UniqueAmong,
    spec_as_submitted,
)
from quorate.base.values.payloads import format_of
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
from quorate.cluster.state_machine.resubmitting.keys import SavedKey
from quorate.cluster.state_machine.tasks.forgetting import MissingTask
from quorate.gateway.responses.tasks import described_exception
from quorate.protocol.validation import field_types
from quorate.protocol.validation.task_options import OPTIONS, STORED, check_type
from quorate.protocol.wire.encoding import decode_stored

_NUMBER_MAX = 253_402_300_800_000  # As a time, the end of the year 9999.
_MALFORMED = (
    QuorateError, ValueError, TypeError, LookupError, AttributeError, RecursionError,
    msgspec.MsgspecError,
)  # fmt: skip


def _typed(record: Any, /, **types: object) -> Any:
    """The type of a packed *record*. The import fails unless each of its fields is given a type.

    The record's own annotations cannot serve, because a compiled module loses them.
    """
    assert tuple(types) == record._fields, f"give each field of {record.__name__} its type"
    return GenericAlias(tuple, tuple(types.values()))


# A field of the type None is one that a backup never sets.
# fmt: off
_BACKOFF = _typed(
    Backoff, initial_ms=int, multiplier_thousandths=int, max_ms=int, jitter_thousandths=int,
)
_POLICY = _typed(
    Policy, max_attempts=int, backoff=_BACKOFF, timeout_ms=int | None, ttl_ms=int | None,
    retention_ms=int,
)
_NOTIFY = _typed(Notify, type=str, on=list[str], queue=str | None)
_SPEC = _typed(
    TaskSpec, type=str, content_type=str, queue=str, priority=int, policy=_POLICY,
    requires=list[str], namespace=str, left_out=int, argument=str | None,
    meta=list[tuple[str, str]], submitted=list[Any] | None, schedule=str | None, tenant=str | None,
    limits=list[tuple[str, int]], holds_key=bool, is_child=bool, has_steps=bool,
    notify=_NOTIFY | None, is_large=bool, replay=int, is_urgent=bool, implicit=None,
    is_at_most_once=bool, pauses=bool,
)
_UNIQUE = _typed(Unique, digest=bytes, among=str, period_ms=int, in_queue=bool)
_EXTRAS = _typed(
    Extras, meta=list[tuple[str, str]], traceparent=str | None, submitted_by=str | None,
    key=str | None, unique=_UNIQUE | None, origin=str | None, parent=str | None, step=str | None,
    depends_on=list[str], runs_anyway=bool, origin_tenant=str | None, forwards_output=bool,
    debounce=None,
)
_TASK = _typed(
    NewTask, id=str, payload=bytes, spec=_SPEC, delay_ms=int, run_at_ms=int | None,
    extras=_EXTRAS | None, idempotency=None,
)
# fmt: on
_TASKS = msgspec.msgpack.Decoder(GenericAlias(list, _TASK))
_OTHERS = msgspec.msgpack.Decoder(
    tuple[str, int, str, list[SavedRun], list[SavedStep], list[DiscardedStep], list[str]]
)


def read_part(value: object) -> Resubmit:
    """A part of a workflow, from a packed command."""
    try:
        (command,) = codec.unpack_commands([value])
        if not isinstance(command, Resubmit):
            raise field_types.refused(f"must be a part of a workflow, not {command.op}")
        _check_part(command)
    except _MALFORMED as error:
        raise field_types.refused(f"is no part of a workflow: {error}") from None
    return command


def read_keys(value: Any) -> tuple[SavedKey, ...]:
    """The keys of a backup, from a packed list."""
    try:
        keys = msgspec.msgpack.decode(value, type=tuple[SavedKey, ...])
        _require(len(keys) <= RECORDS_MAX, "number of keys")
        for key in keys:
            _check_key(key)
    except _MALFORMED as error:
        raise field_types.refused(f"are no keys of a backup: {error}") from None
    return keys


def read_missing(value: Any) -> tuple[MissingTask, ...]:
    """The tasks of a backup that the cluster lacks, from a packed list."""
    try:
        tasks = msgspec.msgpack.decode(value, type=tuple[MissingTask, ...])
        _require(len(tasks) <= RECORDS_MAX, "number of tasks")
        _check_sizes(tasks)
    except _MALFORMED as error:
        raise field_types.refused(f"are no tasks of a backup: {error}") from None
    return tasks


def _require(is_valid: object, what: str) -> None:
    if not is_valid:
        raise ValueError(f"invalid {what}")


def _check_part(part: Resubmit) -> None:
    others = part.runs, part.steps, part.discarded, part.whole
    lists = part.tasks, *others
    _require(sum(map(len, lists)) <= RECORDS_MAX, "number of records")
    # The codec checks no types. These round trips raise if a field has a wrong one.
    _TASKS.decode(msgspec.msgpack.encode(part.tasks))
    _OTHERS.decode(msgspec.msgpack.encode((part.task_id, part.source, part.error, *others)))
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
    _require(spec.is_child or not spec.pauses, "pause")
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
