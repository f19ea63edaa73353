"""Functions that the client commands share: clients, prompts and bulk operations.

It also has the options of bulk operations, and the command groups that list by default.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Awaitable, Callable
from functools import partial, wraps
from typing import Any, TypeVar, cast

import click
from click.core import ParameterSource

from quorate.base.values.constants import OVER_SECONDS_MAX
from quorate.cli.commands.options import Span, client_options
from quorate.cli.commands.output import as_json
from quorate.client.client import Client
from quorate.client.errors import TaskUnknown
from quorate.protocol import types
from quorate.runtime.terminal import echo, echo_progress, escaped_line
from quorate.runtime.wording import format_count

T = TypeVar("T")

LOOKUPS_MAX = 200  # How many tasks a command looks up at a time.


def with_client(url: str, patience: float, work: Callable[[Client], Awaitable[T]]) -> T:
    """Run *work* with a client for the nodes in *url*, and return its result."""

    async def run() -> T:
        async with Client(url, patience_seconds=patience) as client:
            return await work(client)

    return asyncio.run(run())


def client_command(command: Callable[..., Awaitable[int]]) -> Callable[..., int]:
    """Add `client_options` to an async command, and call it with a client as its first argument.

    A command that must check its arguments before it has a client calls `with_client` instead.
    """

    @client_options
    @wraps(command)
    def run(*, url: str, patience: float, **options: Any) -> int:
        return with_client(url, patience, partial(command, **options))

    return run


async def task_if_known(client: Client, task_id: str) -> types.Task | None:
    """The task without a large result, or None if there is none that the token may see."""
    try:
        return cast("types.Task", await client.call("task", {"id": task_id}))
    except TaskUnknown:
        return None


class ListGroup(click.Group):
    """A command group, such as `quorate queues`, whose default subcommand is `list`."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        kwargs["invoke_without_command"] = True
        super().__init__(*args, **kwargs)
        short = "List all. This is the default command."
        self.add_command(
            click.Command(
                "list", callback=self.callback, params=self.params, help=self.help, short_help=short
            )
        )


def defer_to_subcommand(context: click.Context, **options: object) -> bool:
    """Pass a command's options on to its subcommands. Return whether a subcommand was called.

    Raises:
        click.UsageError: the user has given another option, which the subcommand would not get.
    """
    if context.invoked_subcommand:
        for option in context.command.params:
            source = context.get_parameter_source(str(option.name))
            if option.name not in options and source is ParameterSource.COMMANDLINE:
                context.fail(
                    f"{option.opts[0]} has no effect before `{context.invoked_subcommand}`:"
                    " write it after that word"
                )
    if isinstance(context.command, click.Group):
        context.default_map = dict.fromkeys(context.command.commands, options)
    return context.invoked_subcommand is not None


yes_option = click.option("--yes", is_flag=True, help="Do not ask for confirmation.")


async def cluster_name(client: Client) -> str | None:
    """The cluster's name, if it has one. Every token may ask for it."""
    name: str | None = (await client.call("access"))["cluster_name"]
    return name


def is_terminal() -> bool:
    """Whether the command runs in a terminal, so that it can prompt the user."""
    return sys.stdin.isatty() and sys.stderr.isatty()


def confirm(question: str, *, cluster: str | None) -> None:
    """Ask on the terminal, and return only if the answer is yes. *cluster* is a `cluster_name`.

    Raises:
        click.Abort: the answer is no, or Ctrl-C.
        click.UsageError: nobody can answer, because standard input has ended.
    """
    place = "" if cluster is None else f"[{cluster}] "
    try:
        click.confirm(escaped_line(place + question), abort=True, err=True)
    except click.Abort as abort:
        if not isinstance(abort.__context__, EOFError):
            raise
        echo(err=True)  # Print a newline after the unanswered prompt.
        raise click.UsageError(
            "cannot ask for confirmation, because standard input has ended: use --yes"
        ) from None


_NOT_RESUMED = (
    "they were cancelled, cannot go on yet, or not with this token; the same command with --dry-run"
    " says why"
)
_NOT_CANCELLED = "a compensation is not cancelled by a filter; to stop it, cancel it by its id"
# Why a bulk operation skips tasks, by the kind of operation.
SKIP_REASONS = {
    "retry_children": _NOT_RESUMED,
    "resume": _NOT_RESUMED,
    "cancel": _NOT_CANCELLED,
    "cancel_failed": _NOT_CANCELLED,
    "delete": "a running task or an unfinished workflow is not deleted, nor are its children or a "
    "compensation; cancel it or wait, and delete again",
    "purge": "a workflow that has started is not purged, nor a compensation; cancel it",
}
_BAR_WIDTH = 20
POLL_SECONDS = 0.2  # The pause between two requests for an operation's progress.

wait_option = click.option(
    "--wait/--no-wait",
    "waits",
    default=True,
    show_default=True,
    help="Wait for the operation to finish, or print its id at once.",
)
over_option = click.option(
    "--over",
    type=Span(1, OVER_SECONDS_MAX),
    help="With filters or --all: spread the tasks evenly over this time, such as 10m, instead of "
    "starting all at once.",
)
strict_option = click.option(
    "--strict", "is_strict", is_flag=True, help="Exit with 1 if a matching task is skipped."
)


async def follow_operation(
    client: Client,
    operation_id: str,
    done: str,
    *,
    waits: bool,
    wants_json: bool,
    is_strict: bool = False,
) -> int:
    """Wait for an operation and print how many tasks it changed.

    If *waits* is false, only print the operation's id.

    *done* says what happened to the tasks, for example `deleted`.
    """
    operation = await client.operation(operation_id)
    if not waits:
        echo(as_json(operation) if wants_json else operation_id)
        return 0
    try:
        while not operation["finished"]:
            _show_progress(operation, done)
            await asyncio.sleep(POLL_SECONDS)
            operation = await client.operation(operation_id)
    except asyncio.CancelledError:  # Ctrl-C.
        advice = f"to stop it, run: quorate operations cancel {operation_id}"
        echo("", f"the operation goes on; {advice}", err=True)
        raise
    _show_progress(operation, done)
    message = f"{number_of_tasks(operation['done'])} {done}"
    if children := operation.get("children"):
        message += f", including {children:,} {'child' if children == 1 else 'children'}"
    echo(as_json(operation) if wants_json else message)
    if unfinished := operation.get("unfinished"):
        echo(
            f"{number_of_tasks(unfinished)} will follow: children are deleted once they end",
            err=True,
        )
    if overtaken := operation.get("overtaken"):
        echo(f"{number_of_tasks(overtaken)} left: overtaken by a later task of the key", err=True)
    if cut_off := operation.get("cut_off"):
        echo(f"{number_of_tasks(cut_off)} left: cut off, with max_attempts=1", err=True)
    if hidden := operation.get("hidden"):
        echo(f"{number_of_tasks(hidden)} left: children in queues that the token lacks", err=True)
    if operation.get("cancelled"):
        echo("the operation was cancelled before it had finished", err=True)
        return 1
    if operation.get("cut_short"):
        echo("the cluster is full; run this command again when tasks have ended", err=True)
        return 1
    if skipped := operation.get("skipped"):
        echo(f"{number_of_tasks(skipped)} skipped: {SKIP_REASONS[operation['kind']]}", err=True)
        return int(is_strict)
    return 0


def pace_arguments(over: float | None, task_ids: tuple[str, ...]) -> dict[str, Any]:
    """Check the value of `--over`, and return it as keyword arguments for the client."""
    if over is not None and task_ids:
        raise click.UsageError("--over requires filters or --all")
    return {} if over is None else {"over": over}


def check_strict(*, is_strict: bool, waits: bool) -> None:
    """Refuse `--strict` with `--no-wait`, because only a finished operation reports its skips."""
    if is_strict and not waits:
        raise click.UsageError("--strict cannot be combined with --no-wait")


def number_of_tasks(count: int) -> str:
    """Format *count* as `1 task` or `2 tasks`."""
    return format_count(count, "task")


def _show_progress(operation: types.Operation, done: str) -> None:
    filled = _BAR_WIDTH * operation["done"] // max(operation["total"], 1)
    line = f"[{'#' * filled:<{_BAR_WIDTH}}] {operation['done']:,} of {operation['total']:,} {done}"
    if operation.get("held"):
        line += "; waiting for the end of the maintenance mode"
    echo_progress(line, is_last=operation["finished"])
