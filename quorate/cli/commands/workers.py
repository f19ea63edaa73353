"""`quorate workers`: list workers, or drain one."""

from __future__ import annotations

import click

from quorate.cli.commands.calls import ListGroup, client_command, defer_to_subcommand, with_client
from quorate.cli.commands.options import client_options
from quorate.cli.commands.output import as_json, print_table
from quorate.client.client import Client
from quorate.runtime.terminal import echo
from quorate.runtime.wording import format_count

COLUMNS = ("id", "name", "status", "node", "queues", "slots", "current_tasks", "tasks_processed")
# These columns are shown only if at least one worker has a value in them.
OPTIONAL_COLUMNS = ("async_slots", "blocked_slots", "held_back", "code_version")


@click.group("workers", cls=ListGroup)
@click.option("--active", "wants_active", is_flag=True, help="Only workers that accept tasks.")
@client_options
@click.pass_context
def workers(
    context: click.Context, *, wants_active: bool, url: str, patience: float, wants_json: bool
) -> int:
    """List the connected workers, and those that were lost recently."""
    if defer_to_subcommand(context, url=url, patience=patience, wants_json=wants_json):
        return 0

    async def work(client: Client) -> int:
        rows = await client.workers()
        if wants_active:
            rows = [row for row in rows if row["status"] == "active"]
        drop_first = ("async_slots", "queues", "slots", "tasks_processed", "node", "current_tasks")
        optional = [name for name in OPTIONAL_COLUMNS if any(row.get(name) for row in rows)]
        print_table(rows, (*COLUMNS, *optional), drop_first=drop_first, wants_json=wants_json)
        return 0

    return with_client(url, patience, work)


@workers.command()
@click.argument("worker_id", metavar="ID")
@client_command
async def drain(client: Client, *, worker_id: str, wants_json: bool) -> int:
    """Give the worker with this ID no new tasks. It finishes its running tasks."""
    running = (await client.drain(worker_id))["current_tasks"]
    if wants_json:
        echo(as_json({"id": worker_id, "current_tasks": running}))
        return 0
    echo(f"{worker_id} gets no new tasks; {format_count(len(running), 'task')} still running")
    return 0
