"""A real cluster with one node in this process, for tests of programs that use Quorate.

Replica, gateway and workers are the real ones and run on a background thread, so tests need no
event loop. Only the disk is replaced by memory. `pytest_plugin.py` has the fixture.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from concurrent.futures import Executor, ThreadPoolExecutor
from pathlib import Path
from types import TracebackType
from typing import Any, Self

from aiohttp import web

from quorate.cluster.host import Frames, RealHost
from quorate.cluster.raft.storage import Storage
from quorate.cluster.replica import Replica
from quorate.cluster.settings import ReplicaSettings
from quorate.cluster.state_machine.commands import RaiseVersion
from quorate.cluster.state_machine.versions import NEWEST_VERSION
from quorate.gateway.access.authenticator import Authenticator
from quorate.gateway.app import create_app, open_app
from quorate.gateway.client.defaults import cluster_of_test
from quorate.gateway.client.portal import Portal
from quorate.gateway.resources.submit_defaults import SubmitDefaults
from quorate.gateway.server.listener import serve
from quorate.node.worker.tasks import Handler
from quorate.node.worker.worker import TaskWorker, WorkerSettings


class MemoryHost(RealHost):
    """A `RealHost` that stores its data in memory instead of on disk.

    When a test moves the wall clock forward, the host behaves as if it had slept, so delays end.
    """

    def __init__(self) -> None:
        super().__init__()
        self._last_wall_ms = super().wall_ms()
        self._advanced_ms = 0

    def wall_ms(self) -> int:
        before_ms, self._last_wall_ms = self._last_wall_ms, super().wall_ms()
        self._advanced_ms += max(0, self._last_wall_ms - before_ms)
        return self._last_wall_ms

    def uptime_ms(self) -> int:
        return super().uptime_ms() + self._advanced_ms

    def open_storage(self, path: Path) -> Storage:
        return MemoryStorage(path)

    def open_log_thread(self) -> Executor:
        return ThreadPoolExecutor(1, thread_name_prefix="log")

    async def save(self, storage: Storage, name: str, frames: Frames) -> None:
        draft = storage.open_draft()
        for frame in frames():
            draft.add(frame)
        draft.commit(name)


class MemoryStorage:
    """A directory in memory."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._files: dict[str, bytearray] = {}

    def names(self) -> list[str]:
        return sorted(self._files)

    def read(self, name: str) -> bytes:
        return bytes(self._files[name])

    def size(self, name: str) -> int:
        return len(self._files[name])

    def read_at(self, name: str, offset: int, size: int) -> bytes:
        return bytes(self._files[name][offset : offset + size])

    def open_append(self, name: str) -> _Growing:
        return _Growing(self._files.setdefault(name, bytearray()))

    def open_draft(self) -> _Draft:
        return _Draft(self._files)

    def remove(self, name: str) -> None:
        self._files.pop(name, None)

    def drop_cached(self, name: str) -> None:
        """Do nothing: there is no disk behind the memory."""

    def path(self, name: str) -> str:
        return f"{self._path / name} (in memory)"

    def close(self) -> None:
        self._files.clear()


class _Growing:
    def __init__(self, content: bytearray) -> None:
        self._content = content

    def append(self, content: bytes) -> None:
        self._content += content

    def close(self) -> None:
        """Do nothing: there is no file to close."""


class _Draft:
    def __init__(self, files: dict[str, bytearray]) -> None:
        self._files = files
        self._content = bytearray()

    def add(self, content: bytes) -> None:
        self._content += content

    def commit(self, name: str) -> None:
        self._files[name] = self._content

    def discard(self) -> None:
        """Do nothing: there is no file to delete."""


HOST = "127.0.0.1"
DRAIN_SECONDS = 1.0  # How long the end of a test waits for running handlers.


class MemoryCluster:
    """One node and the workers started with `serve`. Leaving the context manager stops them."""

    def __init__(self, *, tokens_file: Path | None = None) -> None:
        """With a *tokens_file*, clients and workers need tokens, as with a real node."""
        self._authenticator = Authenticator(tokens_file)
        self._portal = Portal("quorate-cluster")
        self._workers: list[tuple[TaskWorker, asyncio.Task[None]]] = []

    def __enter__(self) -> Self:
        try:
            self._replica, self._gateway = self._portal.run(_start(self._authenticator))
        except BaseException:
            self._portal.close(_nothing())
            raise
        port = self._gateway.addresses[0][1]
        self.url = f"http://{HOST}:{port}"
        self._as_default = cluster_of_test(self.url)
        self._as_default.__enter__()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        try:
            self._portal.run(self._stop())
        finally:
            self._as_default.__exit__(None, None, None)
            self._portal.close(_nothing())

    def serve(
        self,
        *handlers: Handler[..., Any],
        slots: int = 4,
        tags: Sequence[str] = (),
        name: str | None = None,
    ) -> None:
        """Start a worker for these handlers. It serves the default queue and the handlers' queues.

        Without a *name*, workers are called `worker1`, `worker2` and so on.

        Raises:
            RequestRefused: the cluster rejected the worker's registration.
        """
        settings = WorkerSettings(
            urls=self.url,
            name=name or f"worker{len(self._workers) + 1}",
            slots=slots,
            tags=tags,
            drain_seconds=DRAIN_SECONDS,
        )
        self._workers.append(self._portal.run(_work(handlers, settings)))

    async def _stop(self) -> None:
        for worker, _running in self._workers:
            worker.stop()
        try:
            await asyncio.gather(*(running for _worker, running in self._workers))
        finally:
            await self._gateway.cleanup()
            await self._replica.stop()
            self._replica.free_state()


async def _start(authenticator: Authenticator) -> tuple[Replica, web.AppRunner]:
    app = create_app(defaults=SubmitDefaults(), authenticator=authenticator)
    gateway = await serve(app, HOST, 0)
    settings = ReplicaSettings(
        node_id="node1", members={"node1": f"{HOST}:0"}, data=Path("memory"), http=HOST
    )
    try:
        replica = await Replica.start(settings, MemoryHost())
    except BaseException:
        await gateway.cleanup()
        raise
    # Enable all features now. Otherwise the leader would enable them only after a delay.
    await replica.propose(RaiseVersion(NEWEST_VERSION))
    open_app(app, replica)
    return replica, gateway


async def _work(
    handlers: Iterable[Handler[..., Any]], settings: WorkerSettings
) -> tuple[TaskWorker, asyncio.Task[None]]:
    worker = TaskWorker(handlers, settings)
    running = asyncio.create_task(worker.run())
    joining = asyncio.create_task(worker.joined())
    await asyncio.wait((running, joining), return_when=asyncio.FIRST_COMPLETED)
    if running.done():
        joining.cancel()
        await running
    return worker, running


async def _nothing() -> None:
    """Do nothing: `Portal.close` expects a cleanup, and none is necessary."""
