"""`quorate errors`: group failed tasks by their error, and by the step, code or name in it."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import partial
from itertools import chain
from typing import Any

import click

from quorate.cli.commands.calls import client_command
from quorate.cli.commands.filters import (
    IF_COMPENSATED,
    advised_resume,
    as_arguments,
    filter_options,
)
from quorate.cli.commands.listings import limit_options, note_more_groups
from quorate.cli.commands.output import Row, print_table
from quorate.client.calls import PAGE_LIMIT
from quorate.client.client import Client
from quorate.protocol import types
from quorate.runtime.terminal import echo

COLUMNS = ("count", "variant", "types", "tenants", "first_at", "last_at", "last_task_id", "group")
DROP_FIRST = ("last_task_id", "first_at")
_IF_PAUSED = "`quorate task ID` shows how to give a paused step its result, or to let it fail."
_IF_OWING = (
    "If a child has failed in a compensation, and its parent has gone on, finish that with:"
    " quorate resume ID --alone"
)


@click.command("errors")
@filter_options(has_status=False)
@click.option(
    "--sort",
    type=click.Choice(["count", "first", "last"]),
    default="count",
    show_default=True,
    help="Begin with the largest group, the one that began last, or the one that occurred last.",
)
@click.option("--children", is_flag=True, help="Group only the failed children of workflows.")
@limit_options("groups", default=20, most=PAGE_LIMIT)
@client_command
async def list_errors(
    client: Client, *, filters: Any, children: bool, wants_json: bool, **options: Any
) -> int:
    """Group dead letters by their error, with a row for each step, status code or name in it.

    A second table has the failed children of workflows that are unfinished or have failed, and
    those that owe a compensation. A third has the paused workflows and children. With --json, only
    --children and --paused list those.
    """
    read = partial(client.error_groups, **options, **filters)
    replies = [await read(children=children)]
    paused = replies[0].get("paused")
    if replies[0]["groups"] or not paused:
        _print_groups(replies[0], wants_json=wants_json)
    if wants_json:
        if paused:
            echo(f"quorate: --paused lists the tasks that are paused: {paused:,}", err=True)
        return 0
    if "paused" in filters:
        _advise_paused(replies[0], filters, children=children)
        return 0
    if not children:
        replies.append(await read(children=True))
        if replies[1]["groups"]:
            echo("", "Children of workflows:")
            _print_groups(replies[1], wants_json=False)
    if any(reply["groups"] for reply in replies):
        words = as_arguments({**filters, **_selection(replies)})
        echo("", f"When you have fixed the cause of a row: {advised_resume(*words)}", err=True)
        echo(IF_COMPENSATED, err=True)
    if replies[-1]["groups"]:  # These are the children.
        echo(_IF_OWING, err=True)
    if paused:
        reply = await read(children=children, paused=True)
        echo(*[""] * any(each["groups"] for each in replies), "Paused, and waiting for a resume:")
        _print_groups(reply, wants_json=False)
        _advise_paused(reply, filters, children=children)
    return 0


def _advise_paused(reply: types.ErrorGroups, filters: dict[str, Any], *, children: bool) -> None:
    if reply["groups"]:
        words = as_arguments({**filters, "paused": True, **_selection([reply])})
        words += ["--children"] * children
        echo("", _IF_PAUSED, f"When you have fixed the cause: {advised_resume(*words)}", err=True)


def _selection(replies: list[types.ErrorGroups]) -> dict[str, str]:
    """The filters for a row, with a placeholder for each value that differs between the rows."""
    groups = [group for reply in replies for group in reply["groups"]]
    name, *other_names = {group["error_group"] for group in groups}
    if other_names or any(reply["others"] for reply in replies):
        return {"error_group": "GROUP", "error_variant": "VARIANT"}
    variant, *others = {each["error_variant"] for group in groups for each in group["variants"]}
    return {"error_group": name, "error_variant": "VARIANT" if others else variant}


def _print_groups(reply: types.ErrorGroups, *, wants_json: bool) -> None:
    groups = reply["groups"]
    rows: Iterable[Row] = groups if wants_json else chain.from_iterable(map(_rows, groups))
    print_table(rows, COLUMNS, drop_first=DROP_FIRST, wants_json=wants_json)
    if reply["others"]:
        note_more_groups(len(groups), tasks=reply["others"], otherwise="add a filter")


def _rows(group: types.ErrorGroup) -> Iterator[Row]:
    name, variants = group["error_group"], group["variants"]
    for variant in variants:
        yield {
            **variant,
            "group": name,
            "variant": variant["error_variant"],
            "types": _first_and_count(variant["types"], variant["type_count"]),
            "tenants": _first_and_count(variant["tenants"], variant["tenant_count"]),
        }
    if more := group["variant_count"] - len(variants):
        count = group["count"] - sum(variant["count"] for variant in variants)
        yield {"count": count, "variant": f"({more:,} more)", "group": name}


def _first_and_count(names: list[types.NamedCount], count: int) -> str | None:
    if not names:
        return None
    return names[0]["name"] + (f" +{count - 1:,}" if count > 1 else "")
