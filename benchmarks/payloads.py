"""Compares the processor time of tasks with nested data with that in the last release.

Two clusters run side by side, and get tasks in turns. README.md in this directory explains each key
of the output. The exit status is 0 if all targets are met, otherwise 1.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import random
import sys
from collections.abc import Iterator
from contextlib import AsyncExitStack, ExitStack, contextmanager
from pathlib import Path
from statistics import median
from typing import Any

import aiohttp
import uvloop
from comparison.processes import HOST, WAIT_SECONDS, clean_up_on_sigterm, in_new_directory
from comparison.servers import Node, start_quorate

from benchmarks.host import cpu_seconds_of
from benchmarks.results import Result, Results, rounded, say
from quorate import Client, Context, Worker, WorkerSettings, task
from quorate.base.compiled import INTERPRETED
from tests.upgrade import released

TYPES = {"submit": "benchmark.waiting", "task": "benchmark.echo"}
CALLERS = 64
RATIO_MAX = 1.1
# The bytes of a task's data, and the tasks of each caller in one turn.
SIZES = {"100b": (100, 4), "10kb": (10_000, 2), "100kb": (100_000, 1)}
KEYS = [f"{part}_{way}_{size}" for size in SIZES for way in ("json", "msgpack") for part in TYPES]


def data_of(size: int) -> dict[str, object]:
    """An order with six levels of nesting, and about *size* bytes of compact JSON."""
    rng = random.Random(size)
    items = [
        {
            "id": number,
            "sku": f"SKU-{rng.getrandbits(32):08x}",
            "name": "Green tea, 250 g",
            "price": rng.randrange(10_000) / 100,
            "tags": ["food", "tea"],
            "shipping": {"express": False, "note": None, "box": {"width": 20, "height": 8}},
        }
        for number in range(size // 165)
    ]
    customer = {"id": 4711, "name": "Ada Lovelace", "email": "ada@example.com"}
    return {"order": {"customer": customer, "paid": True, "items": items}}


@contextmanager
def leaders(venv: Path | None) -> Iterator[dict[str, Node]]:
    """Start a cluster of each version. Without the release's *venv*, both run interpreted."""
    with ExitStack() as stack:
        old, new = (stack.enter_context(in_new_directory()) for _ in range(2))
        if venv is None:
            root = released.unpack(list(released.RELEASES)[-1], old.directory / "released")
            program, environment = [sys.executable, "-m", *released.program(root)], {INTERPRETED: 1}
        else:
            program, environment = [venv.absolute() / "bin/quorate"], {}
        yield {
            "released": start_quorate(old, program, environment)[0],
            "current": start_quorate(new, [sys.executable, "-m", "quorate"], environment)[0],
        }


class Load:
    """The clients and the worker of one node."""

    def __init__(self, node: Node) -> None:
        self._pid = node.pid
        self._url = f"http://{HOST}:{node.port}"
        self._runs = asyncio.Semaphore(0)

    async def open(self, stack: AsyncExitStack) -> None:
        @task(TYPES["task"])
        async def echo(_context: Context, data: Any) -> Any:
            self._runs.release()
            return data

        headers = {"Content-Type": "application/json"}
        session = aiohttp.ClientSession(self._url, headers=headers, raise_for_status=True)
        self._session = await stack.enter_async_context(session)
        self._client = await stack.enter_async_context(Client([self._url]))
        worker = Worker([echo], WorkerSettings(urls=(self._url,), name="echo", slots=CALLERS))
        stack.push_async_callback(asyncio.gather, asyncio.create_task(worker.run()))
        stack.callback(worker.stop)
        await asyncio.wait_for(worker.joined(), WAIT_SECONDS)

    async def turn(self, key: str) -> float:
        """Submit some tasks, and return the node's processor time for each, in ms."""
        part, way, size = key.split("_")
        data_bytes, calls = SIZES[size]
        data = data_of(data_bytes)
        body = json.dumps({"type": TYPES[part], "data": data}).encode()

        async def caller() -> None:
            for _ in range(calls):
                if way == "json":
                    await (await self._session.post("/tasks", data=body)).read()
                else:
                    await self._client.submit(TYPES[part], data)
                if part == "task":
                    await self._runs.acquire()

        start = cpu_seconds_of(self._pid)
        async with asyncio.timeout(WAIT_SECONDS):
            await asyncio.gather(*(caller() for _ in range(CALLERS)))
            while await self._has_running_tasks():  # noqa: ASYNC110 - only the node knows.
                await asyncio.sleep(0.02)
        return (cpu_seconds_of(self._pid) - start) / (calls * CALLERS) * 1e3

    async def _has_running_tasks(self) -> bool:
        response = await self._session.get("/tasks?status=processing&limit=1")
        return bool((await response.json())["tasks"])


async def measure(nodes: dict[str, Node], keys: list[str], rounds: int) -> Results:
    """Give tasks to the *nodes* in turns. A further first round warms them up."""
    loads, results = {name: Load(node) for name, node in nodes.items()}, {}
    async with AsyncExitStack() as stack:
        for load in loads.values():
            await load.open(stack)
        for key in keys:
            turns = [
                {name: await load.turn(key) for name, load in loads.items()}
                for _ in range(1 + rounds)
            ]
            results[key] = _result(turns[1:])
            say(f"{key}: {results[key].report()}")
    return results


def _result(turns: list[dict[str, float]]) -> Result:
    ratios = sorted(turn["current"] / turn["released"] for turn in turns)
    details = {f"{name}_ms": round(median(turn[name] for turn in turns), 3) for name in turns[0]}
    return Result(
        value=median(ratios), bar=RATIO_MAX, details={**details, "ratios": rounded(ratios)}
    )


def main() -> int:
    """Measure, and print the results."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--released", type=Path, metavar="VENV", help="an installed release")
    parser.add_argument("--only", nargs="+", metavar="KEY", choices=KEYS, default=KEYS)
    parser.add_argument("--rounds", type=int, default=15, help="default: %(default)s")
    options = parser.parse_args()
    clean_up_on_sigterm()
    with leaders(options.released) as nodes:
        results = uvloop.run(measure(nodes, options.only, options.rounds))
    shown = {key: result.report() for key, result in results.items()}
    print(json.dumps(shown))
    return 0 if all(result.get("met", True) for result in shown.values()) else 1


if __name__ == "__main__":
    sys.exit(main())
