"""`quorate workflows`, `step`, `signal` and `send`, and the steps that `quorate task` shows."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import click

from quorate.base.values.step_values import BEGUN_PREFIX, DEPENDENCY_PREFIX
from quorate.cli.commands.calls import LOOKUPS_MAX, client_command, task_if_known, with_client
from quorate.cli.commands.listings import limit_options, note_more_groups
from quorate.cli.commands.options import SECONDS_MAX, Number, client_options, json_value
from quorate.cli.commands.output import Row, as_json, print_table, truncated
from quorate.cli.commands.repeats import Filter
from quorate.cli.commands.task_flags import chosen_options, flags_except
from quorate.cli.commands.waiting import print_pause, reporting_pauses
from quorate.client.calls import PAGE_LIMIT
from quorate.client.client import Client
from quorate.client.failover import Object
from quorate.client.submissions import Submission
from quorate.protocol import types
from quorate.protocol.validation.task_options import NOT_OF_RECIPIENT
from quorate.protocol.wire.ids import new_id
from quorate.runtime.terminal import echo

STEP_COLUMNS = ("name", "kind", "status", "created_at", "finished_at", "task_id", "detail")
STEP_DROP_FIRST = ("created_at", "task_id", "kind", "finished_at")
TREE_COLUMNS = ("step", "type", "status", "id", "detail")
WAIT_COLUMNS = ("type", "kind", "step", "count", "first_at", "until", "first_task_id")
WAIT_DROP_FIRST = ("first_task_id", "until")
DETAIL_CHARACTERS_MAX = 100


@click.command("workflows")
@click.option("--queue", cls=Filter, help="Only tasks in this queue.")
@click.option("--type", cls=Filter, help="Only tasks of this type.")
@limit_options("groups", default=100, most=PAGE_LIMIT)
@client_command
async def list_waits(client: Client, *, wants_json: bool, **selection: Any) -> int:
    """Count the blocked tasks of each type by the step at which they wait.

    The largest group comes first. The task `first_task_id` has waited longest, since `first_at`.
    The next of the waits ends by itself at `until`.
    """
    reply = await client.waits(**selection)
    waits = reply["waits"]
    if waits or wants_json:
        print_table(waits, WAIT_COLUMNS, drop_first=WAIT_DROP_FIRST, wants_json=wants_json)
    else:
        echo("no workflow is blocked")
    if reply["others"]:
        advice = "add a filter, or list the tasks with `quorate tasks --status blocked --all`"
        note_more_groups(len(waits), tasks=reply["others"], otherwise=advice)
    return 0


@click.command("step")
@click.argument("task_id", metavar="ID")
@click.argument("name")
@click.option(
    "--wait-timeout",
    type=Number(0, SECONDS_MAX),
    help="Wait at most this many seconds; the exit status is 1 if the step has not completed.",
)
@client_command
async def await_step(
    client: Client, *, task_id: str, name: str, wait_timeout: float | None, **_output: bool
) -> int:
    """Print the newest result of a workflow's steps of this NAME as JSON, or wait for the first.

    \b
    Example: quorate step ID payment-url
    """
    try:
        async with reporting_pauses(client, task_id, lambda why: echo(f"quorate: {why}", err=True)):
            echo(as_json(await client.handle(task_id).step(name, timeout=wait_timeout)))
    except (TimeoutError, TypeError) as error:
        raise click.ClickException(str(error)) from None
    return 0


@click.command("signal")
@click.argument("task_id", metavar="ID")
@click.argument("name")
@click.argument("data", metavar="[JSON]", required=False)
@click.option(
    "--id", "signal_id", help="An id for this signal. Repeating it stores no second signal."
)
@click.option(
    "--in-maintenance",
    is_flag=True,
    help="Deliver a signal that a restore has lost, while the maintenance mode refuses all others. "
    "It wins over an overdue timeout. This needs the role admin.",
)
@client_options
def send_signal(
    *,
    task_id: str,
    name: str,
    data: str | None,
    signal_id: str | None,
    in_maintenance: bool,
    url: str,
    patience: float,
    wants_json: bool,
) -> int:
    """Send the signal NAME with JSON as its data to a task, and print the step that stores it.

    \b
    Example: quorate signal ID approved true
    """
    value = json_value(data)

    async def work(client: Client) -> int:
        send = client.signal_in_maintenance if in_maintenance else client.signal
        reply = await send(task_id, name, value, id=signal_id)
        if reply.get("duplicate") and signal_id is not None and not wants_json:
            echo(
                "No new signal was stored, because the task has had one with this name and id."
                " If that was discarded, and the task must get it again, use another id or none.",
                err=True,
            )
        echo(as_json(reply) if wants_json else reply["step"])
        return 0

    return with_client(url, patience, work)


@click.command("send")
@click.argument("type_", metavar="TYPE")
@click.argument("name")
@click.argument("data", metavar="[JSON]", required=False)
@click.option("--task-data", metavar="JSON", help="The data of the task.")
@click.option(
    "--id", "message_id", help="An id for this message. Repeating it stores no second message."
)
@click.option(
    "--unique-key",
    help="Send the message to the unfinished task of this type, queue and tenant that has this "
    "key, instead of one with the same data.",
)
@flags_except({*NOT_OF_RECIPIENT, "unique", "unique_key"})
@client_options
def send_message(
    *,
    type_: str,
    name: str,
    data: str | None,
    task_data: str | None,
    message_id: str | None,
    url: str,
    patience: float,
    wants_json: bool,
    **options: Any,
) -> int:
    """Send the signal NAME with JSON as its data to a task of type TYPE, and print the task's id.

    This is signal-with-start: the task is submitted unless an equal one is unfinished. If it
    completes without reading this message, a new task is submitted and gets the message.

    \b
    Example: quorate send agents.chat message '"Hello"' --unique-key chat-7
    """
    task = Submission(type_, json_value(task_data), **chosen_options(options)).body()
    del task["id"]
    given_id = new_id() if message_id is None else message_id
    body = {"name": name, "data": json_value(data), "id": given_id, "task": task}

    async def work(client: Client) -> int:
        reply = await client.call("send", body)
        if reply.get("duplicate") and message_id is not None and not wants_json:
            echo("No new message was stored, because this one already exists.", err=True)
        echo(as_json(reply) if wants_json else reply["task_id"])
        return 0

    return with_client(url, patience, work)


async def print_steps(client: Client, task: types.Task, *, wants_json: bool) -> None:
    """Print the task's steps, oldest first, and what the task waits for."""
    steps = await _steps_of(client, task)
    rows = steps if wants_json else [{**step, "detail": _detail_of(step)} for step in steps]
    print_table(rows, STEP_COLUMNS, drop_first=STEP_DROP_FIRST, wants_json=wants_json)
    if wants_json:
        return
    if task["status"] == "blocked":  # An awaited signal has no step yet.
        echo(f"quorate: {task['waiting_detail']}", err=True)
    for text in task["warnings"]:
        echo(f"quorate: warning: {text}", err=True)
    print_pause(task)


async def print_tree(client: Client, task: types.Task, *, wants_json: bool) -> None:
    """Print the task and its descendants, with the direct dependencies of each."""
    rows: list[Object] = [{**task, "depth": 0, "step": None}]
    rows += [row async for row in _rows_below(client, task, 1)]
    if not wants_json:
        rows = [row | {"step": _branch_of(row), "detail": _detail_of(row)} for row in rows]
    print_table(rows, TREE_COLUMNS, drop_first=("detail", "type"), wants_json=wants_json)
    if not wants_json:
        print_pause(task)


async def _steps_of(client: Client, task: types.Task) -> list[types.Step]:
    return await client.steps(task["id"]) if task["step_counts"] else []


async def _rows_below(client: Client, task: types.Task, depth: int) -> AsyncIterator[Object]:
    """Yield the tasks of the steps, depth first. If a task is gone, its step describes it."""
    steps = [step for step in await _steps_of(client, task) if step["task_id"]]
    for start in range(0, len(steps), LOOKUPS_MAX):
        batch = steps[start : start + LOOKUPS_MAX]
        ids = filter(None, (step["task_id"] for step in batch))
        found = await asyncio.gather(*(task_if_known(client, task_id) for task_id in ids))
        for step, other in zip(batch, found, strict=True):
            fields = ("status", "result", "result_bytes", "error")
            kept: Object = {name: value for name, value in step.items() if name in fields}
            yield {"id": step["task_id"], **(other or kept), "depth": depth, "step": step["name"]}
            if other is not None and other["parent"] == task["id"]:  # A child, not a dependency.
                async for row in _rows_below(client, other, depth + 1):
                    yield row


def _branch_of(row: Object) -> str:
    name: str = row["step"] or "."
    indent: str = "  " * row["depth"]
    return indent + ("(dependency)" if name.startswith(DEPENDENCY_PREFIX) else name)


def _detail_of(row: Row) -> str:
    """Say what a step or a task waits for, or show the start of its result or error."""
    if (name := row.get("name", "")).startswith(BEGUN_PREFIX):
        return f"a note: {name.removeprefix(BEGUN_PREFIX)} had begun before a resume or retry"
    if row.get("until") and row["kind"] == "sleep":
        return f"until {row['until']}"
    if row.get("until") and "limits" in row:
        return f"waits for the limit {' and '.join(row['limits'])} until {row['until']}"
    if "result_bytes" in row:
        return f"{row['result_bytes']:,} bytes"
    if row["status"] == "completed":
        text = "" if row["result"] is None else as_json(row["result"])
    else:
        text = row.get("waiting_detail") or row["error"] or ""
    if row.get("paused") is True:  # A task has an object there, and says so in `waiting_detail`.
        text = f"paused after {text}"
    if row.get("until"):
        text = f"attempt {row.get('failed_attempts', 0) + 1} at {row['until']}, after {text}"
    return truncated(text, DETAIL_CHARACTERS_MAX)
