"""`quorate maintenance`: hold the cluster, or refuse a task type."""

from __future__ import annotations

import click

from quorate.cli.commands.calls import client_command, defer_to_subcommand, with_client
from quorate.cli.commands.options import client_options
from quorate.cli.commands.output import as_json
from quorate.client.client import Client
from quorate.cluster.state_machine import new_cluster
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.maintenance.part import GetMaintenance
from quorate.protocol import types
from quorate.runtime.terminal import echo

_reason = click.option("--reason", help="The text that clients get when a submission is refused.")
_type = click.argument("task_type", metavar="TYPE")


@click.group(invoke_without_command=True)
@client_options
@click.pass_context
def maintenance(context: click.Context, *, url: str, patience: float, wants_json: bool) -> int:
    """Show whether the cluster is in maintenance mode, and which task types it refuses."""
    if defer_to_subcommand(context, url=url, patience=patience, wants_json=wants_json):
        return 0

    async def work(client: Client) -> int:
        return _print_state(await client.maintenance(), wants_json=wants_json)

    return with_client(url, patience, work)


@maintenance.command(short_help="Turn the maintenance mode on.")
@_reason
@client_command
async def on(client: Client, *, reason: str | None, wants_json: bool) -> int:
    """Hold timers, leases, schedules, running bulk operations and submissions.

    Running tasks continue, and their results are stored. You can still read, cancel and delete
    tasks, change settings and members, and make backups.
    """
    return _print_state(await client.begin_maintenance(reason), wants_json=wants_json)


@maintenance.command(short_help="Turn the maintenance mode off.")
@client_command
async def off(client: Client, *, wants_json: bool) -> int:
    """Resume the cluster. What became due meanwhile happens now. Refused types stay refused."""
    return _print_state(await client.end_maintenance(), wants_json=wants_json)


@maintenance.command(short_help="Refuse new tasks of the type TYPE.")
@_type
@_reason
@client_command
async def refuse(client: Client, *, task_type: str, reason: str | None, wants_json: bool) -> int:
    """Refuse new tasks of the type TYPE, with or without the maintenance mode.

    This includes the tasks of schedules, children and notifications. Existing tasks still run.
    """
    return _print_state(await client.refuse_type(task_type, reason), wants_json=wants_json)


@maintenance.command()
@_type
@client_command
async def accept(client: Client, *, task_type: str, wants_json: bool) -> int:
    """Accept new tasks of the type TYPE again."""
    return _print_state(await client.accept_type(task_type), wants_json=wants_json)


def prepare_maintenance(machine: StateMachine, *, is_requested: bool, date_ms: int) -> None:
    """For `quorate restore`: turn maintenance mode on if requested, and print what is on hold."""
    if is_requested:
        new_cluster.hold(machine, "restored from a backup", date_ms=date_ms)
    stopped = machine.answer(GetMaintenance())
    if stopped.mode is not None:
        echo("the new cluster starts in maintenance mode; `quorate maintenance off` ends it")
    for task_type, _ in stopped.refused_types:
        echo(f"the new cluster refuses the type {task_type}")


def _print_state(state: types.Maintenance, *, wants_json: bool) -> int:
    if wants_json:
        echo(as_json(state))
        return 0
    mode = "off" if state["mode"] is None else f"on {_format_stop(state['mode'])}"
    echo(f"maintenance mode is {mode}")
    for refusal in state["refused_types"]:
        echo(f"the type {refusal['type']} is refused {_format_stop(refusal)}")
    return 0


def _format_stop(stop: types.Stop) -> str:
    by = f", by {stop['by']}" if stop["by"] else ""
    reason = f": {stop['reason']}" if stop["reason"] else ""
    return f"since {stop['since']}{by}{reason}"
