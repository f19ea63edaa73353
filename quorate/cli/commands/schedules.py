"""`quorate schedules`: list schedules, or change one."""

from __future__ import annotations

import click

from quorate.cli.commands.calls import ListGroup, client_command, defer_to_subcommand, with_client
from quorate.cli.commands.options import client_options
from quorate.cli.commands.output import print_object, print_row, print_table
from quorate.client.client import Client
from quorate.client.failover import Object
from quorate.protocol import types
from quorate.runtime.terminal import echo

COLUMNS = (
    "name",
    "cron",
    "every",
    "timezone",
    "paused",
    "next_at",
    "last_at",
    "last_status",
    "submitted",
    "missed",
    "skipped",
    "owners",
)
DROP_FIRST = ("owners", "submitted", "timezone", "last_at", "every", "skipped", "missed")


@click.group("schedules", cls=ListGroup)
@client_options
@click.pass_context
def schedules(context: click.Context, *, url: str, patience: float, wants_json: bool) -> int:
    """List the schedules, with their next due time and last task."""
    if defer_to_subcommand(context, url=url, patience=patience, wants_json=wants_json):
        return 0

    async def work(client: Client) -> int:
        listed = await client.schedules()
        rows = listed if wants_json else [_row(schedule) for schedule in listed]
        print_table(rows, COLUMNS, drop_first=DROP_FIRST, wants_json=wants_json)
        return 0

    return with_client(url, patience, work)


@schedules.command()
@click.argument("name")
@client_command
async def show(client: Client, *, name: str, wants_json: bool) -> int:
    """Show the schedule NAME, with its next five due times."""
    print_object(await client.schedule(name), wants_json=wants_json)
    return 0


@schedules.command()
@click.argument("name")
@click.option("--note", help="Why the schedule is paused.")
@client_command
async def pause(client: Client, *, name: str, note: str | None, wants_json: bool) -> int:
    """Pause the schedule NAME: it submits no tasks until it is resumed."""
    print_object(await client.pause_schedule(name, note=note), wants_json=wants_json)
    return 0


@schedules.command()
@click.argument("name")
@client_command
async def resume(client: Client, *, name: str, wants_json: bool) -> int:
    """Resume the paused schedule NAME."""
    print_object(await client.resume_schedule(name), wants_json=wants_json)
    return 0


@schedules.command()
@click.argument("name")
@client_command
async def run(client: Client, *, name: str, wants_json: bool) -> int:
    """Submit a task of the schedule NAME now, and show the task.

    If its last run is a dead letter, that run is resumed instead, so that no work is done twice.
    """
    task = await client.run_schedule(name)
    if task.get("resumed"):
        echo(f"quorate: the last run, {task['id']}, had failed, and was resumed", err=True)
    print_object(task, wants_json=wants_json)
    return 0


@schedules.command()
@click.argument("name")
@client_command
async def delete(client: Client, *, name: str, wants_json: bool) -> int:
    """Delete the schedule NAME. Its tasks are kept."""
    await client.delete_schedule(name)
    print_row({"name": name, "change": "deleted"}, wants_json=wants_json)
    return 0


def _row(schedule: types.Schedule) -> Object:
    last = schedule["last"]
    moments = schedule["next"]
    return {
        **schedule,
        "next_at": moments[0] if moments else None,
        "last_at": last and last["at"],
        "last_status": last and last["status"],
    }
