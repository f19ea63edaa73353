"""`quorate dlq`: list, resume and delete dead letters, the tasks that failed in all attempts."""

from __future__ import annotations

from functools import partial
from typing import Any

import click

from quorate.cli.commands.calls import (
    ListGroup,
    client_command,
    defer_to_subcommand,
    with_client,
    yes_option,
)
from quorate.cli.commands.listings import limit_options, print_pages
from quorate.cli.commands.options import client_options
from quorate.cli.commands.repeats import Filter
from quorate.cli.commands.resume import retry
from quorate.cli.commands.task_actions import apply_to, confirm_children, delete_one
from quorate.client.client import Client
from quorate.client.submissions import without_none

COLUMNS = ("id", "type", "queue", "attempts", "finished_at", "error")
DROP_FIRST = ("queue", "attempts", "finished_at")


def _filters(**options: str | None) -> Any:
    return without_none(options)


queue_option = click.option("--queue", cls=Filter, help="Only tasks in this queue.")
type_option = click.option("--type", "type_", cls=Filter, help="Only tasks of this type.")


@click.group("dlq", cls=ListGroup)
@queue_option
@type_option
@limit_options("dead letters")
@client_options
@click.pass_context
def dlq(
    context: click.Context,
    *,
    queue: str | None,
    type_: str | None,
    limit: int,
    url: str,
    patience: float,
    wants_json: bool,
) -> int:
    """List dead letters, the tasks that failed in all attempts, oldest failure first.

    A failed child is not a dead letter: `quorate task ID --tree` shows it with its parent.
    """
    if defer_to_subcommand(context, url=url, patience=patience, wants_json=wants_json):
        return 0

    async def work(client: Client) -> int:
        read = partial(client.dead_letters_page, **_filters(queue=queue, type=type_))
        await print_pages(
            read,
            "tasks",
            limit=limit,
            columns=COLUMNS,
            drop_first=DROP_FIRST,
            wants_json=wants_json,
        )
        return 0

    return with_client(url, patience, work)


dlq.add_command(retry)


@dlq.command()
@click.argument("task_ids", metavar="ID...", nargs=-1, required=True)
@yes_option
@client_command
async def delete(client: Client, *, task_ids: tuple[str, ...], yes: bool, wants_json: bool) -> int:
    """Delete the dead letters with these IDs permanently.

    Their descendants are deleted too.
    """
    if not yes:
        await confirm_children(client, "delete", task_ids)
    action = partial(delete_one, delete=client.delete_dead_letter)
    return await apply_to(task_ids, action, wants_json=wants_json)
