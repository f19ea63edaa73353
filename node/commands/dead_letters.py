"""`quorate dlq`: list, retry and delete dead letters, the tasks that failed in all attempts."""

from __future__ import annotations

from functools import partial
from typing import Any

import click

from quorate.client.client import Client
from quorate.client.submissions import without_none
from quorate.node.commands.calls import (
    ListGroup,
    client_command,
    defer_to_subcommand,
    follow_operation,
    is_terminal,
    over_option,
    pace_arguments,
    wait_option,
    with_client,
    yes_option,
)
from quorate.node.commands.listings import limit_options, print_pages
from quorate.node.commands.options import client_options
from quorate.node.commands.repeats import Filter
from quorate.node.commands.retry_notices import Previewer, report_retry, warn_of_workflows
from quorate.node.commands.step_keys import choose_keys, key_options
from quorate.node.commands.task_actions import apply_to, confirm_children, delete_one
from quorate.protocol import types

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


@dlq.command(short_help="Retry some or all dead letters.")
@click.argument("task_ids", metavar="[ID]...", nargs=-1)
@click.option(
    "--all",
    "wants_all",
    is_flag=True,
    help="All dead letters, or all that match --queue and --type.",
)
@queue_option
@type_option
@key_options
@over_option
@wait_option
@client_options
def retry(
    *,
    task_ids: tuple[str, ...],
    wants_all: bool,
    queue: str | None,
    type_: str | None,
    keep_keys: bool | None,
    over: float | None,
    waits: bool,
    url: str,
    patience: float,
    wants_json: bool,
) -> int:
    """Retry dead letters: those with the given IDs, or all of them with --all.

    To repair failed work, use `quorate resume`, whose defaults cannot repeat a payment.
    """
    if bool(task_ids) == wants_all:
        raise click.UsageError("give either IDs or --all")
    filters = _filters(queue=queue, type=type_)
    if task_ids and filters:
        raise click.UsageError("--queue and --type require --all")
    pace = pace_arguments(over, task_ids)

    async def work(client: Client) -> int:
        if task_ids:
            retry_one = partial(_retry_one, client, keep_keys=keep_keys)
            return await apply_to(task_ids, retry_one, wants_json=wants_json)
        keeps_keys = bool(keep_keys)
        if await warn_of_workflows(client, filters) and keep_keys is None:
            keeps_keys = choose_keys(asks=is_terminal())
        operation_id = await client.retry_dead_letters(keep_keys=keeps_keys, **filters, **pace)
        return await follow_operation(
            client, operation_id, "retried", waits=waits, wants_json=wants_json
        )

    return with_client(url, patience, work)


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


async def _retry_one(client: Client, task_id: str, *, keep_keys: bool | None) -> types.RetriedTask:
    asks = keep_keys is None and is_terminal()
    keeps_keys = await Previewer(keeps_keys=keep_keys).announce(client, task_id, asks=asks)
    task = await client.retry_dead_letter(task_id, keep_keys=keeps_keys)
    report_retry(task, has_chosen=True)
    return task
