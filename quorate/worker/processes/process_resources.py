"""Keeps the resources that only handlers' processes need out of the worker's own process.

Any code may rely on the side effects of a resource without naming it. So the worker leaves out no
resource if it runs a handler itself, and none that comes before a resource that it opens.
"""

from __future__ import annotations

import inspect
from collections.abc import Collection
from itertools import takewhile
from typing import Any

from quorate.worker.handler import Handler
from quorate.worker.processes.process_pool import Processes
from quorate.worker.resources import Resource
from quorate.worker.runs.open_resources import WorkerResources


async def open_where_needed(
    resources: WorkerResources, handlers: Collection[Handler[..., Any]], processes: Processes
) -> None:
    """Open each resource in the worker or in a first process, which then waits for tasks.

    Raises:
        ResourceFailed: one could not be opened.
    """
    users = _only_for_processes(resources, handlers)
    await resources.open(without=users)
    if users and not await processes.start_for(users.values()):
        # If a resource is the reason, this raises its error. Runs report any other reason.
        await resources.open()


def named_by(handler: Handler[..., Any]) -> list[Resource[Any]]:
    """The resources among the global variables that the handler's own code names."""
    try:
        variables = inspect.getclosurevars(inspect.unwrap(handler.function)).globals
    except (TypeError, ValueError):  # It is no function, or its closure has an empty cell.
        return []
    return [value for value in variables.values() if type(value) is Resource]


def _only_for_processes(
    resources: WorkerResources, handlers: Collection[Handler[..., Any]]
) -> dict[Resource[Any], Handler[..., Any]]:
    """The resources that the worker does not need, each with a handler that names it."""
    if not all(handler.in_process for handler in handlers):
        return {}
    users: dict[Resource[Any], Handler[..., Any]] = {}
    for handler in handlers:
        named = named_by(handler)
        if not any(r in resources.deferred or r.name in resources.replaced for r in named):
            # An async resource may do background work, whose failure must stop the worker.
            users |= {resource: handler for resource in named if not resource.is_async}
    at_start = [r for r in resources.declared if not (r.is_outbox or r in resources.deferred)]
    # Only an unbroken run at the end may be left out: later resources may rely on earlier ones.
    last = set(takewhile(users.__contains__, reversed(at_start)))
    return {resource: users[resource] for resource in at_start if resource in last}
