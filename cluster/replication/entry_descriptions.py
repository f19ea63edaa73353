"""Describes log entries in human-readable form, without the content of payloads and `meta`."""

from __future__ import annotations

from dataclasses import fields
from typing import Any

from quorate.cluster.codec import LogEntry
from quorate.cluster.state_machine.commands import (
    Command,
    SetTypeOptions,
    Signed,
    Submit,
    SubmitEach,
)
from quorate.cluster.state_machine.new_task import NO_EXTRAS, NewTask, Policy
from quorate.cluster.state_machine.queue_commands import ActOnTasks
from quorate.cluster.state_machine.schedules.commands import PlanSchedules, PutSchedule

STRING_CHARACTERS_MAX = 200  # `describe` truncates longer strings.


def describe(entry: LogEntry) -> dict[str, Any]:
    """The entry as plain values."""
    return {
        "cluster_time_ms": entry.cluster_time_ms,
        "wall_time_ms": entry.wall_time_ms,
        "commands": [
            {"op": _own(command).op, "origin": group.origin, **_described(command)}
            for group in entry.groups
            for command in group.commands
        ],
    }


def _own(command: Command[Any]) -> Command[Any]:
    """Unwrap a `Signed` command. Return any other command unchanged."""
    return command.command if isinstance(command, Signed) else command


def _described(command: Command[Any]) -> dict[str, Any]:
    if isinstance(command, Signed):
        return {**_described(command.command), "by": command.by}
    if isinstance(command, (Submit, SubmitEach)):
        return {"tasks": [_cut(_flat(task)) for task in command.tasks]}
    if isinstance(command, SetTypeOptions):
        options = [_cut(each._asdict()) for each in command.options]
        return {"types": list(command.types), "options": options, "namespace": command.namespace}
    if isinstance(command, ActOnTasks):
        wanted = _cut(command.filter._asdict())
        if command.filter.text is not None:
            wanted["text"] = f"{len(command.filter.text)} characters"
        return {
            "operation_id": command.operation_id,
            "action": command.action.value,
            "filter": wanted,
            "namespace": command.namespace,
        }
    if isinstance(command, PutSchedule):
        return _schedule(command)
    if isinstance(command, PlanSchedules):
        return {"plans": [_cut(plan._asdict()) for plan in command.plans]}
    return _cut({field.name: getattr(command, field.name) for field in fields(command)})


def _schedule(command: PutSchedule) -> dict[str, Any]:
    definition = command.definition
    task = NewTask("", definition.payload, definition.kind, extras=definition.extras)
    return {
        "name": command.name,
        "timing": _cut(definition.timing._asdict()),
        "task": _cut(_flat(task)),
        "overlap": definition.overlap.value,
        "catch_up": definition.catch_up.value,
        "jitter_ms": definition.jitter_ms,
        "namespace": command.namespace,
    }


def _flat(task: NewTask) -> dict[str, Any]:
    values = task._asdict()
    kind = values.pop("kind")._asdict()
    del kind["left_out"]  # This field is a bit mask, which people cannot read.
    del kind["submitted"]  # It only serves to recognize a repeated submission.
    for name in ("limits", "holds_key"):
        if not kind[name]:
            del kind[name]
    extras = values.pop("extras") or NO_EXTRAS
    idempotency = values.pop("idempotency")
    if idempotency is not None:
        values["idempotency_key"] = idempotency.key
    return {**values, **kind, **extras._asdict()}


def _cut(values: dict[str, Any]) -> dict[str, Any]:
    shown = {name: _shown(value) for name, value in values.items() if value is not None}
    if "meta" in shown:
        shown["meta"] = [key for key, _ in values["meta"]]
    return shown


def _shown(value: Any) -> Any:
    if isinstance(value, bytes):
        return f"{len(value)} bytes"
    if isinstance(value, str) and len(value) > STRING_CHARACTERS_MAX:
        return f"{value[:STRING_CHARACTERS_MAX]}… {len(value)} characters"
    if isinstance(value, Policy):
        return value._asdict() | {"backoff": value.backoff._asdict()}
    return [_shown(each) for each in value] if isinstance(value, tuple) else value
