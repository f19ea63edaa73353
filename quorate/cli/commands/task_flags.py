"""The flags of `quorate submit` that set a task's options, made from the table of options.

An option's JSON Schema decides how its flag is written. The node validates the values.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Mapping
from typing import Any

import click

from quorate.cli.commands.options import F, Number, combine, share
from quorate.protocol.validation.task_options import OF_USERS, OPTIONS, Option

Schema = Mapping[str, Any]


def _notification(text: str) -> dict[str, Any]:
    type_, has_statuses, statuses = text.rpartition("=")
    if not has_statuses:
        return {"type": text}
    return {"type": type_, "on": statuses.replace(",", " ").split()}


# Settings that do not follow from an option's schema.
_SPECIAL: Mapping[str, Mapping[str, Any]] = {
    "id": {"metavar": "UUID"},
    "origin": {"metavar": "ID"},
    "run_at": {"metavar": "TIME"},
    "debounce_at": {"metavar": "TIME"},
    "priority": {"metavar": "low|normal|high|critical|0-9"},
    "unique": {"metavar": "waiting|unfinished|SECONDS"},
    "limits": {"type": share, "metavar": "NAME[=N]"},
    "depends_on": {"metavar": "ID"},
    "notify": {"type": _notification, "multiple": False, "metavar": "TYPE[=STATUS,...]"},
}
# For these options, the table describes a JSON object, a list or a response, and not the flag.
_HELP: Mapping[str, str] = {
    "id": "A UUID of your choice for the task. If you repeat the command with the same id, data "
    "and options, you get the existing task.",
    "queue": "Queue of the task; by default that of its type, or `default`.",
    "backoff": "One setting of the exponential backoff between attempts, such as initial=10. The "
    "defaults are initial=5 and max=3600 (in seconds), multiplier=2 and jitter=0.1.",
    "requires": "A tag that the worker must have.",
    "meta": "An entry of your own metadata, which is stored with the task and sent to its worker.",
    "idempotency_key": "If you repeat the command with the same key, data and options, you get "
    "the existing task. By default, a key is remembered for 24 hours. It matches only in the "
    "queues that the token may see.",
    "key_on_failure": "What later tasks with the same --key do if this task fails in all attempts: "
    "continue (the default), or hold until this task is retried or deleted.",
    "limits": "A limit that applies to the task. The task uses N of its units, by default 1. "
    "Unless a handler declares the type here, these replace the limits of the type.",
    "unique": "Submit nothing if an equal task is waiting, is unfinished, or was submitted in the "
    "last SECONDS, and print that task's id. Equal tasks have the same type, queue, tenant and "
    "data. The period ends early if that task is cancelled or deleted.",
    "unique_key": "With --unique or --debounce: compare this text instead of the data.",
    "debounce_max": "With --debounce: the longest wait in seconds after the first submission.",
    "debounce_version": "With --debounce: a number that grows with each change. Only a higher "
    "version replaces data that has a version.",
    "debounce_at": "With --debounce: when the change was made, by default now. Without versions, "
    "the later change wins.",
    "depends_on": "Block the task until the existing task with this id has completed.",
    "on_dependency": "What happens if a task in --depends-on does not complete: cancel this task "
    "(the default), or run it when all of them have ended.",
    "notify": "When the task ends, submit a callback: a task of this type, whose data describes "
    "the outcome. TYPE=failed,expired does so only for these statuses.",
}


def flags_except(left_out: Collection[str]) -> Callable[[F], F]:
    """Add a flag for each other task option. `chosen_options` converts their values."""
    flags = []
    for option in OF_USERS:
        if option.name not in left_out:
            settings = {**_settings(option.check.schema), **_SPECIAL.get(option.name, {})}
            text = _help(option) + (" Can be repeated." if settings.get("multiple") else "")
            flags.append(click.option(flag_of(option.name), option.name, help=text, **settings))
    return combine(*flags)


def task_flags(function: F) -> F:
    """Add a flag for each task option."""
    return flags_except(())(function)


def flag_of(name: str) -> str:
    """The flag for the option *name*."""
    return "--limit" if name == "limits" else f"--{name.replace('_', '-')}"


def chosen_options(flags: Mapping[str, Any]) -> dict[str, Any]:
    """The options that the user has set, as arguments for `Submission`."""
    chosen = {name: value for name, value in flags.items() if value not in (None, ())}
    for name, value in chosen.items():
        if isinstance(value, tuple):
            is_object = OPTIONS[name].check.schema["type"] == "object"
            chosen[name] = dict(value) if is_object else list(value)
    return chosen


def _help(option: Option[Any]) -> str:
    def as_flag(quoted: re.Match[str]) -> str:
        return flag_of(quoted[1]) if quoted[1] in OPTIONS else quoted[1]

    return _HELP.get(option.name) or re.sub(r"`(\w+)`", as_flag, option.description)


def _settings(schema: Schema) -> dict[str, Any]:
    match schema.get("type"):
        case "array":
            return {"type": _type_of(schema["items"]), "multiple": True}
        case "object":
            names = "|".join(schema.get("properties", ["NAME"]))
            return {"type": _Field(schema), "multiple": True, "metavar": f"{names}=VALUE"}
        case "boolean":
            return {"is_flag": True, "default": None}
    return {"type": _type_of(schema)}


def _type_of(schema: Schema) -> Any:
    match schema:
        case {"enum": words}:
            return click.Choice(words)
        case {"type": "integer", "minimum": least, "maximum": most}:
            return click.IntRange(least, most)
        case {"type": "number", "minimum": least, "maximum": most}:
            return Number(least, most)
        case {"anyOf": _}:
            return _word_or_number
    return click.STRING


def _word_or_number(text: str) -> str | float:
    if not text[:1].isdecimal():
        return text
    try:
        return float(text)
    except ValueError:
        raise click.BadParameter(f"{text} is not a number") from None


class _Field(click.types.StringParamType):
    """One field of an option whose value is an object, written as NAME=VALUE."""

    name = "member"

    def __init__(self, schema: Schema) -> None:
        self._schema = schema

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        name, is_pair, text = value.partition("=")
        if not is_pair:
            self.fail(f"{value!r} is not NAME=VALUE", param, ctx)
        properties = self._schema.get("properties", {})
        schema = properties.get(name) or self._schema["additionalProperties"]
        if not schema:
            self.fail(f"{name!r} is not one of {', '.join(properties)}", param, ctx)
        return name, _type_of(schema)(text, param, ctx)
