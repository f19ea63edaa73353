"""`quorate limits`: list the limits that tasks share; set, show, resume or delete one."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, TypeVar

import click

from quorate.base.values.constants import COUNT_MAX
from quorate.cli.commands.calls import ListGroup, client_command, defer_to_subcommand, with_client
from quorate.cli.commands.options import client_options, rate
from quorate.cli.commands.output import Row, print_object, print_row, print_table
from quorate.cli.commands.repeats import Filter
from quorate.client.client import Client
from quorate.client.declarations import LimitSettings
from quorate.client.failover import Object
from quorate.protocol import types
from quorate.runtime.terminal import echo

COLUMNS = ("name", "concurrency", "rate", "per", "in_use", "waiting", "owners")

F = TypeVar("F", bound=Callable[..., Any])

COUNT = click.IntRange(1, COUNT_MAX)


def unset_option(settings: Iterable[str]) -> Callable[[F], F]:
    """The option `--unset`, for these *settings*."""
    choices = click.Choice([name.replace("_", "-") for name in settings])
    return click.option(
        "--unset", type=choices, multiple=True, help="Turn a setting off. Can be repeated."
    )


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
                f"Tasks of the type {use['type']} in the queue {use['queue']} wait for the limit"
                f" {use['name']}, which does not exist. Create it with `quorate apply`.",
                err=True,
            )
        return 0

    return with_client(url, patience, work)


@limits.command("set", short_help="Create or change the limit NAME.")
@click.argument("name")
@click.option("--concurrency", type=COUNT, help="Units that running tasks may use in total.")
@click.option(
    "--rate", type=rate, metavar="COUNT/PERIOD", help="Units that tasks may use in a period."
)
@click.option(
    "--burst", type=COUNT, help="Units that tasks may use in a burst after an idle period."
)
@click.option("--per", type=click.Choice(["tenant"]), help="Give each tenant a separate limit.")
@unset_option(LimitSettings.__annotations__)
@client_options
def set_limit(*, name: str, url: str, patience: float, wants_json: bool, **options: Any) -> int:
    """Create the limit NAME, or change the settings that you name.

    It applies to tasks that are submitted with --limit NAME. Each task uses one unit of the limit,
    unless its submission asks for more.
    """
    changes = changes_in(options)

    async def work(client: Client) -> int:
        _print(await client.set_limit(name, **changes), wants_json=wants_json)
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
    """Delete the limit NAME. This is refused while unfinished tasks name it."""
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


def changes_in(options: Object) -> Object:
    """The settings that the *options* of a `set` command name. Those to turn off are None."""
    changes = {name: value for name, value in options.items() if value not in (None, ())}
    add_burst(changes, "rate", "burst")
    add_burst(changes, "tenant_rate", "tenant_burst")
    for name in set(changes.pop("unset", ())):
        if name.replace("-", "_") in changes:
            raise click.UsageError(f"{name} cannot be both set and unset")
        changes[name.replace("-", "_")] = None
    return changes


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
