"""A worker in the process and event loop of a test."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

from quorate.worker.handler import Handler
from quorate.worker.settings import WorkerSettings
from quorate.worker.worker import Worker


@contextlib.asynccontextmanager
async def working(
    url: str,
    *handlers: Handler[..., Any],
    name: str = "worker",
    resources: Any = (),
    middleware: Any = (),
    **settings: Any,
) -> AsyncIterator[Worker]:
    """Run a worker, and stop it at the end. *url* may be a comma-separated list of URLs."""
    chosen = WorkerSettings(urls=url, name=name, **settings)
    worker = Worker(handlers, chosen, resources=resources, middleware=middleware)
    running = asyncio.create_task(worker.run())
    try:
        yield worker
    finally:
        worker.stop()
        await running


def heartbeat_processes(worker_pid: int) -> list[int]:
    """The processes that send heartbeats for the worker with this process id."""
    found = []
    for place in Path("/proc").glob("[0-9]*/cmdline"):
        with contextlib.suppress(OSError):
            arguments = place.read_bytes().split(b"\0")
            if arguments[-2:] == [str(worker_pid).encode(), b""] and b"-I" in arguments:
                found.append(int(place.parent.name))
    return found
