"""The workloads that all systems are compared on, and the client program that runs them.

The program takes the arguments of `run` as JSON, and prints each result as a line of JSON. Its
import path includes `benchmarks` but not the repository root, so that it can also run with another
installed version of Quorate.
"""

from __future__ import annotations

import asyncio
import importlib
import itertools
import json
import math
import sys
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from comparison import task_log
from comparison.processes import (
    WAIT_SECONDS,
    Processes,
    clean_up_on_sigterm,
    cpu_seconds,
    resident_bytes,
)
from comparison.queues import CALLERS, BaseQueue

REALISTIC = "real_"  # With this prefix, a workload has realistic tasks instead of small ones.
WORKLOADS = (
    *("start", "single", "blocking", "callers", "batches", "drain", "drain_default"),
    *("real_single", "real_callers", "real_drain", "memory"),
)
WORKERS = 2
BATCH = 500
WARM_UP_TASKS = 20  # The first requests are slow, because they load code.
SUBMIT_SECONDS = 1.0
DRAIN_TASKS_MAX = 20_000
FILL_SECONDS_MAX = 1.5
DRAIN_SECONDS_MAX = 1.5
START_TASKS = 250
# Until then the second worker may still be starting, and workers move to the leader.
START_WARM_UP_TASKS = 175
START_INTERVAL_SECONDS = 0.02
SETTLE_SECONDS = 0.1

Figures = dict[str, float]  # A workload's results. The main one is under the key `value`.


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
            "servers": sum(map(cpu_seconds, self._nodes)),
            "workers": sum(map(cpu_seconds, self._workers)),
        }


@dataclass
class Workloads:
    """Has one method for each workload. Each method expects an empty queue."""

    queue: BaseQueue
    nodes: list[int]  # Process ids.
    waiting: int  # How many tasks the `memory` workload submits.
    scale: float  # Multiplies the duration and task count of every workload except `memory`.

    async def single(self) -> Figures:
        async def call(numbers: Iterator[int]) -> None:
            for number in numbers:
                await self.queue.submit_alone(number)

        return await self._submit(call)

    async def blocking(self) -> Figures:
        return await self._submit(self.queue.call_blocking)

    async def callers(self) -> Figures:
        # Threads and pools open their connections on first use.
        await asyncio.gather(*(self.queue.call(iter([-number])) for number in range(CALLERS)))
        return await self._submit(self.queue.call, callers=CALLERS)

    async def batches(self) -> Figures:
        async def call(firsts: Iterator[int]) -> None:
            for first in firsts:
                await self.queue.submit_batch(range(first, first + BATCH))

        return await self._submit(call, size=BATCH)

    async def start(self) -> Figures:
        submitted: dict[int, float] = {}

        async def submit(number: int) -> None:
            submitted[number] = time.monotonic()
            await self.queue.submit_and_wait(number)

        async def submit_in_turn(numbers: range) -> None:
            async with asyncio.TaskGroup() as group:
                for number in numbers:
                    group.create_task(submit(number))
                    await asyncio.sleep(START_INTERVAL_SECONDS)
            await _until_started(len(submitted) + 1, seconds_max=WAIT_SECONDS)

        first = round(START_WARM_UP_TASKS * self.scale)
        measured = range(first, first + round(START_TASKS * self.scale))
        await self.queue.submit(-1)
        with workers(self.queue, "start") as pids:
            await submit_in_turn(range(first))
            meter = Meter(self.nodes, pids)
            await submit_in_turn(measured)
            figures = meter.read(len(measured))
        started = task_log.start_times()
        return figures | {"value": median(started[n] - submitted[n] for n in measured) * 1e3}

    async def drain(self, workload: str = "drain") -> Figures:
        tasks = await fill(self.queue, round(DRAIN_TASKS_MAX * self.scale), FILL_SECONDS_MAX)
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
        self, call: Callable[[Iterator[int]], Awaitable[None]], *, callers: int = 1, size: int = 1
    ) -> Figures:
        counter = itertools.count(step=size)
        meter = Meter(self.nodes, [])

        def numbers() -> Iterator[int]:
            yield next(counter)
            while time.monotonic() < meter.started + SUBMIT_SECONDS * self.scale:
                yield next(counter)

        await asyncio.gather(*(call(numbers()) for _ in range(callers)))
        return meter.read(next(counter))


async def fill(queue: BaseQueue, tasks: int, seconds_max: float = math.inf) -> int:
    """Add *tasks* tasks, or fewer if the time is over, and return their number."""
    deadline = time.monotonic() + seconds_max
    for first in range(0, tasks, BATCH):
        if time.monotonic() > deadline:
            return first
        await queue.fill(range(first, min(first + BATCH, tasks)))
    return tasks


@contextmanager
def workers(queue: BaseQueue, workload: str) -> Iterator[list[int]]:
    """Start the workers, wait until a task has started, and yield the workers' process ids."""
    task_log.clear()
    with Processes(Path.cwd()) as processes:
        pids = [
            processes.start(
                f"worker{number}",
                queue.worker_command(number, workload),
                queue.worker_environment,
                stop_with=queue.stops_workers_with,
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
) -> None:
    """Run the workloads *names* with the class `Queue` of *module*."""
    pids, ports = map(list, zip(*nodes, strict=True))
    for is_realistic, group in itertools.groupby(names, lambda name: name.startswith(REALISTIC)):
        queue: BaseQueue = importlib.import_module(module).Queue(ports, is_realistic=is_realistic)
        title = await queue.open()
        workloads = Workloads(queue, pids, waiting, scale)
        for number in range(WARM_UP_TASKS):
            await queue.submit(number)
        for name in group:
            await queue.purge()
            await asyncio.sleep(SETTLE_SECONDS)
            figures = await getattr(workloads, name.removeprefix(REALISTIC))()
            print(json.dumps([title, name, figures]), flush=True)
        await queue.close()


if __name__ == "__main__":
    clean_up_on_sigterm()
    asyncio.run(run(**json.loads(sys.argv[1])))
