"""What the workloads need from a system's client. Each `*_queue.py` has a subclass `Queue`."""

from __future__ import annotations

import asyncio
import signal
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import cached_property
from typing import TypeVar

import uvloop
from comparison import task_log

CALLERS = 64
# How many tasks a peer's worker prefetches. Quorate's prefetches 200 ms of work, and at most 512
# tasks.
PREFETCH = 512

T = TypeVar("T")


class BaseQueue(ABC):
    """A blocking client. Its methods return when the servers have acknowledged the request."""

    stops_workers_with = signal.SIGKILL
    worker_environment: Mapping[str, object] = {}

    def __init__(self, ports: Sequence[int], *, is_typed: bool = False) -> None:
        self.ports = list(ports)
        self.is_typed = is_typed
        self.data = task_log.ORDER if is_typed else task_log.TEXT

    def create(self) -> None:  # noqa: B027 - Most systems need nothing.
        """Create the queue, and move its leader to the front of `ports`."""

    @abstractmethod
    def connect(self) -> str:
        """Connect to the leader, and return the system's name and version."""

    @abstractmethod
    def close(self) -> None: ...

    @abstractmethod
    def purge(self) -> None: ...

    @abstractmethod
    def worker_command(self, number: int, workload: str) -> list[object]: ...

    @abstractmethod
    def send(self, number: int) -> None: ...

    def send_and_wait(self, number: int) -> None:
        """Like `send`, and wait for the result. Only Quorate is measured so."""
        raise NotImplementedError

    def send_batch(self, numbers: range) -> None:
        self.call(numbers)

    def fill(self, numbers: range) -> None:
        """Add tasks by the fastest method that the system has. This is not timed."""
        self.send_batch(numbers)

    def call(self, numbers: Iterable[int]) -> None:
        """Be a caller that submits one task at a time."""
        for number in numbers:
            self.send(number)

    def call_concurrently(self, callers: Sequence[Iterator[int]]) -> None:
        list(self._threads.map(self.call, callers))

    @cached_property
    def _threads(self) -> ThreadPoolExecutor:
        return ThreadPoolExecutor(CALLERS)


class AsyncQueue(BaseQueue):
    """A client with coroutines. Its event loop runs only during a call."""

    @abstractmethod
    async def submit(self, number: int) -> None: ...

    def run(self, work: Awaitable[T]) -> T:
        return self._loop.run_until_complete(work)

    def send(self, number: int) -> None:
        self.run(self.submit(number))

    def send_batch(self, numbers: range) -> None:
        self.call_concurrently([iter([number]) for number in numbers])

    def call(self, numbers: Iterable[int]) -> None:
        self.call_concurrently([iter(numbers)])

    def call_concurrently(self, callers: Sequence[Iterator[int]]) -> None:
        async def call(numbers: Iterator[int]) -> None:
            for number in numbers:
                await self.submit(number)

        self.run(asyncio.gather(*(self._loop.create_task(call(each)) for each in callers)))

    @cached_property
    def _loop(self) -> asyncio.AbstractEventLoop:
        return uvloop.new_event_loop()
