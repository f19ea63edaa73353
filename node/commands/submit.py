"""`quorate submit`: submit one task from the command line, or many from a file.

The tasks of a file are submitted in batches, with one request for each batch.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import IO, Any

import click

from quorate.gateway.client.client import Client
from quorate.gateway.client.errors import InvalidRequest, RequestRefused
from quorate.gateway.client.failover import Object
from quorate.gateway.client.submissions import Submission
from quorate.gateway.wire.encoding import Format, Undecodable, decode
from quorate.node.commands.batches import Batch, PlacedTask, batches, tasks_of_type, whole_tasks
from quorate.node.commands.calls import with_client
from quorate.node.commands.options import client_options
from quorate.node.commands.output import as_json
from quorate.node.commands.records import Unreadable
from quorate.node.commands.task_flags import chosen_options, task_flags
from quorate.node.commands.waiting import finished, wait_options
from quorate.node.terminal import echo


class NotTaken(Exception):
    """Some tasks were rejected. The message gives the reason and their location in the file."""


@click.command()
@click.argument("type_", metavar="[TYPE]", required=False)
@click.argument("data", metavar="[JSON]", required=False)
@click.option(
    "--batch",
    type=click.File("rb"),
    help="Submit the tasks in this JSON file. With TYPE, submit one task for each row of a CSV"
    " file. Use '-' to read standard input.",
)
@task_flags
@wait_options(
    help="Wait for the task to end and print its result; exit with 1 if it did not succeed."
)
@client_options
def submit(
    *,
    type_: str | None,
    data: str | None,
    batch: IO[bytes] | None,
    waits: bool,
    wait_timeout: float | None,
    url: str,
    patience: float,
    wants_json: bool,
    **options: Any,
) -> int:
    """Submit a task of type TYPE with JSON as its data, and print its id.

    With --batch, submit all tasks in a file, and print their ids in the same order.

    \b
    Examples: quorate submit process '"Hello World"' --wait
              quorate submit invoice --batch customers.csv
    """
    waits = waits or wait_timeout is not None
    chosen = chosen_options(options)
    if batch is not None:
        if data is not None or waits or chosen.keys() & {"id", "idempotency_key"}:
            raise click.UsageError(
                "--batch cannot be combined with JSON, --id, --idempotency-key or --wait"
            )
        tasks = _tasks_in(batch, type_, chosen)
        return _submit_all(batches(tasks), url, patience, wants_json=wants_json)
    if type_ is None:
        raise click.UsageError("give a task TYPE or --batch FILE")
    submission = Submission(type_, _parse(data), **chosen)

    async def work(client: Client) -> int:
        task = await client.call("submit", submission.body())
        if task.get("duplicate") and not wants_json:
            echo("No new task was submitted, because this one already exists.", err=True)
        if not waits:
            echo(as_json(task) if wants_json else task["id"])
            return 0
        task = await finished(client, task["id"], timeout=wait_timeout)
        return _show_end(task, wants_json=wants_json)

    return with_client(url, patience, work)


def _tasks_in(file: IO[bytes], type_: str | None, chosen: Object) -> Iterator[PlacedTask]:
    if type_ is not None:
        return tasks_of_type(type_, file, chosen)
    if chosen:
        raise click.UsageError(
            "--batch without a TYPE cannot be combined with task options:"
            " put them into each task of the file"
        )
    return whole_tasks(file)


def _submit_all(found: Iterator[Batch], url: str, patience: float, *, wants_json: bool) -> int:
    async def work(client: Client) -> int:
        taken = 0
        try:
            for batch in found:
                task_ids = await _submitted(client, batch)
                taken += len(task_ids)
                for task_id in task_ids:
                    echo(as_json({"task_id": task_id}) if wants_json else task_id)
        except (NotTaken, Unreadable) as error:
            raise click.ClickException(
                f"{error} ({taken} tasks before it were submitted)"
            ) from None
        return 0

    return with_client(url, patience, work)


async def _submitted(client: Client, batch: Batch) -> list[str]:
    """Submit the batch and return the ids of its tasks.

    Raises:
        NotTaken: none of its tasks was accepted.
    """
    try:
        answer = await client.call("submit_batch", {"tasks": batch.tasks})
    except InvalidRequest as error:
        raise NotTaken("; ".join(_mistakes(batch, error))) from None
    except (RequestRefused, ValueError) as error:  # The client itself refuses oversized values.
        raise NotTaken(f"{_places(batch)}: {error}") from None
    task_ids: list[str] = answer["task_ids"]
    return task_ids


def _places(batch: Batch) -> str:
    first, last = batch.places[0], batch.places[-1]
    return first if first == last else f"{first} to {last}"


def _mistakes(batch: Batch, error: InvalidRequest) -> Iterator[str]:
    """Yield the server's error messages, with each task's location in the file, not its index."""
    for mistake in error.errors:
        index, _, field = mistake["field"].removeprefix("tasks[").partition("]")
        place = batch.places[int(index)] if index.isdecimal() else batch.places[0]
        yield f"{place}: {field.removeprefix('.')} {mistake['message']}"


def _show_end(task: Object, *, wants_json: bool) -> int:
    is_completed = task["status"] == "completed"
    if wants_json:
        echo(as_json(task))
    elif is_completed:
        echo(as_json(task["result"]))
    else:
        echo(f"quorate: task {task['id']} {task['status']}: {task['error']}", err=True)
    return 0 if is_completed else 1


def _parse(data: str | None) -> Any:
    if data is None:
        return None
    try:
        # Restore the original bytes, so that invalid UTF-8 is reported by the decoder.
        return decode(data.encode(errors="surrogateescape"), Format.JSON)
    except Undecodable as error:
        quoted = json.dumps(data, ensure_ascii=False)
        hint = f"; a string needs its own quotes: {quoted!r}" if data[:1].isalnum() else ""
        raise click.BadParameter(f"{error}{hint}", param_hint="JSON") from None
