"""`quorate operations`: list the bulk operations that have not finished, and cancel one."""

from __future__ import annotations

import click

from quorate.cli.commands.calls import (
    ListGroup,
    client_command,
    defer_to_subcommand,
    number_of_tasks,
    with_client,
)
from quorate.cli.commands.options import client_options
from quorate.cli.commands.output import as_json, print_table
from quorate.client.client import Client
from quorate.runtime.terminal import echo

COLUMNS = ("id", "kind", "queue", "type", "done", "total", "over", "held", "by")


@click.group(cls=ListGroup)
@client_options
@click.pass_context
def operations(context: click.Context, *, url: str, patience: float, wants_json: bool) -> int:
    """List the unfinished purges, and the retries, cancellations and deletions by a filter."""
    if defer_to_subcommand(context, url=url, patience=patience, wants_json=wants_json):
        return 0

    async def work(client: Client) -> int:
        running = await client.operations()
        defaults = {"over": None, "held": False, "by": None}
        rows = running if wants_json else [{**defaults, **operation} for operation in running]
        print_table(rows, COLUMNS, wants_json=wants_json)
        return 0

    return with_client(url, patience, work)


@operations.command(short_help="Stop the operation with this ID.")
@click.argument("operation_id", metavar="ID")
@client_command
async def cancel(client: Client, *, operation_id: str, wants_json: bool) -> int:
    """Stop the operation with this ID. The tasks that it has changed stay changed.

    The exit status is 1 if it had finished already.
    """
    operation = await client.cancel_operation(operation_id)
    is_cancelled = operation.get("cancelled", False)
    ending = "was cancelled" if is_cancelled else "had finished already"
    message = f"{operation_id} {ending}; it has changed {number_of_tasks(operation['done'])}"
    echo(as_json(operation) if wants_json else message)
    return 0 if is_cancelled else 1
