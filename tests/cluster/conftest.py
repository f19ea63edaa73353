"""Clusters of real replicas in one process, with real sockets and disks."""

from __future__ import annotations

import contextlib
import threading
import uuid
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any, TypeVar

import pytest

from quorate.base.values.new_task import NewTask
from quorate.cluster.host import Host, RealHost
from quorate.cluster.replica import Replica
from quorate.cluster.replication.status import Role
from quorate.cluster.settings import ReplicaSettings
from quorate.cluster.state_machine.tasks.commands import Submit
from quorate.cluster.state_machine.tasks.queries import GetCounts
from tests.ports import next_port
from tests.stalls import stalls_hidden

T = TypeVar("T")


def a_task(task_id: str | None = None) -> Submit:
    task = NewTask.of(task_id or str(uuid.uuid4()), "echo", b"1", "application/json")
    return Submit((task,))


class SlowThread(ThreadPoolExecutor):
    def __init__(self, may_write: threading.Event) -> None:
        super().__init__(1)
        self._may_write = may_write

    def submit(self, fn: Callable[..., T], /, *args: Any, **kwargs: Any) -> Future[T]:
        def work() -> T:
            self._may_write.wait()
            return fn(*args, **kwargs)

        return super().submit(work)


class SlowDisk(RealHost):
    """A host whose disk writes nothing until the test allows it."""

    def __init__(self) -> None:
        super().__init__()
        self.may_write = threading.Event()
        self.may_write.set()

    def open_log_thread(self) -> Executor:
        return SlowThread(self.may_write)

    @contextlib.contextmanager
    def stalled(self) -> Iterator[None]:
        self.may_write.clear()
        try:
            yield
        finally:
            self.may_write.set()


class Cluster:
    def __init__(self, size: int, data: Path, options: dict[str, Any]) -> None:
        self.addresses = {f"node{n}": f"127.0.0.1:{next_port()}" for n in range(1, size + 1)}
        self.data = data
        self.options = options
        self.replicas: dict[str, Replica] = {}

    async def start(self, node_id: str, *, host: Host | None = None) -> Replica:
        settings = ReplicaSettings(
            node_id=node_id,
            members=self.addresses,
            data=self.data / node_id,
            http=f"{node_id}.example:80",
            **self.options,
        )
        replica = self.replicas[node_id] = await Replica.start(settings, host)
        return replica

    async def stop(self, node_id: str) -> None:
        await self.replicas.pop(node_id).stop()

    async def close(self) -> None:
        """Stop all nodes, one follower last, so that the leader can transfer leadership to it."""
        leaders = {id_ for id_, each in self.replicas.items() if each.status().role is Role.LEADER}
        followers = sorted(self.replicas.keys() - leaders)
        for node_id in (*followers[:-1], *leaders, *followers[-1:]):
            await self.stop(node_id)

    def leader(self) -> Replica:
        return next(r for r in self.replicas.values() if r.status().role is Role.LEADER)

    def follower(self) -> Replica:
        return next(r for r in self.replicas.values() if r.status().role is not Role.LEADER)


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[Callable[..., Awaitable[Cluster]]]:
    made: list[Cluster] = []

    async def make(size: int, start: Iterable[str] | None = None, **options: Any) -> Cluster:
        cluster = Cluster(size, tmp_path, options)
        made.append(cluster)
        for node_id in cluster.addresses if start is None else start:
            await cluster.start(node_id)
        if start is None:
            await next(iter(cluster.replicas.values())).read(GetCounts())
        return cluster

    with stalls_hidden():
        yield make
        for cluster in made:
            await cluster.close()


MakeCluster = Callable[..., Awaitable[Cluster]]
