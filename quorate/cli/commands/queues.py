"""`quorate queues`: list queues; limit, pause, resume or purge one."""

from __future__ import annotations

from typing import Any

import click

from quorate.base.values.constants import LENGTH_MAX, WEIGHT_MAX
from quorate.cli.commands.calls import (
    ListGroup,
    check_strict,
    client_command,
    cluster_name,
    confirm,
    defer_to_subcommand,
    follow_operation,
    strict_option,
    wait_option,
    with_client,
    yes_option,
)
from quorate.cli.commands.limits import COUNT, changes_in, format_rates, unset_option
from quorate.cli.commands.options import client_options, named_number, rate
from quorate.cli.commands.output import print_object, print_table
from quorate.client.client import Client
from quorate.client.declarations import QueueSettings

WAITING = ("pending", "scheduled", "blocked", "retrying")
ENDED = ("completed", "failed", "cancelled", "expired")
COLUMNS = ("name", "paused", *WAITING, "processing", *ENDED, "oldest_seconds", "wanted_slots")
DROP_FIRST = (
    "blocked",
    "expired",
    "cancelled",
    "wanted_slots",
    "oldest_seconds",
    "scheduled",
    "retrying",
)


@click.group("queues", cls=ListGroup)
@client_options
@click.pass_context
def queues(context: click.Context, *, url: str, patience: float, wants_json: bool) -> int:
    """List the queues, with the number of their tasks in each status.

    A queue is listed if it has tasks or settings, or is paused. Its wanted slots are its running
    tasks, and those that could start now if there were enough workers.
    """
    if defer_to_subcommand(context, url=url, patience=patience, wants_json=wants_json):
        return 0

    async def work(client: Client) -> int:
        queues = await client.queues()
        rows = queues if wants_json else [{**queue, **queue["depth"]} for queue in queues]
        print_table(rows, COLUMNS, drop_first=DROP_FIRST, wants_json=wants_json)
        return 0

    return with_client(url, patience, work)


@queues.command("set", short_help="Set the limits of the queue NAME.")
@click.argument("name")
@click.option("--max-concurrency", type=COUNT, help="How many tasks may run at once.")
@click.option(
    "--rate", type=rate, metavar="COUNT/PERIOD", help="How many tasks may start in a period."
)
@click.option("--burst", type=COUNT, help="How many tasks may start at once after an idle period.")
@click.option(
    "--max-length", type=click.IntRange(1, LENGTH_MAX), help="How many tasks may wait in the queue."
)
@click.option(
    "--weight",
    type=click.IntRange(1, WEIGHT_MAX),
    help="This queue's relative share of a worker that serves several queues.",
)
@click.option(
    "--tenant-concurrency", type=COUNT, help="How many tasks of each tenant may run at once."
)
@click.option(
    "--tenant-rate",
    type=rate,
    metavar="COUNT/PERIOD",
    help="How many tasks of each tenant may start in a period.",
)
@click.option(
    "--tenant-burst",
    type=COUNT,
    help="How many tasks of each tenant may start at once after an idle period.",
)
@click.option(
    "--tenant-weight",
    "tenant_weights",
    type=named_number,
    metavar="NAME=N",
    multiple=True,
    help="A tenant's share of task starts, relative to a tenant of weight 1. Can be repeated.",
)
@unset_option(QueueSettings.__annotations__)
@click.option("--reset", is_flag=True, help="Remove all settings.")
@client_options
def set_queue(
    *, name: str, reset: bool, url: str, patience: float, wants_json: bool, **options: Any
) -> int:
    """Set limits of the queue NAME. The settings that you do not name are kept."""
    settings = changes_in(options)
    if reset == bool(settings):
        raise click.UsageError("give at least one setting, or only --reset")
    if reset:
        settings = dict.fromkeys(QueueSettings.__annotations__)
    elif weights := settings.get("tenant_weights"):
        settings["tenant_weights"] = dict(weights)

    async def work(client: Client) -> int:
        queue = await client.set_queue(name, **settings)
        fields = queue if wants_json else {"name": name, **format_rates(queue["settings"])}
        print_object(fields, wants_json=wants_json)
        return 0

    return with_client(url, patience, work)


@queues.command()
@click.argument("name")
@client_command
async def pause(client: Client, *, name: str, wants_json: bool) -> int:
    """Pause the queue NAME: its waiting tasks do not start. Running tasks continue."""
    await client.pause_queue(name)
    print_object(await client.queue(name), wants_json=wants_json)
    return 0


@queues.command()
@click.argument("name")
@client_command
async def resume(client: Client, *, name: str, wants_json: bool) -> int:
    """Resume the paused queue NAME."""
    await client.resume_queue(name)
    print_object(await client.queue(name), wants_json=wants_json)
    return 0


@queues.command(short_help="Delete all waiting tasks of the queue NAME.")
@click.argument("name")
@yes_option
@wait_option
@strict_option
@client_options
def purge(
    *,
    name: str,
    yes: bool,
    is_strict: bool,
    waits: bool,
    url: str,
    patience: float,
    wants_json: bool,
) -> int:
    """Delete all waiting tasks of the queue NAME permanently.

    Running tasks continue, and so do those whose handlers have added steps.
    """
    check_strict(is_strict=is_strict, waits=waits)
    if not yes:
        confirm(
            f"Delete all waiting tasks of {name}?", cluster=with_client(url, patience, cluster_name)
        )

    async def work(client: Client) -> int:
        operation_id = await client.purge_queue(name)
        return await follow_operation(
            client, operation_id, "deleted", waits=waits, wants_json=wants_json, is_strict=is_strict
        )

    return with_client(url, patience, work)
