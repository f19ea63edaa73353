"""Wait for a task to end, and meanwhile print to standard error why it has not ended."""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections.abc import AsyncIterator, Callable

import click

from quorate.base.errors import QuorateError
from quorate.cli.commands.options import SECONDS_MAX, F, Number, combine, option
from quorate.client.client import Client
from quorate.client.pauses import describe_pause, pause_advice
from quorate.protocol import types
from quorate.runtime.terminal import echo

FINAL = frozenset({"completed", "failed", "cancelled", "expired"})
FIRST_SECONDS = 2.0  # Delay before the command first prints why the task has not ended.
NEXT_SECONDS = 10.0  # How often the command checks whether the reason for waiting has changed.
LATE_SECONDS = 1.0  # Extra time for the node's response to arrive after the timeout.


def wait_options(*, help: str) -> Callable[[F], F]:  # noqa: A002 - As in `click.option`.
    """Add the options `--wait` and `--wait-timeout`. *help* is the help text of `--wait`."""
    waits = option("--wait", "waits", variable="QUORATE_WAIT", is_flag=True, help=help)
    timeout = click.option(
        "--wait-timeout",
        type=Number(0, SECONDS_MAX),
        help="Wait at most this many seconds; the exit status is 1 if the task has not ended.",
    )
    return combine(waits, timeout)


async def wait_for_end(client: Client, task_id: str, *, timeout: float | None) -> types.Task:  # noqa: ASYNC109 - On timeout, it reports why the task has not ended.
    """Wait for the task to end and return it.

    Raises:
        ClickException: the task has not ended after *timeout* seconds. The task continues.
    """
    reason = "no node has answered"
    loop = asyncio.get_running_loop()
    until = math.inf if timeout is None else loop.time() + timeout
    wait = FIRST_SECONDS
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(None if timeout is None else timeout + LATE_SECONDS):
            while True:
                left = max(0.0, until - loop.time())
                task = await client.task(task_id, wait=min(wait, left))
                if task["status"] in FINAL:
                    return task
                previous, reason = reason, describe_pause(task) or await _reason(client, task)
                if left <= wait:
                    break
                if reason != previous and "paused" in task:
                    print_pause(task)
                    echo(f"quorate: still waiting for task {task_id}", err=True)
                elif reason != previous:
                    echo(f"quorate: {reason}; still waiting for task {task_id}", err=True)
                wait = NEXT_SECONDS
    raise click.ClickException(f"task {task_id} has not ended after {timeout} seconds: {reason}")


def print_pause(task: types.Task) -> None:
    """If *task* has a pause, print its error and the commands that end it."""
    for line in pause_advice(task):
        echo(f"quorate: {line}", err=True)


@contextlib.asynccontextmanager
async def reporting_pauses(
    client: Client, task_id: str, warn: Callable[[str], None]
) -> AsyncIterator[None]:
    """While the block waits for something else, call *warn* for each new pause of the task."""

    async def watch() -> None:
        text = None
        await asyncio.sleep(FIRST_SECONDS)
        while True:
            with contextlib.suppress(QuorateError):  # The block reports its own errors.
                previous, text = text, describe_pause(await client.call("task", {"id": task_id}))
                if text and text != previous:
                    warn(text)
            await asyncio.sleep(NEXT_SECONDS)

    watcher = asyncio.create_task(watch())
    try:
        yield
    finally:
        watcher.cancel()
        await asyncio.wait([watcher])


async def _reason(client: Client, task: types.Task) -> str:
    """Return why the task has not ended."""
    match task["status"], task["waiting_for"]:
        case "pending", "worker":
            return _describe_unserved(task)
        case "pending", str(reason) if reason not in ("paused", "slot"):
            return str(task["waiting_detail"])
        case "pending", _:
            is_paused = (await client.queue(task["queue"]))["paused"]
            return f"queue {task['queue']!r} is paused" if is_paused else "all workers are busy"
        case "blocked", _:
            return str(task["waiting_detail"])
        case "scheduled", _:
            return f"the task is scheduled for {task['run_at']}"
        case "retrying", "snooze":
            return f"the task runs again at {task['retry_at']}; {task['waiting_detail']}"
        case "retrying", _:
            return f"the task will be retried at {task['retry_at']} after error {task['error']!r}"
        case "processing", _:
            return f"worker {task['worker_id']} is running the task"
        case status, _:
            return f"the task is {status}"


def _describe_unserved(task: types.Task) -> str:
    """Return a message saying that no connected worker serves the task's type, queue and tags."""
    work = f"type {task['type']!r} from queue {task['queue']!r}"
    tags = f" with {', '.join(task['requires'])}" if task["requires"] else ""
    qualifier = " that can run steps" if task.get("step_counts") and task["deliveries"] else ""
    return f"no connected worker{qualifier} serves {work}{tags}"
