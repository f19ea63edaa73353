"""The workloads that all systems are compared on, and the client program that runs them.

The program takes the arguments of `run` as JSON, and prints the results as JSON. Its import path
includes `benchmarks` but not the repository root, so that it can also run with another installed
version of Quorate.
"""

from __future__ import annotations

import asyncio
import importlib
import json
import signal
import sys
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from statistics import median
from typing import Protocol

from comparison import task_log
from comparison.processes import (
    WAIT_SECONDS,
    Processes,
    clean_up_on_sigterm,
    cpu_seconds,
    resident_bytes,
)

WORKLOADS = ("single", "callers", "batches", "start", "drain", "drain_default", "memory")
WORKERS = 2
CALLERS = 64
BATCH = 500
SUBMIT_SECONDS = 1.5
DRAIN_TASKS = 20_000
DRAIN_SECONDS_MAX = 4.0
START_TASKS = 150
START_INTERVAL_SECONDS = 0.02
SETTLE_SECONDS = 0.3

Figures = dict[str, float]  # A workload's results. The main one is under the key `value`.


class Queue(Protocol):
    """A client of one system. Its methods return when the cluster has acknowledged the request."""

    async def open(self) -> None:
        """Create the queue, and connect to its leader."""

    async def close(self) -> None: ...

    async def submit(self, number: int) -> None: ...

    async def submit_alone(self, number: int) -> None:
        """Like `submit`, but used when there is only one caller, so it may block the event loop."""

    async def submit_batch(self, numbers: range) -> None: ...

    async def fill(self, numbers: range) -> None:
        """Add tasks by the fastest method that the system has. This is not timed."""

    async def purge(self) -> None: ...

    def worker_command(self, number: int, workload: str) -> list[object]: ...


class Meter:
    """Measures the elapsed time and the processor time since the meter was created."""

    def __init__(self, nodes: list[int], workers: list[int]) -> None:
        self._nodes = nodes
        self._workers = workers
        self._before = self._cpu_seconds()
        self.started = time.monotonic()

    def read(self, tasks: int) -> Figures:
        """Return the tasks per second, and the processor time per task in milliseconds."""
        rate = tasks / (time.monotonic() - self.started)
        parts = {
            f"cpu_ms_{name}": (seconds - self._before[name]) * 1e3 / tasks
            for name, seconds in self._cpu_seconds().items()
        }
        return {"value": rate, "cpu_ms": sum(parts.values()), **parts}

    def _cpu_seconds(self) -> dict[str, float]:
        return {
            "client": time.process_time(),
            **{f"node{at}": cpu_seconds(pid) for at, pid in enumerate(self._nodes, start=1)},
            "workers": sum(map(cpu_seconds, self._workers)),
        }


@dataclass
class Workloads:
    """Has one method for each name in `WORKLOADS`. Each method expects an empty queue."""

    queue: Queue
    nodes: list[int]  # Process ids.
    waiting: int  # How many tasks the `memory` workload submits.
    scale: float  # Multiplies the duration and task count of every workload except `memory`.

    async def single(self) -> Figures:
        return await self._submit(self.queue.submit_alone)

    async def callers(self) -> Figures:
        return await self._submit(self.queue.submit, callers=CALLERS)

    async def batches(self) -> Figures:
        return await self._submit(
            lambda first: self.queue.submit_batch(range(first, first + BATCH)), size=BATCH
        )

    async def start(self) -> Figures:
        submitted: dict[int, float] = {}

        async def submit(number: int) -> None:
            submitted[number] = time.monotonic()
            await self.queue.submit(number)

        await self.queue.submit(-1)
        with workers(self.queue, "start"):
            await asyncio.sleep(2 * SETTLE_SECONDS)  # The second worker may still be starting.
            async with asyncio.TaskGroup() as group:
                for number in range(round(START_TASKS * self.scale)):
                    group.create_task(submit(number))
                    await asyncio.sleep(START_INTERVAL_SECONDS)
            await _until_started(len(submitted) + 1, seconds_max=WAIT_SECONDS)
        started = task_log.start_times()
        return {"value": median(started[number] - at for number, at in submitted.items()) * 1e3}

    async def drain(self, workload: str = "drain") -> Figures:
        tasks = round(DRAIN_TASKS * self.scale)
        await fill(self.queue, tasks)
        with workers(self.queue, workload) as pids:
            before = task_log.count()
            meter = Meter(self.nodes, pids)
            await _until_started(tasks, seconds_max=DRAIN_SECONDS_MAX)
            figures = meter.read(max(1, task_log.count() - before))
            times = task_log.start_times().values()
        return figures | {"value": (len(times) - 1) / (max(times) - min(times))}

    async def drain_default(self) -> Figures:
        return await self.drain("drain_default")

    async def memory(self) -> Figures:
        await asyncio.sleep(self.scale)
        before = {pid: resident_bytes(pid) for pid in self.nodes}
        await fill(self.queue, self.waiting)
        await asyncio.sleep(2 * self.scale)
        return {"value": max(resident_bytes(pid) - before[pid] for pid in before) / self.waiting}

    async def _submit(
        self, submit: Callable[[int], Awaitable[None]], *, callers: int = 1, size: int = 1
    ) -> Figures:
        tasks = 0
        meter = Meter(self.nodes, [])
        end = meter.started + SUBMIT_SECONDS * self.scale

        async def call() -> None:
            nonlocal tasks
            while not tasks or time.monotonic() < end:
                tasks += size
                await submit(tasks)

        await asyncio.gather(*(call() for _ in range(callers)))
        return meter.read(tasks)


async def fill(queue: Queue, tasks: int) -> None:
    for first in range(0, tasks, BATCH):
        await queue.fill(range(first, min(first + BATCH, tasks)))


@contextmanager
def workers(queue: Queue, workload: str) -> Iterator[list[int]]:
    """Start the workers, wait until a task has started, and yield the workers' process ids."""
    task_log.clear()
    with Processes(Path.cwd()) as processes:
        pids = [
            processes.start(
                f"worker{number}", queue.worker_command(number, workload), stop_with=signal.SIGTERM
            )
            for number in range(WORKERS)
        ]
        processes.wait_for("the first task", task_log.count)
        yield pids


async def _until_started(tasks: int, *, seconds_max: float) -> None:
    deadline = time.monotonic() + seconds_max
    while task_log.count() < tasks and time.monotonic() < deadline:
        await asyncio.sleep(0.01)


async def run(
    *, module: str, nodes: list[tuple[int, int]], names: list[str], waiting: int, scale: float
) -> dict[str, Figures]:
    """Run the workloads *names* with the class `Queue` of *module*."""
    queue: Queue = importlib.import_module(module).Queue([port for _, port in nodes])
    await queue.open()
    workloads = Workloads(queue, [pid for pid, _ in nodes], waiting, scale)
    results = {}
    for number in range(20):  # The first requests are slow, because they load code.
        await queue.submit(number)
    for name in names:
        await queue.purge()
        await asyncio.sleep(SETTLE_SECONDS)
        results[name] = await getattr(workloads, name)()
    await queue.close()
    return results


if __name__ == "__main__":
    clean_up_on_sigterm()
    print(json.dumps(asyncio.run(run(**json.loads(sys.argv[1])))))
