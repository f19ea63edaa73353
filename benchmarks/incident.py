"""Measure the tools for an incident on one idle node that has a day's untidy history.

    python -m benchmarks.incident
    python -m benchmarks.incident --tasks 100000 --order shuffled

`untidy_history.py` makes the history. Each search is the first of its kind since the node's start.
It prints JSON, and its exit status is 0 if all targets are met.
"""

from __future__ import annotations

import argparse
import asyncio
import multiprocessing
import sys
import time
from collections.abc import Awaitable
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any

import uvloop

from benchmarks import untidy_history
from benchmarks.backlog import printed
from benchmarks.hard_requests import BAR_MS, run_node
from benchmarks.host import cpu_seconds_of, scratch_directory
from benchmarks.results import Result, Results, say
from quorate.client.client import Client

ORDER_ID = 4711
PEOPLE = 5


class Measures:
    """Times requests, and asks the node how long they have held its event loop."""

    def __init__(self, client: Client, pipe: Connection, pid: int) -> None:
        self.results: Results = {}
        self._client, self._pipe, self._pid = client, pipe, pid

    async def run(self, tasks: int) -> None:
        """Take all measures."""
        await self._client.queue("billing")
        await self.time("failures_after_restart_s", 10, self._failures())
        await self.time("failures_s", 0.5, self._failures())
        for name, tenant in (("large", "shop-1"), ("medium", "shop-40"), ("small", "shop-400")):
            await self.time(f"{name}_tenant_s", 0.3, self._first_page(tenant=tenant))
        found = await self.time("by_argument_s", 10, self._all(arguments={"order_id": ORDER_ID}))
        await self.time("by_text_s", 10, self._all(text="elm.fern.iris.dune@"))
        await self.time("by_digits_s", 10, self._all(text="329999"))
        bank = untidy_history.BANK.format(status=503, hex=0)
        await self.time("dry_run_s", None, self._client.count_tasks("resume", error_group=bank))
        expected = len(range(ORDER_ID, tasks, tasks // untidy_history.TASKS_AN_ORDER))
        self.results["tasks_missed"] = Result(value=abs(expected - found), bar=0)
        longest = max(each.details.get("longest_step_ms", 0) for each in self.results.values())
        self.results["longest_step_ms"] = Result(value=longest, bar=BAR_MS)

    async def _failures(self) -> int:
        """Send the requests of the page for several people at once."""
        calls = [self._client.error_groups(children=each) for each in (False, True) * PEOPLE]
        first, *_ = await asyncio.gather(*calls)
        return first["others"] + sum(group["count"] for group in first["groups"])

    async def _first_page(self, **filters: Any) -> int:
        return (await self._client.tasks_page(**filters))["count"]

    async def _all(self, **filters: Any) -> int:
        return len([task async for task in self._client.tasks(**filters)])

    async def time(self, key: str, bar: float | None, counting: Awaitable[int]) -> int:
        """Measure one request, which returns a count."""
        self._longest_step_ms()
        began, used = time.monotonic(), cpu_seconds_of(self._pid)
        found = await counting
        seconds, used = time.monotonic() - began, cpu_seconds_of(self._pid) - used
        details = {
            "cpu_s": round(used, 2),
            "tasks": found,
            "longest_step_ms": self._longest_step_ms(),
        }
        self.results[key] = Result(value=seconds, bar=bar, details=details)
        say(f"{key}: {self.results[key].report()}")
        return found

    def _longest_step_ms(self) -> int:
        self._pipe.send(None)
        return int(self._pipe.recv()[0])


async def measure(tasks: int, *, order: str = "untidy", data: Path | None = None) -> Results:
    """Make the history unless *data* has it, start a node with it, and take the measures."""
    processes = multiprocessing.get_context("spawn")
    async with scratch_directory() as scratch:
        data = data or scratch / "node1"
        if not data.exists():
            writer = processes.Process(target=untidy_history.write, args=(data, tasks, order))
            writer.start()
            writer.join()
        pipe, theirs = processes.Pipe()
        node = processes.Process(target=run_node, args=(theirs, str(data)))
        node.start()
        theirs.close()
        try:
            async with Client(pipe.recv()) as client:
                measures = Measures(client, pipe, node.pid or 0)
                await measures.run(tasks)
        finally:
            node.kill()
            node.join()
    return measures.results


def main() -> int:
    """Measure, and print the results."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("--tasks", type=int, default=1_000_000, help="default: %(default)s")
    parser.add_argument("--order", choices=untidy_history.ORDERS, default="untidy")
    parser.add_argument("--data", type=Path, help="keep the history here, for further runs")
    return printed(uvloop.run(measure(**vars(parser.parse_args()))))


if __name__ == "__main__":
    sys.exit(main())
