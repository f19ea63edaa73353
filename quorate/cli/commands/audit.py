"""`quorate audit`: list the manual and administrative actions, with their author and time."""

from __future__ import annotations

from functools import partial
from typing import Any

import click

from quorate.cli.commands.calls import client_command, defer_to_subcommand, with_client
from quorate.cli.commands.listings import limit_options, print_pages
from quorate.cli.commands.options import client_options
from quorate.cli.commands.output import Row, as_json
from quorate.cli.commands.repeats import Filter
from quorate.client.client import Client
from quorate.client.submissions import without_none
from quorate.protocol import types
from quorate.runtime.terminal import echo

COLUMNS = ("date", "by", "action", "target", "details")


@click.group(invoke_without_command=True)
@click.option("--action", cls=Filter, help="Only this action, such as purge_queue.")
@click.option(
    "--without", cls=Filter, metavar="ACTIONS", help="Leave out these actions: cancel,signal"
)
@click.option(
    "--by",
    cls=Filter,
    metavar="NAME",
    help="Only actions of the token with this name. * matches any text.",
)
@click.option(
    "--target",
    cls=Filter,
    metavar="ID|NAME",
    help="Only actions on this task, queue or other item.",
)
@click.option("--after", cls=Filter, metavar="DATE", help="Only actions at this time or later.")
@click.option("--before", cls=Filter, metavar="DATE", help="Only actions before this time.")
@limit_options("records")
@client_options
@click.pass_context
def audit(
    context: click.Context,
    /,
    *,
    limit: int,
    url: str,
    patience: float,
    wants_json: bool,
    **filters: Any,
) -> int:
    """List the audit trail of manual and administrative actions, newest first."""
    if defer_to_subcommand(context, url=url, patience=patience, wants_json=wants_json):
        return 0

    async def work(client: Client) -> int:
        read = partial(client.audit_page, **without_none(filters))
        page = await print_pages(
            read, "records", limit=limit, columns=COLUMNS, as_row=_row, wants_json=wants_json
        )
        for action, count in page["dropped"].items():
            if filters["action"] in (None, action):
                echo(f"quorate: records of {action} dropped for lack of room: {count:,}", err=True)
        return 0

    return with_client(url, patience, work)


@audit.command()
@click.option(
    "--days",
    type=click.IntRange(7, 3_660),
    help="Keep records for this many days. Older ones are deleted at once.",
)
@client_command
async def retention(client: Client, *, days: int | None, wants_json: bool) -> int:
    """Show or set how long records are kept."""
    if days is not None:
        await client.set_audit_retention(days=days)
    kept = (await client.audit_page(limit=1))["retention_days"]
    echo(as_json({"days": kept}) if wants_json else f"records are kept for {kept} days")
    return 0


def _row(record: types.AuditRecord) -> Row:
    action = record["action"] + ("" if record["outcome"] == "done" else " (requested)")
    details = " ".join(f"{name}={as_json(value)}" for name, value in record["details"].items())
    return {**record, "action": action, "details": details}
