"""Gives transfers of large values a lower priority than other traffic, and limits their memory.

A transfer consists of steps: writing a chunk, reading a chunk, or parsing a piece of input. A node
runs one step of each kind at a time. While the cluster has other work, a rest follows each step.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager, nullcontext

from quorate.cluster.state_machine.machine import StateMachine
from quorate.gateway.schema.problems import Problem

STREAMS_MAX = 32  # HTTP requests in each direction. Each holds up to 4 MiB.
WAITING_MAX = 128  # Calls that wait for their turn.
# How long a chunk waits for its turn. A call can go to another node, but a stream would be lost.
CALL_SECONDS = 4.0
STREAM_SECONDS = 60.0
REST_FACTOR = 2  # A rest is this many times as long as its step.
# The longest rests. A step's time includes other work, so they would grow with the load.
WRITE_REST_SECONDS = 0.02
READ_REST_SECONDS = 0.005
PARSE_REST_SECONDS = 0.001
BUSY_PER_SECOND = 10  # With more submissions and leases than this, the cluster has other work.
SAMPLE_SECONDS = 0.25


class ConcurrencyLimit:
    """Counts the requests of one kind, and refuses those beyond a limit."""

    def __init__(self, count_max: int, what: str) -> None:
        self._count = 0
        self._count_max = count_max
        self._what = what

    @contextmanager
    def taken(self) -> Iterator[None]:
        """Hold a place, or raise the problem `overloaded`."""
        if self._count >= self._count_max:
            detail = f"{self._count} {self._what} are in progress, which is the limit: retry later"
            raise Problem("overloaded", detail)
        self._count += 1
        try:
            yield
        finally:
            self._count -= 1


class Lane:
    """Runs the steps of one kind one at a time, in the order of their arrival."""

    def __init__(self, is_busy: Callable[[], bool], rest_seconds_max: float) -> None:
        self._rest_seconds_max = rest_seconds_max
        self._is_busy = is_busy
        self._loop = asyncio.get_running_loop()
        self._lock = asyncio.Lock()
        self._waiting = ConcurrencyLimit(WAITING_MAX, "chunks")

    @asynccontextmanager
    async def turn(self, *, is_stream: bool) -> AsyncIterator[None]:
        """Run one step, or raise the problem `overloaded`."""
        seconds = STREAM_SECONDS if is_stream else CALL_SECONDS
        try:
            with nullcontext() if is_stream else self._waiting.taken():
                async with asyncio.timeout(seconds):
                    await self._lock.acquire()
        except TimeoutError:
            detail = f"a chunk has waited {seconds:g} s for its turn: retry later"
            raise Problem("overloaded", detail) from None
        began = self._loop.time()
        try:
            yield
        finally:
            self._rest(began)

    async def pause(self) -> None:
        """Wait for a turn that lasts until the next iteration of the event loop."""
        await self._lock.acquire()
        self._loop.call_soon(self._rest, self._loop.time())

    def _rest(self, began: float) -> None:
        """End the step that started at *began*: release the lock after the rest."""
        seconds = REST_FACTOR * (self._loop.time() - began) if self._is_busy() else 0
        self._loop.call_later(min(seconds, self._rest_seconds_max), self._lock.release)


class Transfers:
    """The transfers of one node."""

    def __init__(self, machine: StateMachine) -> None:
        self.requests = ConcurrencyLimit(STREAMS_MAX, "large requests")
        self.responses = ConcurrencyLimit(STREAMS_MAX, "large responses")
        self.writing = Lane(self._is_busy, WRITE_REST_SECONDS)
        self.reading = Lane(self._is_busy, READ_REST_SECONDS)
        self.parsing = Lane(self._is_busy, PARSE_REST_SECONDS)
        self._machine = machine
        self._loop = asyncio.get_running_loop()
        self._sampled_at = 0.0
        self._count = 0  # The cluster's submissions and leases up to `_sampled_at`.
        self._per_second = 0.0

    def _is_busy(self) -> bool:
        """Whether the cluster has other work. It takes a new sample if the last one is old."""
        now = self._loop.time()
        state = self._machine.state
        if now - self._sampled_at >= SAMPLE_SECONDS:
            count = state.newest_number + state.newest_token  # They count submissions and leases.
            self._per_second = (count - self._count) / (now - self._sampled_at)
            self._sampled_at, self._count = now, count
        return self._per_second > BUSY_PER_SECOND
