"""`quorate submit`: submit one task from the command line, or many from a file.

The tasks of a file are submitted in batches, with one request for each batch.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import IO, TYPE_CHECKING, Any

import click

from quorate.base.values.constants import LARGE_BYTES_MAX
from quorate.cli.commands.batches import Batch, PlacedTask, batches, tasks_of_type, whole_tasks
from quorate.cli.commands.calls import with_client
from quorate.cli.commands.cells import DATE_ORDERS, Notation
from quorate.cli.commands.options import client_options, json_value
from quorate.cli.commands.output import as_json
from quorate.cli.commands.records import TEXT_BYTES_MAX, Unreadable, bounded_lines
from quorate.cli.commands.task_flags import chosen_options, task_flags
from quorate.cli.commands.waiting import wait_for_end, wait_options
from quorate.client.client import Client
from quorate.client.errors import InvalidRequest, RequestRefused, readable
from quorate.client.failover import Object
from quorate.client.submissions import Submission, requested
from quorate.protocol import types
from quorate.protocol.wire.saved_text import text_of
from quorate.runtime.terminal import echo

if TYPE_CHECKING:
    from quorate.cli.commands.checked_tasks import Application


class BatchRefused(Exception):
    """Some tasks were rejected. The message gives the reason and their location in the file."""


FILE_RULES = """
A file for --batch has JSON (an array, or an object on each line), or CSV with a header. Without a
TYPE, each object is a task as for POST /tasks. With a TYPE, each object or row holds the handler's
arguments by name. A handler with one parameter gets the whole object, unless a field has that
parameter's name.

Tasks are sent in atomic batches of up to 1,000 tasks or 1 MiB. At the first error, the command
names the line, and says how many tasks it has submitted.

In CSV, the separator may be a comma, semicolon, tab or |. Empty cells are left out. Other cells are
strings, which the worker converts if they are written as in JSON.

With --app, all tasks are checked before any is sent, and each mistake is listed with its line and
column. With a TYPE too, the tasks get the handler's options. Column names may then differ from the
parameters in letter case, spaces, - and _, and an unknown column is a mistake, unless you name it
in --skip-column. A title above the header is skipped. Each cell is read as its parameter's type:

\b
bool                  true, No, 1, WAHR, FAUX and the like
int, float, Decimal   1234.5 or 1234,5 or 1.234,50 or 1 234
                      1.000 and 1,000 need --decimal-mark
                      rejected: 5% and currency signs
date, datetime, time  2030-01-31, 20300131, 31.01.2030, 1/31/2030 1:05 PM,
                      31 Jan 2030 13:05 +0100
                      01/02/2030 needs --date-order
                      rejected: 31.01.30, and a spreadsheet's 47514
Enum, Literal         a value or a member's name, in any letter case
list, dict, a class   JSON
str                   the cell as it is
"""


@click.command(epilog=FILE_RULES)
@click.argument("type_", metavar="[TYPE]", required=False)
@click.argument("data", metavar="[JSON]", required=False)
@click.option(
    "--batch",
    type=click.File("rb"),
    help="Submit the tasks in this JSON file. With TYPE, submit one task for each row of a CSV"
    " file. Use '-' to read standard input.",
)
@click.option(
    "--app",
    "modules",
    metavar="MODULE",
    multiple=True,
    help="Check the tasks against this module's handlers before any is submitted, and read the"
    " cells of a CSV file as the handler's types.",
)
@click.option(
    "--decimal-mark",
    type=click.Choice([".", ","]),
    help="With --app: the decimal mark of a CSV file, for numbers such as 1.000.",
)
@click.option(
    "--date-order",
    type=click.Choice(DATE_ORDERS, case_sensitive=False),
    help="With --app: whether dates such as 01/02/2030 begin with the day or the month.",
)
@click.option(
    "--skip-column",
    "skipped",
    metavar="NAME",
    multiple=True,
    help="Leave out this column of a CSV file. You can repeat the option.",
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
    modules: tuple[str, ...],
    decimal_mark: str | None,
    date_order: str | None,
    skipped: tuple[str, ...],
    waits: bool,
    wait_timeout: float | None,
    url: str,
    patience: float,
    wants_json: bool,
    **options: Any,
) -> int:
    """Submit a task of type TYPE with JSON as its data, and print its id.

    If JSON is '-', read it from standard input.
    With --batch, submit all tasks in a file, and print their ids in the same order.

    \b
    Examples: quorate submit process '"Hello World"' --wait
              quorate submit invoice --batch customers.csv --app shop.tasks
    """
    waits = waits or wait_timeout is not None
    chosen = chosen_options(options)
    notation = Notation(decimal_mark, date_order)
    if any(notation) and not (modules and batch and type_):
        raise click.UsageError("--decimal-mark and --date-order need a TYPE, --batch and --app")
    if skipped and not (batch and type_):
        raise click.UsageError("--skip-column needs a TYPE and --batch")
    if batch is not None:
        if data is not None or waits or chosen.keys() & {"id", "idempotency_key"}:
            raise click.UsageError(
                "--batch cannot be combined with JSON, --id, --idempotency-key or --wait"
            )
        tasks = _tasks_in(bounded_lines(batch), type_, chosen, modules, notation, skipped)
        return _submit_all(batches(tasks), url, patience, wants_json=wants_json)
    if type_ is None:
        raise click.UsageError("give a task TYPE or --batch FILE")
    if data == "-":
        data = _standard_input()
    body = Submission(type_, json_value(data), **chosen).body()
    if modules:
        with _application(modules) as application:
            body = requested(application.handler_of(type_).options) | body
            application.prepare(body, chosen)
    return _submit_one(
        body, url, patience, waits=waits, timeout=wait_timeout, wants_json=wants_json
    )


def _standard_input() -> str:
    content = sys.stdin.buffer.read(TEXT_BYTES_MAX + 1)
    if len(content) > TEXT_BYTES_MAX:
        raise click.ClickException(
            f"the input has more than {TEXT_BYTES_MAX:,} bytes, and the limit for a task's data is"
            f" {LARGE_BYTES_MAX:,}"
        )
    try:
        return text_of(content)
    except UnicodeDecodeError as error:
        raise click.UsageError(f"the input is not valid {error.encoding.upper()}") from None


def _explain_duplicate(body: Object, task: Object) -> str:
    if "debounce" not in body:
        return "No new task was submitted, because this one already exists."
    if "data" not in task or "data_bytes" in task or "content_hidden" in task:
        return "No new task was added: this one has the newest data of the key."
    if task["data"] == body["data"]:
        return "No new task was added: this one has your data now."
    return "Your data was dropped, because this task has newer data."


def _submit_one(
    body: Object, url: str, patience: float, *, waits: bool, timeout: float | None, wants_json: bool
) -> int:
    async def work(client: Client) -> int:
        try:
            task = await client.call("submit", body)
        except UnicodeError:
            raise  # An argument that is not UTF-8 is reported as a usage error.
        except ValueError as error:  # The client itself refuses oversized values.
            raise click.ClickException(str(error)) from None
        if task.get("duplicate") and not wants_json:
            echo(_explain_duplicate(body, task), err=True)
        if not waits:
            echo(as_json(task) if wants_json else task["id"])
            return 0
        task = await wait_for_end(client, task["id"], timeout=timeout)
        return _print_outcome(task, wants_json=wants_json)

    return with_client(url, patience, work)


def _tasks_in(
    file: Iterable[bytes],
    type_: str | None,
    chosen: Object,
    modules: tuple[str, ...],
    notation: Notation,
    skipped: tuple[str, ...],
) -> Iterable[PlacedTask]:
    if type_ is None and chosen:
        raise click.UsageError(
            "--batch without a TYPE cannot be combined with task options:"
            " put them into each task of the file"
        )
    if not modules:
        return whole_tasks(file) if type_ is None else tasks_of_type(type_, file, chosen, skipped)
    with _application(modules) as application:
        if type_ is None:
            return application.whole_tasks(whole_tasks(file))
        return application.tasks_of_type(type_, file, chosen, notation, skipped)


@contextmanager
def _application(modules: tuple[str, ...]) -> Iterator[Application]:
    """Import the handlers, and end the command if a task does not fit them."""
    from quorate.cli.commands.checked_tasks import Application  # noqa: PLC0415 - A slow import.

    try:
        yield Application(modules)
    except Unreadable as error:
        *mistakes, last = str(error).split("\n")
        for mistake in mistakes:
            echo(f"quorate: {mistake}", err=True)
        raise click.ClickException(f"{last} (no task was submitted)") from None


def _submit_all(pending: Iterator[Batch], url: str, patience: float, *, wants_json: bool) -> int:
    async def work(client: Client) -> int:
        count = 0
        try:
            for batch in pending:
                task_ids = await _submit_batch(client, batch)
                count += len(task_ids)
                for task_id in task_ids:
                    echo(as_json({"task_id": task_id}) if wants_json else task_id)
        except (BatchRefused, Unreadable) as error:
            raise click.ClickException(
                f"{error} ({count} tasks before it were submitted)"
            ) from None
        return 0

    return with_client(url, patience, work)


async def _submit_batch(client: Client, batch: Batch) -> list[str]:
    """Submit the batch and return the ids of its tasks.

    Raises:
        BatchRefused: none of its tasks was accepted.
    """
    try:
        reply = await client.call("submit_batch", {"tasks": batch.tasks})
    except InvalidRequest as error:
        raise BatchRefused("; ".join(_mistakes(batch, error))) from None
    except (RequestRefused, ValueError) as error:  # The client itself refuses oversized values.
        raise BatchRefused(f"{_places(batch)}: {error}") from None
    task_ids: list[str] = reply["task_ids"]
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


def _print_outcome(task: types.Task, *, wants_json: bool) -> int:
    is_completed = task["status"] == "completed"
    if wants_json:
        echo(as_json(task))
    else:
        for text in task.get("warnings", ()):
            echo(f"quorate: warning: {text}", err=True)
        if is_completed:
            echo(as_json(readable(task["result"])))
        else:
            echo(f"quorate: task {task['id']} {task['status']}: {task['error']}", err=True)
    return 0 if is_completed else 1
