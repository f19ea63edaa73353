"""Opens the resources of the code to try, if the user has asked for that."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable, Mapping
from contextlib import asynccontextmanager
from typing import Any

from quorate.node.checking.local_run import Program
from quorate.worker.handler import Handler
from quorate.worker.loading.handlers import surroundings_in
from quorate.worker.runs.open_resources import WorkerResources


@asynccontextmanager
async def open_program(
    modules: Iterable[str], handlers: Mapping[str, Handler[..., Any]], *, with_resources: bool
) -> AsyncIterator[Program]:
    """Yield the program of *modules*, with its resources and middleware if *with_resources*.

    Raises:
        ResourceFailed: a resource could not be opened.
    """
    if not with_resources:
        yield Program(handlers)
        return
    surroundings = surroundings_in(modules, handlers.values())
    # An outbox would take its rows from the workers, and could not deliver them.
    to_open = [item for item in surroundings.resources if not item.__quorate_resource__().is_outbox]
    async with WorkerResources(to_open, on_failure=lambda: None) as resources:
        await resources.open()
        yield Program(handlers, resources.values, surroundings.middleware)
