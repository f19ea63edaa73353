"""What the workloads need from a system's client. Each `*_queue.py` has a subclass `Queue`."""

from __future__ import annotations

import asyncio
import signal
from abc import ABC, abstractmethod
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor

from comparison import task_log

CALLERS = 64


class BaseQueue(ABC):
    """Its methods return when the servers have acknowledged the request."""

    stops_workers_with = signal.SIGKILL

    def __init__(self, ports: Sequence[int], *, is_realistic: bool = False) -> None:
        self.ports = list(ports)
        self.is_realistic = is_realistic
        self.data = task_log.ORDER if is_realistic else task_log.TEXT
        self.worker_environment: dict[str, object] = {}

    def headers(self, number: int) -> dict[str, str] | None:
        """The key and the metadata of a realistic task, for a system that only passes them on."""
        return {"key": task_log.key(number), **task_log.meta(number)} if self.is_realistic else None

    @abstractmethod
    async def open(self) -> str:
        """Create the queue, connect to its leader, and return the system's name and version."""

    @abstractmethod
    async def close(self) -> None: ...

    @abstractmethod
    async def purge(self) -> None: ...

    @abstractmethod
    def worker_command(self, number: int, workload: str) -> list[object]: ...

    @abstractmethod
    async def submit(self, number: int) -> None: ...

    async def submit_alone(self, number: int) -> None:
        """Like `submit`, but for the only caller, so it may block the event loop."""
        await self.submit(number)

    async def submit_and_wait(self, number: int) -> None:
        """Like `submit_alone`. Only Quorate also waits for the result."""
        await self.submit_alone(number)

    async def submit_batch(self, numbers: range) -> None:
        await asyncio.gather(*map(self.submit, numbers))

    async def fill(self, numbers: range) -> None:
        """Add tasks by the fastest method that the system has. This is not timed."""
        await self.submit_batch(numbers)

    async def call(self, numbers: Iterator[int]) -> None:
        """Be one of several callers, which each submit one task at a time."""
        for number in numbers:
            await self.submit(number)

    async def call_blocking(self, numbers: Iterator[int]) -> None:
        """Be the only caller, with the client that a view of Django or Flask would use."""
        for number in numbers:
            await self.submit_alone(number)


class BlockingQueue(BaseQueue):
    """A client without coroutines. Each caller is a thread."""

    _threads = ThreadPoolExecutor(CALLERS)

    @abstractmethod
    def send(self, number: int) -> None: ...

    async def submit(self, number: int) -> None:
        self.send(number)

    async def call(self, numbers: Iterator[int]) -> None:
        await asyncio.wrap_future(self._threads.submit(list, map(self.send, numbers)))
