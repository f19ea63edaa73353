"""Measure a cluster whose history is larger than its memory.

    python -m benchmarks.history --node-mib 1024
    python -m benchmarks.history --tasks 200000 --node-mib 512

One node runs small tasks, each of which names a customer. The first tasks run while its clock is a
month behind, and one in a hundred has an idempotency key. Two more nodes join under load. Then all
three are killed and restarted, old tasks are read, searched, retried and submitted again, and a
backup is restored to one node. The run needs 3 KB of free disk space for each task,
Linux, and libfaketime. It prints JSON, and its exit status is 0 if all targets are met.
"""

from __future__ import annotations

import argparse
import asyncio
import statistics
import sys
import time
from collections.abc import Awaitable, Iterable
from datetime import datetime
from pathlib import Path
from random import Random
from typing import Any

import uvloop

from benchmarks.backlog import NODES, Processes, Run, kib_of, printed, run_phases
from benchmarks.host import scratch_directory
from benchmarks.results import Result, Results, say
from quorate.client.client import Client
from quorate.protocol.wire.ids import uuid7, wall_ms

BATCH = 1_000
LOOPS = 2  # Each submits a batch, and then runs as many tasks.
OLD_TASKS = 2 * BATCH  # Every second one of these fails.
AGE_DAYS = 31
KEPT_SECONDS = 2 * AGE_DAYS * 86_400
TASKS_A_CUSTOMER = 40  # They are spread over the whole history.
KEY_EVERY = 100
PROBES = 100


class HistoryRun(Run):
    """The phases. A task's id and data follow from its number and the time of its batch."""

    def __init__(self, processes: Processes, count: int) -> None:
        super().__init__(processes, count)
        self._ended = count  # Later tasks wait in another queue.
        self._customers = count // TASKS_A_CUSTOMER
        self._batch_ms: dict[int, int] = {}
        self._memory: list[list[int]] = [[] for _ in range(10)]  # Samples of each tenth of the run.
        self._random = Random(1)

    async def fill(self) -> None:
        processes = self._processes
        usual = {"QUORATE_IDEMPOTENCY_SECONDS": str(KEPT_SECONDS)}
        for numbers, variables in (
            (range(0, OLD_TASKS, BATCH), usual | _clock_behind()),
            (range(OLD_TASKS, self._count, BATCH), usual),
        ):
            await processes.kill(*processes.children)
            processes.variables = variables
            await processes.start_node(NODES[0], NODES[:1])
            starts, began = iter(numbers), time.monotonic()
            await asyncio.gather(*[self._run_batches(starts) for _ in range(LOOPS)])
        self._note("tasks_per_second", Result(value=self._count / (time.monotonic() - began)))
        medians = [round(statistics.median(each)) for each in self._memory if each]
        self._note(
            "memory_growth", Result(value=medians[-1] / medians[1], details={"mib": medians})
        )
        await self.measure_disks("disk_mib", NODES[:1])

    async def add_nodes(self) -> None:
        for at in range(1, len(NODES)):
            await self._add_under_load(NODES[at], NODES[:at])

    async def read(self) -> None:
        async with self._processes.client(*NODES) as client:
            ended = (await client.queue("default"))["depth"]
            lost = self._ended - ended["completed"] - ended["failed"]
            self._note("tasks_lost", Result(value=lost, bar=0, details={"of": self._ended}))
            numbers = self._random.sample(range(self._count), PROBES)
            await self._time("by_id_ms", 50, (self._check(client, each) for each in numbers))
            customers = self._random.sample(range(self._customers), PROBES // 5)
            await self._time("by_meta_ms", 1_000, (self._search(client, n) for n in customers))
            keyed = [0, *self._random.sample(range(0, self._count, KEY_EVERY), PROBES // 5)]
            await self._time("old_key_ms", None, (self._repeat(client, each) for each in keyed))
            await self._retry(client)

    async def conclude(self) -> None:
        self._note("answers_wrong", Result(value=self._wrong, bar=0))

    async def _run_batches(self, starts: Iterable[int]) -> None:
        async with self._processes.client(NODES[0]) as client:
            worker = (await client.register(slots=BATCH))["worker_id"]
            for start in starts:
                tasks = [self._task(number) for number in range(start, start + BATCH)]
                await client.call("submit_batch", {"tasks": tasks})
                left = BATCH
                while left:
                    leases = await client.lease(worker, slots=left, wait=1)
                    await _end(client, leases)
                    await client.heartbeat(worker, [])
                    left -= len(leases)
                nodes = self._processes.children.values()
                mib = max(kib_of(node.pid, "status", "VmRSS") for node in nodes) // 1024
                self._memory[start * 10 // self._count].append(mib)
                if not start % (250 * BATCH):
                    say(f"  {time.strftime('%X')} {start:,} tasks, {mib} MiB")
            await client.leave(worker)

    async def _time(self, key: str, bar: int | None, probes: Iterable[Awaitable[None]]) -> None:
        times = []
        for probe in probes:
            began = time.monotonic()
            await probe
            times.append(1_000 * (time.monotonic() - began))
        details = {"median": round(statistics.median(times), 1), "probes": len(times)}
        self._note(f"longest_{key}", Result(value=max(times), bar=bar, details=details))

    async def _check(self, client: Client, number: int) -> None:
        task = self._task(number)
        self._wrong += (await client.task(task["id"]))["data"] != task["data"]

    async def _search(self, client: Client, customer: int) -> None:
        found = [
            task["data"]["order"] async for task in client.tasks(meta={"customer": str(customer)})
        ]
        self._wrong += sorted(found) != [*range(customer, self._count, self._customers)]

    async def _repeat(self, client: Client, number: int) -> None:
        task = self._task(number)
        first_id = task.pop("id")
        answer = await client.call("submit", task)
        self._wrong += (answer["task_id"], answer.get("duplicate")) != (first_id, True)

    async def _retry(self, client: Client) -> None:
        dead = (await client.dead_letters_page(limit=1))["tasks"][0]
        age = time.time() - datetime.fromisoformat(dead["finished_at"]).timestamp()
        await client.retry_dead_letter(dead["id"])
        worker = (await client.register())["worker_id"]
        (lease,) = await client.lease(worker, wait=10)
        await client.complete(lease["id"], lease["lease_token"], "at last")
        await client.leave(worker)
        self._wrong += (await client.task(dead["id"]))["result"] != "at last"
        self._note("retried_after_days", Result(value=age / 86_400, bar=30, is_floor=True))

    async def _submit(self, client: Client, number: int) -> None:
        await client.call("submit", self._task(number))

    async def _verify(self, name: str, numbers: Iterable[int]) -> None:
        async with self._processes.client(name) as client:
            for number in numbers:
                await self._check(client, number)

    def _task(self, number: int) -> dict[str, Any]:
        batch_ms = self._batch_ms.get(number // BATCH)
        batch_ms = batch_ms or self._batch_ms.setdefault(number // BATCH, wall_ms())
        task = {
            "id": uuid7(batch_ms, number),
            "type": "order",
            "queue": "default" if number < self._ended else "later",
            "data": {"order": number, "note": "x" * 80},
            "meta": {"customer": str(number % self._customers)},
            "retention": KEPT_SECONDS,
        }
        return task if number % KEY_EVERY else task | {"idempotency_key": f"order-{number}"}


async def _end(client: Client, leases: list[dict[str, Any]]) -> None:
    results, calls = [], []
    for lease in leases:
        number = lease["data"]["order"]
        if number < OLD_TASKS and number % 2:
            calls.append(client.fail(lease["id"], lease["lease_token"], "no stock", retry=False))
        else:
            results.append([lease["id"], lease["lease_token"], number])
    if results:
        calls.append(client.call("complete_batch", {"results": results}))
    await asyncio.gather(*calls)


def _clock_behind() -> dict[str, str]:
    libraries = sorted(Path("/usr/lib").glob("*/faketime/libfaketime.so.1"))
    if not libraries:
        sys.exit("libfaketime is not installed (package faketime)")
    return {
        "LD_PRELOAD": str(libraries[0]),
        "FAKETIME": f"-{AGE_DAYS}d",
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
    }


async def measure(tasks: int, *, node_mib: int | None) -> Results:
    """Run all phases."""
    count = max(10, tasks // BATCH) * BATCH
    async with scratch_directory() as data:
        processes = Processes(data, backlog_bytes=count * 600, node_mib=node_mib)
        run = HistoryRun(processes, count)
        phases = run.fill, run.add_nodes, run.restart, run.read, run.restore, run.conclude
        return await run_phases(processes, run, phases, node_mib)


def main() -> int:
    """Measure, and print the results."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("--tasks", type=int, default=10_000_000, help="default: %(default)s")
    parser.add_argument("--node-mib", type=int, help="limit each process's memory (RLIMIT_DATA)")
    return printed(uvloop.run(measure(**vars(parser.parse_args()))))


if __name__ == "__main__":
    sys.exit(main())
