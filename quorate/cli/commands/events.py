"""`quorate events`, `monitor` and `keys`: events, log entries, and counts of stored records."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Coroutine, Iterator
from fnmatch import fnmatchcase
from typing import Any, cast

import click

from quorate.cli.commands.calls import with_client
from quorate.cli.commands.options import client_options
from quorate.cli.commands.output import Row, as_json, print_table
from quorate.cli.commands.repeats import Filter
from quorate.client.client import Client
from quorate.client.credentials import Credentials
from quorate.client.errors import EntriesGone, EventsGone
from quorate.client.events import EventSource
from quorate.client.failover import Object
from quorate.client.submissions import without_none
from quorate.client.urls import parse_urls
from quorate.protocol.types.values import STATUS_ALIASES
from quorate.runtime.event_loop import run, unless_set
from quorate.runtime.signals import stop_signal
from quorate.runtime.terminal import echo

PAGE_ENTRIES = 200
INDEX_MAX = (1 << 63) - 1
POLL_SECONDS = 0.2  # The interval at which `monitor` asks for new entries.
NAMES_MAX = 3  # How many example names `keys` prints for each kind of record.
# The fields of an event that `events` prints, in this order.
EVENT_FIELDS = (
    "task_id",
    "step",
    "queue",
    "key",
    "worker_id",
    "attempt",
    "lease_token",
    "node",
    "schedule",
    "error",
    "by",
)
OMITTED = ("op", "origin", "namespace", "content_type", "policy")  # Omitted by `monitor`.
KIND_WIDTH = 16  # Length of the longest event kind.


@click.command()
@click.option("--queue", cls=Filter, help="Only events of this queue.")
@click.option("--task", cls=Filter, metavar="ID", help="Only events of this task.")
@click.option("--worker", cls=Filter, metavar="ID", help="Only events of this worker.")
@click.option(
    "--kind", cls=Filter, help="Only events of these kinds, comma-separated: failed,expired"
)
@click.option("--from-start", is_flag=True, help="Start with the oldest stored event.")
@click.option("--after", metavar="POSITION", help="Start after the event with this position.")
@client_options
def events(
    *,
    from_start: bool,
    after: str | None,
    url: str,
    patience: float,
    wants_json: bool,
    **filters: Any,
) -> int:
    """Print events as they happen, until Ctrl-C.

    If a node fails, the command continues with the next one in --url, without gaps or duplicates.
    """
    if from_start and after is not None:
        raise click.UsageError("--from-start and --after cannot be combined")
    source = EventSource(
        parse_urls(url),
        after=after,
        from_oldest=from_start,
        patience_seconds=patience,
        credentials=Credentials.given(),
        **without_none(filters),
    )

    async def follow() -> None:
        while True:
            try:
                async for event in source:
                    echo(as_json(event) if wants_json else event_line(event))
            except EventsGone as gone:
                echo(f"quorate: {gone.detail}; some events were missed", err=True)
                source.position = gone.oldest

    return _until_stopped(follow)


@click.command()
@click.option(
    "--from", "from_index", type=click.IntRange(1, INDEX_MAX), help="Start with this log index."
)
@click.option("--from-start", is_flag=True, help="Start with the oldest entry in the log.")
@client_options
def monitor(
    *, from_index: int | None, from_start: bool, url: str, patience: float, wants_json: bool
) -> int:
    """Print every command of the replicated log as it is applied, until Ctrl-C."""
    if from_start and from_index is not None:
        raise click.UsageError("--from-start and --from cannot be combined")

    async def follow() -> None:
        async with Client(url, patience_seconds=patience) as client:
            newest = await client.call("cluster_log", {"limit": 1})
            index = from_index or (newest["first"] if from_start else newest["last"] + 1)
            while True:
                index, is_more = await _show_entries(client, index, wants_json=wants_json)
                if not is_more:
                    await asyncio.sleep(POLL_SECONDS)

    return _until_stopped(follow)


@click.command()
@click.argument("pattern", metavar="[PATTERN]", default="*")
@client_options
def keys(*, pattern: str, url: str, patience: float, wants_json: bool) -> int:
    """Count the cluster's tasks, queues, workers and nodes, and show a few ids or names of each.

    PATTERN selects rows by their key, for example 'tasks:*'.
    """
    for alias, status in STATUS_ALIASES.items():
        pattern = pattern.replace(alias, status)

    async def work(client: Client) -> int:
        rows = [row for row in await _records(client) if fnmatchcase(row["key"], pattern)]
        if not wants_json:
            rows = [row | {"some": _with_more(row)} for row in rows]
        print_table(rows, ("key", "count", "some"), wants_json=wants_json)
        return 0

    return with_client(url, patience, work)


def event_line(event: Row) -> str:
    """Return an event as text: date, kind, and the fields that are set."""
    names = [name for name in EVENT_FIELDS if event.get(name) is not None]
    fields = " ".join(f"{name}={_format_value(event[name])}" for name in names)
    return f"{event_time(event)}  {event['kind']:<{KIND_WIDTH}}  {fields}".rstrip()


def event_time(event: Row) -> str:
    """The date of an event or, if the node does not know it, its cluster time."""
    return event.get("date") or f"{event['time'] / 1000:.3f}s"


def command_line(entry: Object, command: Object) -> str:
    """Return a log command as text: wall time, index, proposing node, and the command."""
    node = str(command.get("origin", "")).partition("/")[0]
    place = f"{entry['index']} {node}".rstrip()
    fields = " ".join(f"{name}={_format_value(value)}" for name, value in _command_fields(command))
    return f"{entry['wall_time'] or '':<24} [{place}] {command['op']} {fields}".rstrip()


async def _show_entries(client: Client, index: int, *, wants_json: bool) -> tuple[int, bool]:
    """Print one page of log entries, starting at *index*.

    Return the index of the next entry to print, and whether that entry already exists.
    """
    try:
        page = await client.call("cluster_log", {"from": index, "limit": PAGE_ENTRIES})
    except EntriesGone as gone:
        echo(f"quorate: {gone.detail}; some entries were missed", err=True)
        return gone.first, True
    for entry in page["entries"]:
        header = {name: value for name, value in entry.items() if name != "commands"}
        for command in entry["commands"]:
            echo(as_json(header | command) if wants_json else command_line(entry, command))
        index = entry["index"] + 1
    return index, index <= page["last"]


async def _records(client: Client) -> list[Object]:
    """Return one row for each kind of record that the cluster has."""
    queues = await client.queues()
    by_status: Counter[Any] = Counter()
    for queue in queues:
        by_status.update(cast("dict[str, int]", queue["depth"]))
    rows = []
    for status, count in by_status.items():
        tasks = (await client.tasks_page(status=status, limit=NAMES_MAX))["tasks"] if count else []
        rows.append(_row(f"tasks:{status}", count, [task["id"] for task in tasks]))
    rows.append(_row("queues", len(queues), [queue["name"] for queue in queues]))
    workers = await client.workers()
    for worker_status in ("active", "draining", "lost"):
        ids = [worker["id"] for worker in workers if worker["status"] == worker_status]
        rows.append(_row(f"workers:{worker_status}", len(ids), ids))
    members = [member["id"] for member in (await client.cluster())["members"]]
    rows.append(_row("nodes", len(members), members))
    return [row for row in rows if row["count"]]


def _row(key: str, count: int, names: list[str]) -> Object:
    return {"key": key, "count": count, "some": names[:NAMES_MAX]}


def _with_more(row: Object) -> list[str]:
    """Return the example names, with an ellipsis if there are more."""
    examples: list[str] = row["some"]
    return [*examples, "…"] if row["count"] > len(examples) else examples


def _command_fields(command: Object) -> Iterator[tuple[str, Any]]:
    """Yield the fields to print. If the command submits several tasks, they are summarized."""
    tasks = command.get("tasks")
    if command["op"] == "add_steps":  # Its tasks are children, and only a part of what it adds.
        command, tasks = command | {"tasks": len(tasks or ())}, None
    if tasks is not None and len(tasks) != 1:
        yield "tasks", len(tasks)
        for name in ("type", "queue"):
            yield name, sorted({task[name] for task in tasks})
        return
    fields = command if tasks is None else tasks[0]
    for name, value in fields.items():
        if name not in OMITTED and value not in ([], {}, 0):
            yield name, value


def _format_value(value: object) -> str:
    """Return a value as text, quoted if it contains spaces or unprintable characters."""
    if isinstance(value, list) and all(isinstance(item, str) for item in value):
        value = ",".join(value)
    text = value if isinstance(value, str) else as_json(value)
    return as_json(text) if " " in text or not text.isprintable() else text


def _until_stopped(follow: Callable[[], Coroutine[Any, Any, None]]) -> int:
    """Run *follow* until SIGTERM or SIGINT. That is the normal way to stop it, so return 0."""

    async def work() -> int:
        await unless_set(stop_signal(), follow())
        return 0

    return run(work())
