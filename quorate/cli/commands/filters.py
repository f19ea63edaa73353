"""Filter options for the commands that list or change many tasks."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterable, Mapping
from functools import wraps
from typing import Any

import click

from quorate.cli.commands.options import combine
from quorate.cli.commands.repeats import Filter
from quorate.client.submissions import without_none

IF_COMPENSATED = (
    "It takes the failed children that match too. It leaves out workflows that have compensated,"
    " and prints the command for those."
)

_DATE = "TIME"  # An RFC 3339 timestamp such as 2030-01-31T12:00:00Z, a date, or an age.
_STATUS = click.option(
    "--status",
    cls=Filter,
    type=str.lower,
    metavar="STATUS",
    help="Only tasks with this status: waiting (or pending), running (or processing), retrying,"
    " scheduled, blocked, completed, failed, cancelled or expired.",
)
_SIGNAL = click.option(
    "--signal", cls=Filter, metavar="NAME", help="Only tasks that wait for this signal."
)
_LIMIT = click.option(
    "--needs-limit", cls=Filter, metavar="NAME", help="Only unfinished tasks with this limit."
)
_OPTIONS = (
    click.option("--queue", cls=Filter, help="Only tasks in this queue."),
    click.option("--type", cls=Filter, help="Only tasks of this type."),
    click.option(
        "--worker", cls=Filter, help="Only tasks whose current or last worker has this id."
    ),
    click.option(
        "--code-version",
        cls=Filter,
        help="Only tasks whose last run used this version of the code.",
    ),
    click.option("--schedule", cls=Filter, help="Only tasks that this schedule submitted."),
    click.option(
        "--tenant", cls=Filter, help="Only tasks of this tenant, and those derived from them."
    ),
    click.option("--key", cls=Filter, help="Only tasks with this ordering key."),
    click.option(
        "--origin", cls=Filter, metavar="ID", help="Only tasks that this task's handler submitted."
    ),
    click.option("--parent", cls=Filter, metavar="ID", help="Only the children of this task."),
    click.option(
        "--paused",
        is_flag=True,
        help="Only tasks that are paused, or that wait for a paused step or descendant.",
    ),
    click.option(
        "--meta",
        metavar="NAME=VALUE",
        multiple=True,
        help="Only tasks with this entry in their metadata; can be repeated.",
    ),
    click.option(
        "--argument",
        "arguments",
        metavar="NAME=VALUE",
        multiple=True,
        help="Only tasks whose data has a field with this value, at any depth; can be repeated.",
    ),
    click.option(
        "--text", cls=Filter, help="Only tasks with this text in their data, result or error."
    ),
    click.option(
        "--error-group",
        cls=Filter,
        help="Only tasks whose error is in this group, as `quorate errors` shows it. If you give"
        " a whole error message, its status code or name must match too.",
    ),
    click.option(
        "--error-variant", cls=Filter, help="Only tasks whose error has this step, code or name."
    ),
    click.option(
        "--created-after",
        cls=Filter,
        metavar=_DATE,
        help="Only tasks submitted at this time or later: 2030-01-31T12:00:00+01:00, 2030-01-31 for"
        " the start of that day in UTC, or an age such as 7d, 12h, 30m or 90s.",
    ),
    click.option(
        "--created-before", cls=Filter, metavar=_DATE, help="Only tasks submitted before this time."
    ),
    click.option(
        "--finished-after",
        cls=Filter,
        metavar=_DATE,
        help="Only tasks that ended at this time or later.",
    ),
    click.option(
        "--finished-before",
        cls=Filter,
        metavar=_DATE,
        help="Only tasks that ended before this time, such as 7d.",
    ),
)
_PAIRS = {"meta": "meta", "arguments": "argument"}  # The flags of the NAME=VALUE filters.
_NAMES = (
    "status",
    "queue",
    "type",
    "worker",
    "code_version",
    "meta",
    "text",
    "arguments",
    "error_group",
    "error_variant",
    "schedule",
    "tenant",
    "key",
    "origin",
    "parent",
    "signal",
    "needs_limit",
    "created_after",
    "created_before",
    "finished_after",
    "finished_before",
)


def filter_options(
    *, has_status: bool = True
) -> Callable[[Callable[..., int]], Callable[..., int]]:
    """Add the options. The command gets their values as one dict, `filters`."""

    def add(command: Callable[..., int]) -> Callable[..., int]:
        @wraps(command)
        def with_filters(**arguments: Any) -> int:
            filters = {name: arguments.pop(name, None) for name in _NAMES}
            filters |= {name: _parse_pairs(flag, filters[name]) for name, flag in _PAIRS.items()}
            filters["paused"] = arguments.pop("paused") or None
            arguments["filters"] = without_none(filters)
            return command(**arguments)

        options = (_STATUS, _SIGNAL, _LIMIT, *_OPTIONS) if has_status else _OPTIONS
        return combine(*options)(with_filters)

    return add


def as_arguments(filters: Mapping[str, Any]) -> list[str]:
    """Convert *filters* back to command-line arguments."""
    pairs = [(name, value) for name, value in filters.items() if name not in _PAIRS]
    for field, flag in _PAIRS.items():
        pairs += [(flag, f"{name}={value}") for name, value in filters.get(field, {}).items()]
    words = [word for name, value in pairs for word in (f"--{name.replace('_', '-')}", value)]
    return [word for word in words if word is not True]  # A flag has no value.


def advised_resume(*words: str) -> str:
    """The command that repairs the tasks which *words* select. It is safe for plain tasks too."""
    return shlex.join(["quorate", "resume", *words])


def _parse_pairs(flag: str, pairs: Iterable[str]) -> dict[str, str] | None:
    entries: dict[str, str] = {}
    for pair in pairs:
        name, equals, value = pair.partition("=")
        if not equals:
            raise click.BadOptionUsage(flag, f"--{flag} {pair}: it must be NAME=VALUE")
        if entries.setdefault(name, value) != value:
            raise click.BadOptionUsage(flag, f"--{flag} {name} has two values")
    return entries or None
