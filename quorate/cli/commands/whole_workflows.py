"""Sends a workflow of a backup to a cluster, for `quorate resubmit --workflows`.

A workflow is sent in *parts*, each of which is one `Resubmit` command. A large value does not fit
into a command. So it is uploaded first, and the command has the upload's *ticket* in its place.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import TypeVar

from quorate.base.values.new_task import NewTask
from quorate.client.client import Client
from quorate.client.large_values import Uploads
from quorate.cluster import codec
from quorate.cluster.state_machine import calendar
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.resubmitting import exporting
from quorate.cluster.state_machine.resubmitting.commands import Resubmit, SavedRun, SavedStep
from quorate.cluster.state_machine.state import State
from quorate.protocol.validation.tickets import UPLOAD
from quorate.protocol.wire import timestamps

Saved = TypeVar("Saved", SavedRun, SavedStep)


def time_of(state: State) -> str:
    """The time of the last change in a backup."""
    return timestamps.format_ms(calendar.date_ms(state, state.now.wall_ms))


def parts(state: State, root: Task) -> Iterator[Resubmit]:
    """Yield the commands that recreate the workflow *root* and its descendants.

    Raises:
        StorageDamaged: the backup lacks one of its values.
    """
    return exporting.commands(state, root, time_of(state))


async def send(client: Client, state: State, root: Task) -> None:
    """Send all parts of the workflow *root*. The cluster skips the parts that it already has."""
    for part in parts(state, root):
        uploads = Uploads(client._caller)
        try:
            command = replace(
                part,
                tasks=tuple([await _with_data(uploads, task) for task in part.tasks]),
                runs=tuple([await _with_result(uploads, run) for run in part.runs]),
                steps=tuple([await _with_result(uploads, step) for step in part.steps]),
            )
            await client.call("resubmit", {"id": root.id, "part": codec.pack_command(command)})
        finally:
            await uploads.drop()


async def _with_data(uploads: Uploads, new: NewTask) -> NewTask:
    """If the task's data is large, upload it and put its ticket in its place."""
    if not new.spec.is_large:
        return new
    return new._replace(payload=await _upload(uploads, new.payload))


async def _with_result(uploads: Uploads, saved: Saved) -> Saved:
    """If the result is large, upload it and put its ticket in its place."""
    if not saved.is_large:
        return saved
    return saved._replace(result=await _upload(uploads, saved.result or b""))


async def _upload(uploads: Uploads, content: bytes) -> bytes:
    """Upload *content*, and return its ticket in the binary form that commands have."""
    return UPLOAD.check(await uploads.send(content, result_of=None))
