"""`quorate tenants`: list tenants, or erase one."""

from __future__ import annotations

import asyncio

import click

from quorate.cli.commands import statistics
from quorate.cli.commands.calls import (
    POLL_SECONDS,
    cluster_name,
    confirm,
    number_of_tasks,
    wait_option,
    with_client,
    yes_option,
)
from quorate.cli.commands.options import client_options
from quorate.cli.commands.output import as_json
from quorate.client.client import Client
from quorate.protocol import types
from quorate.runtime.terminal import echo, echo_text

_STAGES = {
    "tasks": "deleting tasks",
    "handlers": "waiting until handlers have stopped",
    "records": "rewriting the archive",
    "maintenance": "waiting for the end of the maintenance mode",
    "files": "waiting until the nodes have rewritten their files",
}
_NOT_REACHED = (
    "not reached: older backups, and the other copies in"
    " docs/operating/erasing.md#what-is-not-erased"
)


class _ListingByDefault(click.Group):
    """A group that runs `list` if no subcommand is given. Unlike `ListGroup`, it passes a name."""

    def parse_args(self, context: click.Context, arguments: list[str]) -> list[str]:
        is_known = bool(arguments) and arguments[0] in (*self.commands, *context.help_option_names)
        return super().parse_args(context, arguments if is_known else ["list", *arguments])


@click.group(cls=_ListingByDefault, commands={"list": statistics.tenants})
def tenants() -> None:
    """List the busiest tenants, or erase one. The default command is `list`."""


@tenants.command(short_help="End and delete all that a tenant has, also on the disks.")
@click.argument("name")
@yes_option
@wait_option
@client_options
def erase(*, name: str, yes: bool, waits: bool, url: str, patience: float, wants_json: bool) -> int:
    """End and permanently delete the tasks and schedules of the tenant NAME.

    This includes the tasks that are derived from them. No compensation runs. The command waits
    until every node has removed the bytes. The exit status is 1 if a node may still have a copy,
    for example because it is down for longer than --patience. --json lists what no erasure reaches.
    """
    if not yes:
        echo("Values in the store, such as Celery's results, stay: delete them first.", err=True)
        confirm(
            f"End and permanently delete all tasks and schedules of the tenant {name}?",
            cluster=with_client(url, patience, cluster_name),
        )

    async def work(client: Client) -> int:
        operation_id = await client.erase_tenant(name)
        if not waits:
            echo(as_json(await client.erasure(operation_id)) if wants_json else operation_id)
            return 0
        try:
            erasure = await _follow(client, operation_id, patience)
        except asyncio.CancelledError:  # Ctrl-C.
            echo("", f"the erasure goes on as the operation {operation_id}", err=True)
            raise
        echo_text(as_json(erasure) if wants_json else _report(erasure))
        if not erasure["deleted"]:
            echo(f"quorate: no task had the tenant {name!r}. Is the name right?", err=True)
        return int(erasure["stage"] != "finished" or any(node["kept"] for node in erasure["nodes"]))

    return with_client(url, patience, work)


async def _follow(client: Client, operation_id: str, patience: float) -> types.Erasure:
    """Wait for the erasure. Give up if all remaining nodes have problems for *patience* seconds."""
    loop = asyncio.get_running_loop()
    last_message = ""
    deadline = loop.time() + patience
    while (erasure := await client.erasure(operation_id))["stage"] in _STAGES:
        remaining = [node for node in erasure["nodes"] if not node["erased"]]
        if not remaining or not all(node["problem"] for node in remaining):
            deadline = loop.time() + patience
        elif loop.time() >= deadline:
            break
        message = _STAGES[erasure["stage"]]
        awaited = [node["id"] for node in remaining] or erasure["workers"]
        if awaited and erasure["stage"] != "tasks":
            message += f": {', '.join(awaited)}"
        if message != last_message:
            echo(message, err=True)
            last_message = message
        await asyncio.sleep(POLL_SECONDS)
    return erasure


def _report(erasure: types.Erasure) -> str:
    lines = [f"{number_of_tasks(erasure['deleted'])} deleted"]
    if erasure["stage"] == "cancelled":
        return f"{lines[0]}\nthe erasure was cancelled before it had finished"
    for node in erasure["nodes"]:
        state = "erased" if node["erased"] else f"NOT erased: {node['problem']}"
        if node["kept"]:
            state += f"; delete {' and '.join(node['kept'])} in its data directory yourself"
        lines.append(f"{node['id']}: {state}")
    return "\n".join([*lines, _NOT_REACHED])
