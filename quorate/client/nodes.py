"""The client's methods for the cluster as a whole: its nodes, workers, events and backups."""

from __future__ import annotations

from collections.abc import AsyncGenerator
from contextlib import aclosing
from os import PathLike
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO, TypedDict, Unpack

from quorate.client.calls import Calls
from quorate.client.events import EventSource
from quorate.protocol import types

if TYPE_CHECKING:
    from quorate.base.backups.targets import Target


class EventFilters(TypedDict, total=False):
    """Filters for the event stream, all optional."""

    queue: str
    task: str
    worker: str
    kind: str


class Nodes(Calls):
    """Operations on workers and nodes."""

    async def workers(self) -> list[types.Worker]:
        """Return every worker, including those lost recently."""
        return [worker async for worker in self._all("workers", "workers", {})]

    async def worker(self, worker_id: str) -> types.Worker:
        """Return one worker.

        Args:
            worker_id: the worker's id.

        Raises:
            RequestRefused: there is no worker with this id (`worker_unknown`).
        """
        return await self.call("worker", {"id": worker_id})

    async def drain(self, worker_id: str) -> types.Draining:
        """Ask a worker to finish its running tasks, accept no new ones and exit.

        Args:
            worker_id: the worker's id.

        Raises:
            RequestRefused: the worker's session has ended (`worker_unknown`, `worker_lost`).
        """
        return await self.call("drain", {"id": worker_id})

    async def health(self) -> types.Health:
        """Return one node's health. `status` is "unhealthy" when the node has no quorum."""
        return (await self._caller.call("health", accepts_503=True)).value

    async def events(
        self,
        *,
        after: str | None = None,
        from_oldest: bool = False,
        **filters: Unpack[EventFilters],
    ) -> AsyncGenerator[types.Event, None]:
        """Yield events as they happen.

        If a node fails, the stream continues on the next one without gaps or duplicates.

        Args:
            after: begin after the event with this `position`.
            from_oldest: begin with the oldest event that is kept.
            **filters: only the events of this `queue`, `task`, `worker` or `kind`.

        Raises:
            EventsGone: events that this reader has not received are no longer kept.
        """
        source = EventSource(
            self._caller.urls,
            after=after,
            from_oldest=from_oldest,
            patience_seconds=self._caller.patience_seconds,
            credentials=self._caller.credentials,
            **filters,
        )
        async with aclosing(aiter(source)) as events:
            async for event in events:
                yield event

    async def backup(self, path: str | Path | BinaryIO | Target) -> int:
        """Save a consistent copy of all the cluster's data as *path*, and return its size in bytes.

        The copy contains everything that was acknowledged before the call. The file is renamed to
        *path* only after it is complete and has been checked. An existing file at *path* is
        replaced at that point, unless the copy lacks damaged data. A named pipe, a device or an
        open file gets the bytes as they arrive.

        Args:
            path: a file's name, or a file that is open for writing bytes.

        Raises:
            StorageError: the file cannot be written, or a pipe got only a part of the backup.
            NoQuorum: no node sent a complete backup.
        """
        # It imports the nodes' storage, which needs POSIX. The rest of the client runs anywhere.
        from quorate.client.backup import save_backup  # noqa: PLC0415

        return await save_backup(
            self._caller.urls,
            Path(path) if isinstance(path, str | PathLike) else path,
            patience_seconds=self._caller.patience_seconds,
            credentials=self._caller.credentials,
        )

    async def cluster(self) -> types.Cluster:
        """Return the cluster's members and log positions, as one node sees them."""
        return await self.call("cluster")
