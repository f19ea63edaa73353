"""`quorate task` and `tasks`: show one task, or list tasks."""

from __future__ import annotations

import re
import shlex
from functools import partial
from itertools import groupby
from operator import itemgetter
from pathlib import Path
from typing import Any

import click

from quorate.cli.checking.exports import write_export
from quorate.cli.checking.saved_tasks import read_task
from quorate.cli.commands.calls import with_client
from quorate.cli.commands.events import event_time
from quorate.cli.commands.filters import filter_options
from quorate.cli.commands.listings import limit_options, print_pages
from quorate.cli.commands.options import FILE, client_options
from quorate.cli.commands.output import (
    HEADINGS,
    Row,
    abridged,
    as_json,
    as_value,
    print_object,
    print_table,
)
from quorate.cli.commands.waiting import print_pause, wait_for_end, wait_options
from quorate.cli.commands.workflows import print_steps, print_tree
from quorate.client.client import Client
from quorate.client.errors import RequestRefused
from quorate.protocol import types
from quorate.runtime.terminal import echo, echo_text, escaped_line

COLUMNS = ("id", "type", "queue", "priority", "status", "attempts", "created_at", "error")
DROP_FIRST = ("error", "attempts", "queue", "priority", "created_at")
# The fields with a user's values, each with the option that prints it in full.
_VALUES = {"data": "--data", "result": "--result"}
_VALUES |= dict.fromkeys(("progress", "last_progress", "checkpoint"), "--json")
_FIELD = re.compile(r'"([^"]+)": ?"?([^"]+?)"?,?')  # A JSON field, pasted into --text.
EVENT_COLUMNS = ("date", "kind", "status", "by", "worker_id", "lease_token", "attempt", "error")


@click.command("task")
@click.argument("task_id", metavar="ID")
@wait_options(help="Wait for the task to end.")
@click.option("--events", "wants_events", is_flag=True, help="Show the task's events instead.")
@click.option("--steps", "wants_steps", is_flag=True, help="Show the task's steps instead.")
@click.option(
    "--tree",
    "wants_tree",
    is_flag=True,
    help="Show the task's descendants and dependencies instead.",
)
@click.option("--data", "wants_data", is_flag=True, help="Print only its data, of any size.")
@click.option("--result", "wants_result", is_flag=True, help="Print only its result, of any size.")
@click.option(
    "--export",
    "export_file",
    metavar="FILE",
    type=FILE,
    help="Save the task with its data and steps in a file for `quorate replay`.",
)
@client_options
def show_task(
    *,
    task_id: str,
    waits: bool,
    wait_timeout: float | None,
    export_file: Path | None,
    url: str,
    patience: float,
    wants_json: bool,
    **views: bool,
) -> int:
    """Show the task with this ID: its status, result, settings, exceptions and logs."""
    if sum(views.values()) + (export_file is not None) > 1:
        raise click.UsageError(
            "give only one of --events, --steps, --tree, --data, --result and --export"
        )

    async def work(client: Client) -> int:
        if waits or wait_timeout is not None:
            task = await wait_for_end(client, task_id, timeout=wait_timeout)
        else:
            task = await client.call("task", {"id": task_id})  # Without a large result.
        if export_file is None:
            await _show(client, task, wants_json=wants_json, **views)
        else:
            write_export(await read_task(client, task_id), export_file)
        return 0

    return with_client(url, patience, work)


async def _show(
    client: Client,
    task: types.Task,
    *,
    wants_events: bool,
    wants_steps: bool,
    wants_tree: bool,
    wants_data: bool,
    wants_result: bool,
    wants_json: bool,
) -> None:
    if wants_events:
        _print_events(await client.call("task_events", {"id": task["id"]}), wants_json=wants_json)
    elif wants_data or wants_result:
        download = client.data if wants_data else client.result
        echo(as_json(await download(task["id"])))
    elif wants_steps:
        await print_steps(client, task, wants_json=wants_json)
    elif wants_tree:
        await print_tree(client, task, wants_json=wants_json)
    else:
        logs = await _logs_of(client, task)
        if wants_json:
            print_object({**task, "logs": logs["lines"]} if logs else task, wants_json=True)
            if logs and logs["dropped"]:
                echo(f"quorate: {_dropped_lines(logs)}", err=True)
        else:
            _print_task(task)
            _print_logs(logs)
            print_pause(task)


def _print_events(timeline: types.Timeline, *, wants_json: bool) -> None:
    events: list[Row] = [*timeline["events"]]
    if not wants_json:
        events = [{"by": None, **event, "date": event_time(event)} for event in events]
    drop_first = ("lease_token", "worker_id", "error")
    print_table(events, EVENT_COLUMNS, drop_first=drop_first, wants_json=wants_json)
    if dropped := timeline.get("dropped"):
        echo(f"quorate: events after the first that are no longer kept: {dropped:,}", err=True)


async def _logs_of(client: Client, task: types.Task) -> types.Logs | None:
    """The lines that are kept with the task, or None if there are none to show."""
    try:
        logs: types.Logs = await client.call("task_logs", {"id": task["id"]})
    except RequestRefused:  # The token lacks the role `read`, or the task is gone by now.
        return None
    return logs if logs["lines"] else None


def _print_logs(logs: types.Logs | None) -> None:
    if logs is None:
        return
    if logs["dropped"]:
        echo("", _dropped_lines(logs))
    # A run that is interrupted, or that asks to run again, uses no attempt.
    for (attempt, run), lines in groupby(logs["lines"], key=itemgetter("attempt", "run")):
        echo("", f"attempt {attempt} logged" + ("" if run == attempt else f" in run {run}"))
        for line in lines:
            head = escaped_line(f"{line['time']} {line['level'].upper()} {line['logger']}")
            # No line of a message may look like another record.
            echo_text(f"{head} {line['message']}".replace("\n", "\n    "))


def _dropped_lines(logs: types.Logs) -> str:
    return f"{logs['dropped']:,} earlier lines of the logs are no longer kept"


def _print_task(task: Row) -> None:
    """Print the task's fields, its warnings, and the exceptions of its failed attempts."""
    shown = [name for name in task if name not in ("exceptions", "warnings")]
    fields = {HEADINGS.get(name, name): task[name] for name in shown}
    for name, option in _VALUES.items():
        if fields.get(name) is not None:
            fields[name] = abridged(as_value(fields[name]), option)
    print_object({**fields, "error": abridged(fields["error"] or "", "--json")})
    for text in task["warnings"]:
        echo("", f"warning: {text}")
    for raised in task["exceptions"]:
        echo("", f"attempt {raised['attempt']} failed with {raised['type'] or 'an exception'}")
        attributes = raised["attributes"].items()
        print_object({name: abridged(as_value(value), "--json") for name, value in attributes})
        echo_text((raised["traceback"] or "").rstrip())
    if task["status"] == "failed" and task.get("replay"):
        command = f"quorate resume {task['id']}"
        echo(
            f"quorate: to see how it can go on: {command} --dry-run",
            f"quorate: if a failed step has had its effect: {command} --result STEP JSON",
            err=True,
        )


def _as_row(task: types.Task) -> Row:
    if (pause := task.get("paused")) is None:
        return task
    return {**task, "status": f"{task['status']} (paused)", "error": pause["error"]}


@click.command("tasks")
@filter_options()
@click.option(
    "--sort",
    type=click.Choice(["newest", "oldest", "last_failed"]),
    help="The order of the list. last_failed lists only dead letters, the latest failure first.",
)
@limit_options("tasks")
@client_options
def list_tasks(
    *, filters: Any, sort: str | None, limit: int, url: str, patience: float, wants_json: bool
) -> int:
    """List tasks, by default newest first."""
    filters = filters | ({"sort": sort} if sort else {})
    if field := _FIELD.fullmatch(filters.get("text", "")):
        option = f"--argument {shlex.quote('='.join(field.groups()))}"
        echo(f"quorate: --text looks inside single values; for a field, use {option}", err=True)

    async def work(client: Client) -> int:
        read = partial(client.tasks_page, **filters)
        await print_pages(
            read,
            "tasks",
            limit=limit,
            columns=COLUMNS,
            drop_first=DROP_FIRST,
            as_row=_as_row,
            wants_json=wants_json,
        )
        return 0

    return with_client(url, patience, work)
