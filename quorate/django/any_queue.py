"""Serves the queues that a project with `"QUEUES": []` names only when it enqueues a task.

A worker names its queues when it registers. So a second worker in the same process serves those
that appear later, and the first one is not disturbed.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Sequence
from dataclasses import replace
from typing import Any

from quorate.base.errors import QuorateError
from quorate.client.client import Client
from quorate.client.errors import Forbidden
from quorate.worker.handler import Handler
from quorate.worker.loading.handlers import Surroundings
from quorate.worker.resources import Resource
from quorate.worker.runs.open_resources import stop_requested
from quorate.worker.settings import WorkerSettings
from quorate.worker.worker import Worker

POLL_SECONDS = 1.0
QUEUES_MAX = 64  # A worker cannot register more. The queues that were found first are dropped.
_SAMPLED_TASKS = 20  # How many tasks of a queue are checked for a type of this project.

log = logging.getLogger(__name__)


class FurtherQueues:
    """A resource of the first worker. It looks for queues, and runs the second worker."""

    def __init__(
        self,
        handlers: Sequence[Handler[..., Any]],
        settings: WorkerSettings,
        surroundings: Surroundings,
    ) -> None:
        self._handlers = handlers
        self._types = {handler.name for handler in handlers}
        self._settings = settings
        self._surroundings = surroundings
        self._served = set(settings.queues or ())
        self._discovered: list[str] = []
        self._running: dict[asyncio.Task[None], Worker] = {}  # Replaced workers finish their tasks.

    def __quorate_resource__(self) -> Resource[None]:
        resource: Resource[None] = Resource(self._watching, name="further queues")
        resource.extra_close_seconds = self._settings.drain_seconds
        return resource

    async def _watching(self) -> AsyncIterator[None]:
        async with asyncio.TaskGroup() as group:
            watch = group.create_task(self._watch(group))
            stop = group.create_task(self._stop_with_first(watch))
            yield
            watch.cancel()
            stop.cancel()
            for worker in self._running.values():  # The group waits for their drains.
                worker._runner.stop_by_itself()

    async def _stop_with_first(self, watch: asyncio.Task[None]) -> None:
        """Stop when the first worker is asked to. The process may be killed before that ends."""
        await stop_requested.get().wait()
        watch.cancel()
        for worker in self._running.values():
            worker.stop()

    async def _watch(self, group: asyncio.TaskGroup) -> None:
        async with Client(self._settings.urls, token=self._settings.token) as client:
            while True:
                try:
                    if names := await self._unserved(client):
                        self._serve(names, group)
                except Forbidden:
                    self._warn_of_role()
                    return
                except QuorateError as error:
                    log.debug("cannot list the queues: %s", error)
                await asyncio.sleep(POLL_SECONDS)

    async def queues_now(self) -> list[str]:
        """All queues to serve, for a burst worker. It would not wait for a second worker."""
        found = []
        async with Client(self._settings.urls, token=self._settings.token) as client:
            try:
                found = await self._unserved(client)
            except Forbidden:
                self._warn_of_role()
        return [*sorted(self._served), *found][:QUEUES_MAX]

    def _warn_of_role(self) -> None:
        log.warning(
            "QUEUES is empty, and finding the queues needs the role `read`: this worker"
            " serves only %s; name the others in QUEUES or with --queues",
            ", ".join(sorted(self._served)),
        )

    async def _unserved(self, client: Client) -> list[str]:
        names = []
        for queue in await client.queues():
            name = queue["name"]
            is_new = name not in self._served and name not in self._discovered
            if queue["depth"]["pending"] and is_new:
                page = await client.tasks_page(queue=name, status="pending", limit=_SAMPLED_TASKS)
                if any(task["type"] in self._types for task in page["tasks"]):
                    names.append(name)
        return names

    def _serve(self, names: list[str], group: asyncio.TaskGroup) -> None:
        """Replace the second worker by one that also serves *names*. The old one drains."""
        log.info("also serving the queues %s", ", ".join(names))
        self._discovered = [*self._discovered, *names][-QUEUES_MAX:]
        for old in self._running.values():
            old._runner._begin_drain()  # Without a time limit, until the process is stopped.
        settings = replace(
            self._settings,
            name=f"{self._settings.name}-further",
            queues=self._discovered,
            restart_when_blocked=None,
        )
        around = self._surroundings
        worker = Worker(
            self._handlers, settings, resources=around.resources, middleware=around.middleware
        )
        running = group.create_task(worker.run())
        self._running[running] = worker
        running.add_done_callback(self._running.pop)
