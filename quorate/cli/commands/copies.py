"""`quorate copy`: submit tasks that have ended once more, as new tasks."""

from __future__ import annotations

from functools import partial
from typing import Any

import click

from quorate.cli.commands.calls import (
    cluster_name,
    confirm,
    number_of_tasks,
    with_client,
    yes_option,
)
from quorate.cli.commands.filters import filter_options
from quorate.cli.commands.options import client_options
from quorate.cli.commands.output import as_json
from quorate.client.client import Client
from quorate.client.copies import ROUND_MAX, Copied
from quorate.runtime.terminal import echo


@click.command(short_help="Submit completed tasks once more.")
@click.argument("task_ids", metavar="[ID]...", nargs=-1)
@filter_options()
@click.option(
    "--round",
    "round_",
    type=click.IntRange(1, ROUND_MAX),
    default=1,
    show_default=True,
    help="No task is copied twice in one round. To copy tasks again, give the next number.",
)
@click.option("--dry-run", is_flag=True, help="Change nothing, and print what would be copied.")
@yes_option
@client_options
def copy(
    *,
    task_ids: tuple[str, ...],
    filters: Any,
    round_: int,
    dry_run: bool,
    yes: bool,
    url: str,
    patience: float,
    wants_json: bool,
) -> int:
    """Submit a new task for each of the given IDs, or for each completed task that matches.

    A copy has the same data and options, but no delay, dependencies or deduplication. The copy of a
    workflow runs all steps again, so a failed one is refused: resume it. If the command is
    interrupted, repeat it.
    """
    if bool(task_ids) == bool(filters):
        raise click.UsageError("give either IDs or filters")

    async def work(client: Client) -> int:
        run = partial(client.copy_tasks, *task_ids, round=round_, **filters)
        asks = not (task_ids or yes or dry_run)
        try:
            result = await run(dry_run=dry_run or asks)
        except ValueError as error:
            echo(f"quorate: {error}", err=True)
            return 1
        if asks and result.copied:
            question = f"Copy {number_of_tasks(result.copied)}? Their side effects happen again"
            confirm(question, cluster=await cluster_name(client))
            result = await run()
        message = f"{number_of_tasks(result.copied)} {'would be copied' if dry_run else 'copied'}"
        echo(as_json(result._asdict()) if wants_json else message)
        _print_uncopied(result, round_)
        return int(bool(task_ids and result.skipped))

    return with_client(url, patience, work)


def _print_uncopied(result: Copied, round_: int) -> None:
    if result.existing:
        advice = f"for another copy, use --round {round_ + 1}"
        echo(f"{number_of_tasks(result.existing)} already had a copy; {advice}", err=True)
    if result.skipped:
        echo(
            f"{number_of_tasks(result.skipped)} skipped: unfinished tasks, children of workflows,"
            " tasks of Celery and tasks whose data you cannot read are not copied. Nor are failed"
            " workflows: use `quorate resume`",
            err=True,
        )
