"""`quorate resubmit`: submit the tasks of a backup or a data directory that a cluster lacks."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from itertools import islice
from pathlib import Path

import click

from quorate.cluster.snapshots.offline import read_directory
from quorate.cluster.snapshots.restore import read_backup
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.model import Task
from quorate.cluster.state_machine.new_task import DEFAULT_NAMESPACE
from quorate.cluster.state_machine.queries import GetTask
from quorate.gateway.client.client import Client
from quorate.gateway.client.errors import RequestRefused
from quorate.gateway.client.failover import Object
from quorate.gateway.schema import serializers
from quorate.gateway.wire.encoding import decode_stored
from quorate.node.commands.batches import batches
from quorate.node.commands.calls import number_of_tasks, with_client
from quorate.node.commands.options import client_options
from quorate.node.commands.output import as_json
from quorate.node.terminal import echo

LOOKUPS_MAX = 200  # How many tasks are looked up in the cluster at a time.
INDEX_MAX = (1 << 63) - 1
# The fields of a task that are also fields of a submission. `unique` is not among them, because
# only a digest of its key is stored.
_COPIED = (
    *("id", "type", "queue", "priority", "run_at", "max_attempts", "backoff", "timeout", "ttl"),
    *("retention", "requires", "meta", "key", "key_on_failure", "tenant", "limits"),
)


@click.command()
@click.argument("source", type=click.Path(exists=True, path_type=Path))
@click.option(
    "--from-index",
    type=click.IntRange(0, INDEX_MAX),
    default=0,
    help="Only tasks that were submitted in this log entry or a later one.",
)
@click.option(
    "--finished", "has_finished", is_flag=True, help="Also tasks that had ended; they run again."
)
@click.option("--dry-run", "is_dry_run", is_flag=True, help="Only list the tasks.")
@client_options
def resubmit(
    *,
    source: Path,
    from_index: int,
    has_finished: bool,
    is_dry_run: bool,
    url: str,
    patience: float,
    wants_json: bool,
) -> int:
    """Submit the unfinished tasks of SOURCE that the cluster does not have, and print their ids.

    SOURCE is a backup, or the data directory of a stopped node. The tasks keep their ids, their
    order and their options, so the command can safely be repeated.
    """
    machine = (read_directory(source) if source.is_dir() else read_backup(source)).machine
    tasks = (
        task
        for task in machine.state.space(DEFAULT_NAMESPACE).listing
        if task.created.index >= from_index and (has_finished or not task.status.is_final)
    )

    async def work(client: Client) -> int:
        found = missing = 0
        for some in _portions(tasks):
            are_known = await asyncio.gather(*(_is_known(client, task.id) for task in some))
            lacked = [task for task, is_known in zip(some, are_known, strict=True) if not is_known]
            for batch in batches((task.id, _submission(machine, task)) for task in lacked):
                if not is_dry_run:
                    await client.call("submit_batch", {"tasks": batch.tasks})
                for task_id in batch.places:
                    echo(as_json({"task_id": task_id}) if wants_json else task_id)
            found, missing = found + len(some), missing + len(lacked)
        done = "would be submitted" if is_dry_run else "submitted"
        had = found - missing
        echo(f"{number_of_tasks(missing)} {done}; the cluster already has {had:,}", err=True)
        return 0

    return with_client(url, patience, work)


def _portions(tasks: Iterator[Task]) -> Iterator[list[Task]]:
    while some := list(islice(tasks, LOOKUPS_MAX)):
        yield some


async def _is_known(client: Client, task_id: str) -> bool:
    try:
        await client.task(task_id)
    except RequestRefused as error:
        if error.code != "task_unknown":
            raise
        return False
    return True


def _submission(machine: StateMachine, task: Task) -> Object:
    view = machine.answer(GetTask(task.id))
    assert view is not None
    shown = serializers.task(view) | {"argument": task.kind.argument}
    options = {name: shown[name] for name in (*_COPIED, "argument") if shown[name] is not None}
    return options | {"data": decode_stored(view.payload, view.content_type)}
