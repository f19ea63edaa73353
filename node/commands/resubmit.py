"""`quorate resubmit`: submit the tasks of a backup or a data directory that a cluster lacks."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterator
from functools import partial
from itertools import islice
from pathlib import Path

import click

from quorate.cluster.snapshots.offline import read_directory
from quorate.cluster.snapshots.restore import read_backup
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.new_task import DEFAULT_NAMESPACE
from quorate.cluster.state_machine.queue_patterns import Patterns, matches
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.searches.queries import GetTask
from quorate.gateway.client.client import Client
from quorate.gateway.client.errors import RequestRefused
from quorate.gateway.client.failover import Object
from quorate.gateway.resources.task_options import STORED
from quorate.gateway.resources.task_responses import shown_task
from quorate.gateway.wire.encoding import decode_stored
from quorate.node.commands.batches import batches
from quorate.node.commands.calls import number_of_tasks, with_client
from quorate.node.commands.events import INDEX_MAX
from quorate.node.commands.options import client_options
from quorate.node.commands.output import as_json
from quorate.node.terminal import echo

LOOKUPS_MAX = 200  # How many tasks are looked up in the cluster at a time.
_SCHEDULED = "of schedules; `quorate schedules run` submits a schedule's task"
_HIDDEN = "of queues for which the token is not valid"
# `unique` is not copied, because only a digest of its key is stored.
_COPIED = ("id", "type", "run_at", *(each.name for each in STORED if each.name != "unique"))


@click.command()
@click.argument("source", type=click.Path(exists=True, path_type=Path))
@click.option(
    "--from-index",
    type=click.IntRange(0, INDEX_MAX),
    default=0,
    help="Only tasks that were submitted in this log entry or a later one.",
)
@click.option("--queue", "queues", multiple=True, help="Only tasks of this queue; can be repeated.")
@click.option(
    "--finished", "has_finished", is_flag=True, help="Also tasks that had ended; they run again."
)
@click.option("--dry-run", "is_dry_run", is_flag=True, help="Only list the tasks.")
@client_options
def resubmit(
    *,
    source: Path,
    from_index: int,
    queues: tuple[str, ...],
    has_finished: bool,
    is_dry_run: bool,
    url: str,
    patience: float,
    wants_json: bool,
) -> int:
    """Submit the unfinished tasks of SOURCE that the cluster does not have, and print their ids.

    SOURCE is a backup, or the data directory of a stopped node. The tasks keep their ids, their
    order and their options, so the command can safely be repeated. Tasks that a schedule submitted
    are left out, because only the schedule can give a task its occurrence.
    """
    machine = (read_directory(source) if source.is_dir() else read_backup(source)).machine
    tasks = (
        task
        for task in machine.state.namespace(DEFAULT_NAMESPACE).listing
        if task.created.index >= from_index
        and (has_finished or not task.status.is_final)
        and (not queues or task.spec.queue in queues)
    )

    submission = None if is_dry_run else partial(_submission, machine)

    async def work(client: Client) -> int:
        counts: Counter[str] = Counter()
        async for task_id in _resubmitted(client, tasks, submission, counts):
            echo(as_json({"task_id": task_id}) if wants_json else task_id)
        done = "would be submitted" if is_dry_run else "submitted"
        said = f"{number_of_tasks(counts['new'])} {done}; the cluster already has {counts['had']:,}"
        echo(said, err=True)
        for reason in (_SCHEDULED, _HIDDEN):
            if counts[reason]:
                echo(f"left out: {number_of_tasks(counts[reason])} {reason}", err=True)
        return 0

    return with_client(url, patience, work)


async def _resubmitted(
    client: Client,
    tasks: Iterator[Task],
    submission: Callable[[Task], Object] | None,
    counts: Counter[str],
) -> AsyncIterator[str]:
    """Yield the id of each task that the cluster lacks, and submit it if *submission* is given."""
    queues = (await client.call("access"))["queues"]
    patterns = None if queues is None else tuple(queues)
    for some in _portions(tasks):
        fates = await asyncio.gather(*(_fate(client, task, patterns) for task in some))
        counts.update(fates)
        lacked = [task for task, fate in zip(some, fates, strict=True) if fate == "new"]
        if submission is not None:
            for batch in batches((task.id, submission(task)) for task in lacked):
                await client.call("submit_batch", {"tasks": batch.tasks})
        for task in lacked:
            yield task.id


def _portions(tasks: Iterator[Task]) -> Iterator[list[Task]]:
    while some := list(islice(tasks, LOOKUPS_MAX)):
        yield some


async def _fate(client: Client, task: Task, patterns: Patterns) -> str:
    """Return "new" if the task must be submitted, "had" if it exists, or why it is left out."""
    if not matches(patterns, task.spec.queue):
        return _HIDDEN
    try:
        await client.task(task.id)
    except RequestRefused as error:
        if error.code != "task_unknown":
            raise
        return "new" if task.spec.schedule is None else _SCHEDULED
    return "had"


def _submission(machine: StateMachine, task: Task) -> Object:
    view = machine.answer(GetTask(task.id))
    assert view is not None
    shown = dict(shown_task(view)) | {"argument": task.spec.argument}
    options = {name: shown[name] for name in _COPIED if shown.get(name) is not None}
    return options | {"data": decode_stored(view.payload, view.content_type)}
