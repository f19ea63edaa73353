"""`quorate output`: follow the values that a task emits."""

from __future__ import annotations

import click

from quorate.cli.commands.calls import with_client
from quorate.cli.commands.options import client_options
from quorate.cli.commands.output import as_json
from quorate.cli.commands.waiting import reporting_pauses
from quorate.client.client import Client
from quorate.runtime.terminal import echo, echo_text


@click.command("output")
@click.argument("task_id", metavar="ID")
@click.option(
    "--text", "wants_text", is_flag=True, help="Join the strings, without line breaks between them."
)
@client_options
def follow_output(
    *, task_id: str, wants_text: bool, url: str, patience: float, wants_json: bool
) -> int:
    """Print the values that the task with this ID emits, one per line, until the task ends.

    The exit status is 1 if the task ends without a result.
    """
    if wants_text and wants_json:
        raise click.UsageError("--text cannot be combined with --json")
    is_line_open = False

    def end_line() -> None:
        nonlocal is_line_open
        if is_line_open:
            echo()
        is_line_open = False

    def warn(message: str) -> None:
        end_line()
        echo(f"quorate: {message}", err=True)

    async def work(client: Client) -> int:
        async with reporting_pauses(client, task_id, warn):
            return await follow(client)

    async def follow(client: Client) -> int:
        nonlocal is_line_open
        async for value in client.handle(task_id).output(
            on_restart=lambda: warn("the task runs again; what follows replaces the output above"),
            on_rewind=lambda count: warn(
                f"a step runs again, and replaces the last {count:,} values"
            ),
            on_gap=lambda missed: warn(f"{missed:,} values are no longer kept"),
        ):
            if wants_text and isinstance(value, str):
                echo_text(value, end="")
                is_line_open = not value.endswith("\n") if value else is_line_open
            else:
                end_line()
                echo_text(value if isinstance(value, str) and not wants_json else as_json(value))
        return 0

    try:
        return with_client(url, patience, work)
    finally:
        end_line()
