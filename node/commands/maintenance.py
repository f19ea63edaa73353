"""`quorate maintenance`: hold the cluster, or refuse a task type."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import click

from quorate.client.client import Client
from quorate.cluster.state_machine import new_cluster
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.maintenance.part import GetMaintenance
from quorate.node.commands.calls import hand_down, with_client
from quorate.node.commands.options import client_options
from quorate.node.commands.output import as_json
from quorate.protocol import types
from quorate.runtime.terminal import echo

_reason = click.option("--reason", help="The text that clients get when a submission is refused.")
_type = click.argument("task_type", metavar="TYPE")


@click.group(invoke_without_command=True)
@client_options
@click.pass_context
def maintenance(context: click.Context, *, url: str, patience: float, wants_json: bool) -> int:
    """Show whether the cluster is in maintenance mode, and which task types it refuses."""
    if hand_down(context, url=url, patience=patience, wants_json=wants_json):
        return 0
    return _run(Client.maintenance, url, patience, wants_json=wants_json)


@maintenance.command(short_help="Turn the maintenance mode on.")
@_reason
@client_options
def on(*, reason: str | None, url: str, patience: float, wants_json: bool) -> int:
    """Hold timers, leases, schedules, running bulk operations and submissions.

    Running tasks continue, and their results are stored. You can still read, cancel and delete
    tasks, change settings and members, and make backups.
    """
    return _run(
        lambda client: client.begin_maintenance(reason), url, patience, wants_json=wants_json
    )


@maintenance.command(short_help="Turn the maintenance mode off.")
@client_options
def off(*, url: str, patience: float, wants_json: bool) -> int:
    """Resume the cluster. What became due meanwhile happens now. Refused types stay refused."""
    return _run(Client.end_maintenance, url, patience, wants_json=wants_json)


@maintenance.command(short_help="Refuse new tasks of the type TYPE.")
@_type
@_reason
@client_options
def refuse(
    *, task_type: str, reason: str | None, url: str, patience: float, wants_json: bool
) -> int:
    """Refuse new tasks of the type TYPE, with or without the maintenance mode.

    This includes the tasks of schedules, children and notifications. Existing tasks still run.
    """
    return _run(
        lambda client: client.refuse_type(task_type, reason), url, patience, wants_json=wants_json
    )


@maintenance.command()
@_type
@client_options
def accept(*, task_type: str, url: str, patience: float, wants_json: bool) -> int:
    """Accept new tasks of the type TYPE again."""
    return _run(lambda client: client.accept_type(task_type), url, patience, wants_json=wants_json)


def prepare_maintenance(machine: StateMachine, *, is_asked: bool, date_ms: int) -> None:
    """For `quorate restore`: turn maintenance mode on if requested, and print what is on hold."""
    version = machine.version
    if is_asked:
        new_cluster.hold(machine, "restored from a backup", date_ms=date_ms)
    if machine.version != version:
        echo(
            f"--maintenance raises the version of the rules from {version} to {machine.version}, so"
            " older releases of Quorate cannot run the new cluster"
        )
    stopped = machine.answer(GetMaintenance())
    if stopped.mode is not None:
        echo("the new cluster starts in maintenance mode; `quorate maintenance off` ends it")
    for task_type, _ in stopped.refused_types:
        echo(f"the new cluster refuses the type {task_type}")


def _run(
    ask: Callable[[Client], Awaitable[types.Maintenance]],
    url: str,
    patience: float,
    *,
    wants_json: bool,
) -> int:
    async def work(client: Client) -> int:
        answer = await ask(client)
        if wants_json:
            echo(as_json(answer))
            return 0
        mode = answer["mode"]
        state = "off" if mode is None else f"on {_in_words(mode)}"
        echo(f"maintenance mode is {state}")
        for each in answer["refused_types"]:
            echo(f"the type {each['type']} is refused {_in_words(each)}")
        return 0

    return with_client(url, patience, work)


def _in_words(stop: types.Stop) -> str:
    by = f", by {stop['by']}" if stop["by"] else ""
    reason = f": {stop['reason']}" if stop["reason"] else ""
    return f"since {stop['since']}{by}{reason}"
