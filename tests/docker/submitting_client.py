"""A client in a pod. It submits tasks until SIGTERM, and prints each task's id and submit latency.

`test_kubernetes_pods.py` passes this text to Python in a container.
"""

from __future__ import annotations

import asyncio
import os
import signal
import sys
import time

from quorate import Client

CALLERS = 4
PAUSE_SECONDS = 0.02  # So that the cluster is busy, and not overloaded.


async def run() -> None:
    """Submit tasks from `CALLERS` concurrent loops until SIGTERM."""
    is_over = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, is_over.set)
    async with Client(os.environ["QUORATE_URL"]) as client, asyncio.TaskGroup() as callers:
        for _ in range(CALLERS):
            callers.create_task(submit(client, is_over))


async def submit(client: Client, is_over: asyncio.Event) -> None:
    """Submit tasks one at a time until *is_over* is set. Any error ends the program."""
    while not is_over.is_set():
        started = time.monotonic()
        handle = await client.submit("echo", "from a pod")
        sys.stdout.write(f"{handle.id} {time.monotonic() - started:.3f}\n")
        sys.stdout.flush()
        await asyncio.sleep(PAUSE_SECONDS)


if __name__ == "__main__":
    asyncio.run(run())
