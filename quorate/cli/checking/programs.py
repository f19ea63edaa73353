"""Loads the code to try, and opens its resources if the user has asked for that."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from typing import Any, NamedTuple

from quorate.cli.checking.local_run import Program
from quorate.worker.handler import Handler
from quorate.worker.loading.declared import Modules, load_objects
from quorate.worker.loading.handlers import load_handlers, surroundings_in
from quorate.worker.middleware import RunMiddleware
from quorate.worker.runs.open_resources import WorkerResources


class Code(NamedTuple):
    """The code to try, as it was imported."""

    handlers: Mapping[str, Handler[..., Any]]
    modules: Modules
    middleware: Sequence[RunMiddleware] = ()  # What every run needs, also without resources.
    # The tasks in the program's outbox, as they will be submitted. None if it cannot be read.
    unsent: Sequence[Mapping[str, Any]] | None = ()


def load_code(modules: Sequence[str]) -> Code:
    """Import the modules, as `quorate worker` does."""
    return Code(load_handlers(modules), load_objects(modules))


@asynccontextmanager
async def open_program(code: Code, *, with_resources: bool) -> AsyncIterator[Program]:
    """Yield the program of *code*, with its resources and middleware if *with_resources*.

    Raises:
        ResourceFailed: a resource could not be opened.
    """
    if not with_resources:
        yield Program(code.handlers, middleware=code.middleware)
        return
    surroundings = surroundings_in(code.modules, code.handlers.values())
    middleware = list(dict.fromkeys([*code.middleware, *surroundings.middleware]))
    # An outbox would take its rows from the workers, and could not deliver them.
    to_open = [item for item in surroundings.resources if not item.__quorate_resource__().is_outbox]
    async with WorkerResources(to_open, on_failure=lambda: None) as resources:
        await resources.open()
        yield Program(code.handlers, resources.values, middleware)
