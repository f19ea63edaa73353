"""The end of `quorate cancel`: which steps have completed in spite of the cancel."""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Iterable
from contextlib import suppress
from typing import Any

from quorate.base.values.frozen_texts import IN_SPITE_OF_CANCEL
from quorate.cli.commands.filters import as_arguments
from quorate.client.client import Client
from quorate.client.errors import RequestRefused
from quorate.runtime.terminal import echo

WAIT_SECONDS = 5.0  # For workflows whose steps are running.
_SHOWN_MAX = 10


async def report_ids(client: Client, task_ids: Iterable[str]) -> None:
    """Wait briefly for these cancelled tasks, and print the errors of those with such steps."""
    await asyncio.gather(*(_report_one(client, task_id) for task_id in task_ids))


async def report_matches(client: Client, filters: Any) -> None:
    """The same for some tasks that match, with the command that lists all."""
    query: Any = {name: value for name, value in filters.items() if name not in ("all", "status")}
    search: Any = query | {"status": "cancelled", "text": IN_SPITE_OF_CANCEL.words}
    with suppress(RequestRefused):  # The token may lack the role `read`.
        running = (await client.tasks_page(limit=_SHOWN_MAX, status="processing", **query))["tasks"]
        ending = [task["id"] for task in running if task["cancel_requested"]]
        ended = await asyncio.gather(*(client.task(id_, wait=WAIT_SECONDS) for id_ in ending))
        found = (await client.tasks_page(limit=_SHOWN_MAX, **search))["tasks"]
        for task in found:
            echo(f"quorate: {task['id']}: {task['error']}", err=True)
        if found or any(not task["finished_at"] for task in ended):
            command = shlex.join(["quorate", "tasks", *as_arguments(search)])
            echo(f"quorate: to list the tasks in which a step still completes: {command}", err=True)


async def _report_one(client: Client, task_id: str) -> None:
    with suppress(RequestRefused):  # The cancel has reported an unknown task.
        task = await client.task(task_id)
        is_busy = task["status"] == "processing" or task.get("child_counts", {}).get("open")
        if is_busy and task["cancel_requested"]:
            task = await client.task(task_id, wait=WAIT_SECONDS)
            if not task["finished_at"]:
                advice = f"Once it has ended, `quorate task {task_id}` says so in its error"
                echo(f"quorate: a running step may still complete. {advice}", err=True)
        if IN_SPITE_OF_CANCEL.matches(task["error"]):
            echo(f"quorate: {task_id}: {task['error']}", err=True)
