"""Measure how long `quorate check` takes for many workflows and waiting tasks, and its memory.

    python benchmarks/checking.py --json

README.md in this directory explains each key of the output. The program prints JSON to stdout. Its
exit status is 0 if all measured targets are met, otherwise 1.
"""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
import time
from dataclasses import dataclass

from benchmarks import program
from benchmarks.results import Result, Results, say
from benchmarks.workflow_systems.on_quorate import running
from quorate import Client, Context, task

MODULE = "benchmarks.checking"
BATCH_TASKS = 500


@dataclass(frozen=True)
class Effort:
    workflows: int = 10_000
    tasks: int = 100_000
    repeats: int = 1


@dataclass
class Order:
    number: int
    customer: str
    needs_review: bool = False


async def copied(order: Order) -> Order:
    return order


@task("benchmark.order")
async def fulfil(context: Context, order: Order) -> None:
    for name in ("reserve", "charge", "pack"):
        await context.step(name, copied, order)
    await context.signal("approved", bool, timeout=86_400)


@task("benchmark.remind")
async def remind(order: Order) -> None:
    """Do nothing."""


async def measure(effort: Effort) -> Results:
    later = remind.using(delay=86_400)
    async with running(MODULE) as (cluster, client):
        for handler, count in ((fulfil, effort.workflows), (later, effort.tasks)):
            for start in range(0, count, BATCH_TASKS):
                numbers = range(start, min(count, start + BATCH_TASKS))
                orders = (Order(each, f"customer {each}") for each in numbers)
                await client.submit_many(map(handler.submission, orders))
        await _until_blocked(client, effort.workflows)
        await cluster.stop_workers()
        say("  all tasks are waiting")
        return await asyncio.to_thread(_check, ",".join(cluster.urls), effort)


async def _until_blocked(client: Client, count: int) -> None:
    while (await client.queue("default"))["depth"]["blocked"] < count:  # noqa: ASYNC110
        await asyncio.sleep(0.2)


def _check(urls: str, effort: Effort) -> Results:
    began = time.monotonic()
    command = [sys.executable, "-m", "quorate", "check", MODULE, "--json", "--url", urls]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        report = json.load(process.stdout)
        *_, usage = os.wait4(process.pid, 0)
    assert report["findings"] == [], report
    assert report["checked"] == {
        "tasks": effort.tasks,
        "workflows": effort.workflows,
        "schedules": 0,
    }
    return {
        "check_s": Result(value=time.monotonic() - began, bar=60),
        "check_cpu_s": Result(value=usage.ru_utime + usage.ru_stime, bar=60),
        "check_memory_mib": Result(value=usage.ru_maxrss / 1024, bar=200),
    }


MEASUREMENTS = (program.Measurement(("check_s", "check_cpu_s", "check_memory_mib"), measure),)

if __name__ == "__main__":
    sys.exit(program.main(__doc__, MEASUREMENTS, full=Effort(), quick=Effort(100, 1_000)))
