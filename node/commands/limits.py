"""`quorate limits`: list the limits that tasks share; set, show, resume or delete one."""

from __future__ import annotations

import shlex
from typing import Any

import click

from quorate.client.client import Client
from quorate.client.errors import LimitUnknown
from quorate.client.failover import Object
from quorate.cluster.constants import COUNT_MAX
from quorate.node.commands.calls import ListGroup, client_command, defer_to_subcommand, with_client
from quorate.node.commands.options import client_options, rate
from quorate.node.commands.output import Row, print_object, print_row, print_table
from quorate.node.commands.repeats import Filter
from quorate.protocol import types
from quorate.runtime.terminal import echo

COLUMNS = ("name", "concurrency", "rate", "per", "in_use", "waiting", "owners")
SETTINGS = ("concurrency", "rate", "per")

COUNT = click.IntRange(1, COUNT_MAX)


@click.group("limits", cls=ListGroup)
@client_options
@click.pass_context
def limits(context: click.Context, *, url: str, patience: float, wants_json: bool) -> int:
    """List the limits, and how much of each is in use."""
    if defer_to_subcommand(context, url=url, patience=patience, wants_json=wants_json):
        return 0

    async def work(client: Client) -> int:
        listed = await client.limits()
        rows = listed if wants_json else map(_row, listed)
        columns = (*COLUMNS, "paused") if any(limit["pauses"] for limit in listed) else COLUMNS
        print_table(rows, columns, wants_json=wants_json)
        for use in (await client.call("limits", {"limit": 1}))["unknown"]:
            echo(
                f"Tasks of the type {use['type']} in the queue {use['queue']} name the limit"
                f" {use['name']}, which does not exist, so it does not limit them.",
                err=True,
            )
        return 0

    return with_client(url, patience, work)


@limits.command("set", short_help="Create or replace the limit NAME.")
@click.argument("name")
@click.option("--concurrency", type=COUNT, help="Units that running tasks may use in total.")
@click.option(
    "--rate", type=rate, metavar="COUNT/PERIOD", help="Units that tasks may use in a period."
)
@click.option(
    "--burst", type=COUNT, help="Units that tasks may use in a burst after an idle period."
)
@click.option("--per", type=click.Choice(["tenant"]), help="Give each tenant a separate limit.")
@client_options
def set_limit(*, name: str, url: str, patience: float, wants_json: bool, **options: Any) -> int:
    """Create or replace the limit NAME.

    It applies to tasks that are submitted with --limit NAME. Each task uses one unit of the limit,
    unless its submission asks for more.
    """
    add_burst(options, "rate", "burst")

    async def work(client: Client) -> int:
        try:
            before: Row = await client.limit(name)
        except LimitUnknown:
            before = {}
        _print(await client.set_limit(name, **options), wants_json=wants_json)
        report_removed({setting: before.get(setting) for setting in SETTINGS}, options)
        return 0

    return with_client(url, patience, work)


@limits.command()
@click.argument("name")
@client_command
async def show(client: Client, *, name: str, wants_json: bool) -> int:
    """Show the limit NAME, and how much of it is in use."""
    _print(await client.limit(name), wants_json=wants_json)
    return 0


@limits.command()
@click.argument("name")
@client_command
async def delete(client: Client, *, name: str, wants_json: bool) -> int:
    """Delete the limit NAME. Tasks that refer to it are no longer limited by it."""
    await client.delete_limit(name)
    print_row({"name": name, "change": "deleted"}, wants_json=wants_json)
    return 0


@limits.command()
@click.argument("name")
@click.option("--tenant", cls=Filter, help="End only the pause of this tenant.")
@client_command
async def resume(client: Client, *, name: str, tenant: str | None, wants_json: bool) -> int:
    """End the pauses of the limit NAME that handlers have asked for."""
    _print(await client.resume_limit(name, tenant=tenant), wants_json=wants_json)
    return 0


def add_burst(settings: Object, rate_name: str, burst_name: str) -> None:
    """Move the burst option from the top level of *settings* into the rate setting."""
    burst = settings.pop(burst_name, None)
    if burst is None:
        return
    if settings.get(rate_name) is None:
        names = (f"--{name.replace('_', '-')}" for name in (burst_name, rate_name))
        raise click.UsageError(" needs ".join(names))
    settings[rate_name] = {**settings[rate_name], "burst": burst}


def format_rates(settings: Row) -> Object:
    """The settings of a queue or limit, with rates as readable text."""
    return {
        name: _format_rate(value) if name in ("rate", "tenant_rate") and value else value
        for name, value in settings.items()
    }


def report_removed(before: Row, after: Row) -> None:
    """Print the settings that a `set` command has removed, as the options that restore them."""
    kept = _as_options(after)
    removed = [
        f"--{name.replace('_', '-')} {shlex.quote(f'{prefix}{value}')}"
        for (name, prefix), value in _as_options(before).items()
        if (name, prefix) not in kept
        if not (value == 1 and name.endswith(("burst", "weight")))  # 1 is their default.
    ]
    if removed:
        echo(f"Removed these settings: {' '.join(removed)}", err=True)


def _as_options(settings: Row) -> dict[tuple[str, str], object]:
    """Map (option name, prefix of its value) to the value. The prefix is `TENANT=` or empty."""
    options: dict[tuple[str, str], object] = {}
    for name, value in settings.items():
        if name == "tenant_weights":
            options |= {("tenant_weight", f"{tenant}="): weight for tenant, weight in value.items()}
        elif name.endswith("rate") and value:
            options[name, ""] = f"{value['count']}/{value['seconds']}"
            options[name.replace("rate", "burst"), ""] = value.get("burst")
        else:
            options[name, ""] = value
    return {key: value for key, value in options.items() if value is not None}


def _row(limit: types.Limit) -> Object:
    pauses = limit["pauses"]
    if not pauses:
        paused = None
    elif limit["per"] is None:
        paused = f"until {limit['paused_until']}"
    else:
        paused = "for 1 tenant" if pauses == 1 else f"for {pauses} tenants"
    return format_rates(limit) | {"paused": paused}


def _format_rate(setting: types.Rate) -> str:
    text = f"{setting['count']} in {setting['seconds']} s"
    return text if setting["burst"] == 1 else f"{text}, {setting['burst']} at once"


def _print(limit: types.Limit, *, wants_json: bool) -> None:
    print_object(limit if wants_json else format_rates(limit), wants_json=wants_json)
