"""Deletes the tasks that have a forgotten result's arguments: the first, and one for each retry.

It must not lose work, so an unfinished task and a dead letter stay.
"""

from __future__ import annotations

import logging
from contextlib import suppress

from quorate.celery.publisher import META_CHARACTERS_MAX
from quorate.client.client import Client
from quorate.client.errors import Forbidden, TaskUnknown
from quorate.logs import Rarely
from quorate.protocol import types
from quorate.protocol.wire.ids import normalized

# A worker stores the result a moment before it reports the end of its task.
ENDING_SECONDS = 5.0

_rarely = Rarely(logging.getLogger(__name__))


async def delete_tasks(
    client: Client, celery_id: str, last_id: str | None, *, is_ending: bool
) -> None:
    """Delete the ended tasks of *celery_id*. *last_id* is that of its last retry, if any."""
    wait = ENDING_SECONDS if is_ending else 0
    tasks = []
    # Each retry has the task before it as its origin, and Celery's id in its metadata.
    while (task := await _find(client, last_id, wait)) is not None:
        if task["meta"].get("celery_id") != celery_id[:META_CHARACTERS_MAX]:
            break
        tasks.append(task)
        last_id = task["origin"]
    if first := await _find(client, normalized(celery_id), wait):
        tasks.append(first)
    for task in reversed(tasks):  # A repeated call finds the other retries only through the last.
        if task["status"] in ("completed", "cancelled"):
            await _delete(client, task["id"])


async def _find(client: Client, task_id: str | None, wait: float) -> types.Task | None:
    with suppress(TaskUnknown, Forbidden):  # Another broker may have run the task.
        return None if task_id is None else await client.task(task_id, wait=wait)
    return None


async def _delete(client: Client, task_id: str) -> None:
    try:
        with suppress(TaskUnknown):
            await client.delete_task(task_id)
    except Forbidden as error:  # The role `submit` does not suffice for every task.
        _rarely.warn("forget() cannot delete the task with its arguments", error)
