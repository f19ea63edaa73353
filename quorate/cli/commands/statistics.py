"""`quorate types` and `quorate tenants`: failures and durations of the last week."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import click

from quorate.cli.commands.calls import client_command
from quorate.cli.commands.listings import limit_options, note_more_groups
from quorate.cli.commands.options import combine
from quorate.cli.commands.output import Row, print_table
from quorate.cli.commands.repeats import Filter
from quorate.client.calls import PAGE_LIMIT
from quorate.client.client import Client
from quorate.gateway.statistics.window import RANGES
from quorate.runtime.terminal import echo
from quorate.runtime.wording import format_ms

FIGURES = ("completed", "failed", "failure_rate", "wait", "wait_p95", "run", "run_p95")
DROP_FIRST = ("wait_p95", "failed", "first_seen", "wait", "run_p95")


_selection_options = combine(
    click.argument("name", required=False),
    click.option(
        "--range",
        type=click.Choice(RANGES),
        default="24h",
        show_default=True,
        help="How far to look back.",
    ),
    click.option("--queue", cls=Filter, help="Only tasks in this queue."),
)


@click.command()
@_selection_options
@limit_options("types", default=100, most=PAGE_LIMIT)
@client_command
async def types(client: Client, *, name: str | None, wants_json: bool, **selection: Any) -> int:
    """List the busiest task types, and what has changed with their newest code version.

    With NAME, list the code versions of that type. `wait` and `run` are medians. The failure rate
    counts attempts, also those that were retried. `refused_starts` counts the runs whose data or
    saved steps were incompatible with the worker's code.
    """
    reply = await client.type_statistics(name, **selection)
    rows: Sequence[Row] = reply["types"]
    columns = ["type", *FIGURES]
    if name is not None and rows and not wants_json:
        # Show the versions of this one type in its place. Without any, its own row remains.
        newest, *older = rows[0]["versions"] or rows
        rows = [{**newest, "change": rows[0]["change"]}, *older]
        columns[:1] = "code_version", "first_seen"
    if any(row.get("change") for row in rows):
        columns.append("change")
    _print(reply, rows, columns, wants_json=wants_json)
    _note_others(reply, len(reply["types"]), selection["limit"])
    return 0


@click.command("list", short_help="List the busiest, or show one. This is the default command.")
@_selection_options
@limit_options("tenants", default=100, most=PAGE_LIMIT)
@client_command
async def tenants(client: Client, *, name: str | None, wants_json: bool, **selection: Any) -> int:
    """List the busiest tenants, or show the tenant NAME. `wait` and `run` are medians."""
    reply = await client.tenant_statistics(name, **selection)
    _print(reply, reply["tenants"], ("tenant", *FIGURES), wants_json=wants_json)
    _note_others(reply, len(reply["tenants"]), selection["limit"])
    return 0


def _print(reply: Row, rows: Sequence[Row], columns: Sequence[str], *, wants_json: bool) -> None:
    if wants_json:
        print_table(rows, columns, wants_json=True)
    elif rows:
        if any(row["refused_starts"] for row in rows):
            columns = [*columns, "refused_starts"]
        others = [{columns[0]: "(others)", **reply["other"]}] if reply["other"] else []
        print_table(map(_format_row, [*rows, *others]), columns, drop_first=DROP_FIRST)
    else:
        echo(f"no such tasks have run in the last {reply['range']}")


def _note_others(reply: Row, count: int, limit: int) -> None:
    if reply["other"] and count == limit:
        note_more_groups(count, otherwise="give a NAME, --queue or a shorter --range")
    elif reply["other"]:
        echo("quorate: there were more, but the cluster keeps only the busiest by name", err=True)


def _format_row(row: Row) -> Row:
    cells = {**row, "change": row.get("change") and _format_change(row["change"])}
    if row["attempts"]:
        cells["failure_rate"] = f"{row['failure_rate']:.1%}"
        for name in ("wait", "run"):
            cells[name] = format_ms(1000 * row[name]["median_seconds"], with_tenths=True)
            cells[f"{name}_p95"] = format_ms(1000 * row[name]["p95_seconds"], with_tenths=True)
    return cells


def _format_change(change: Row) -> str:
    ratios = f"median x{change['run_median_ratio']:.2f}, p95 x{change['run_p95_ratio']:.2f}"
    verdicts = {
        "failing": f"fails more ({change['failure_rate_difference']:+.1%})",
        "slower": f"slower ({ratios})",
        "faster": f"faster ({ratios})",
    }
    verdict = verdicts.get(change["verdict"], change["verdict"].replace("_", " "))
    return f"{change['code_version'] or 'no version'}: {verdict}"
