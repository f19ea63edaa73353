"""Describes commands for `/cluster/log`, without the content of payloads and `meta`."""

from __future__ import annotations

from dataclasses import fields
from typing import Any

from quorate.base.values.new_task import NO_EXTRAS, NewTask, Policy
from quorate.cluster.state_machine.commands import Command

STRING_CHARACTERS_MAX = 200  # Longer strings are truncated.


def all_fields(command: Command[Any]) -> dict[str, Any]:
    """The description of a command whose fields are all fit to be shown."""
    return summarized({field.name: getattr(command, field.name) for field in fields(command)})


def task_fields(task: NewTask) -> dict[str, Any]:
    """The payload's size and the options of a new task, on one level."""
    values = task._asdict()
    spec = values.pop("spec")._asdict()
    del spec["left_out"]  # This field is a bit mask, which people cannot read.
    del spec["submitted"], spec["implicit"]  # They only serve to recognize a repeated submission.
    del spec["replay"], spec["is_at_most_once"], spec["pauses"]  # No submission has them.
    for name in ("limits", "holds_key", "is_child", "has_steps", "is_large", "is_urgent"):
        if not spec[name]:
            del spec[name]
    extras = (values.pop("extras") or NO_EXTRAS)._asdict()
    extras["depends_on"] = f"{len(extras['depends_on'])} tasks" if extras["depends_on"] else None
    for name in ("runs_anyway", "forwards_output"):
        extras[name] = extras[name] or None  # `summarized` leaves out None, but not False.
    idempotency = values.pop("idempotency")
    if idempotency is not None:
        values["idempotency_key"] = idempotency.key
    return summarized({**values, **spec, **extras})


def summarized(values: dict[str, Any]) -> dict[str, Any]:
    """*values* without those that are None, with the size of bytes and the keys of `meta`."""
    summary = {name: _summarize_value(value) for name, value in values.items() if value is not None}
    if "meta" in summary:
        summary["meta"] = [key for key, _ in values["meta"]]
    return summary


def _summarize_value(value: Any) -> Any:
    if isinstance(value, bytes):
        return f"{len(value)} bytes"
    if isinstance(value, str) and len(value) > STRING_CHARACTERS_MAX:
        return f"{value[:STRING_CHARACTERS_MAX]}… {len(value)} characters"
    if isinstance(value, Policy):
        return value._asdict() | {"backoff": value.backoff._asdict()}
    return [_summarize_value(item) for item in value] if isinstance(value, tuple) else value
