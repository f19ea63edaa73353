"""Measure how much tasks of 64 MiB delay small tasks.

    python -m benchmarks.large_tasks --node-mib 1024
    python -m benchmarks.large_tasks --node-mib 1024 --via http

Small tasks arrive at a fixed rate, and each is timed from when it was due until its result is back.
In every second period, another process sends large tasks without a pause, to a worker of their own
that returns the data. They are bytes from the Python client, or rows of JSON over HTTP. The run
needs Linux. It prints JSON, and its exit status is 0 if all targets are met.
"""

from __future__ import annotations

import argparse
import asyncio
import io
import json
import multiprocessing
import os
import statistics
import sys
import time
from concurrent.futures import ProcessPoolExecutor
from typing import Any

import aiohttp
import uvloop

from benchmarks.backlog import NODES, PATIENCE_SECONDS, Processes
from benchmarks.host import scratch_directory
from benchmarks.results import Result, Results, say
from quorate.base.values.constants import LARGE_BYTES_MAX
from quorate.client.client import Client
from quorate.runtime.child_process import Child

TYPE = "benchmark.echo"
RATIO_MAX = 3
ROW = json.dumps({"id": 7, "tags": ["a", "b"], "text": "word " * 90}, separators=(",", ":"))
# Clients and workers usually have hosts of their own, so theirs must not take the nodes' CPU.
NICENESS = 19


async def _small_tasks(
    client: Client, per_second: float, until: asyncio.Future[Any]
) -> list[float]:
    """The milliseconds of each small task."""

    async def timed(due: float) -> float:
        await (await client.submit(TYPE, "x" * 100, queue="small", retention=60))
        return 1_000 * (time.monotonic() - due)

    tasks, due = [], time.monotonic()
    while not until.done():
        tasks.append(asyncio.create_task(timed(due)))
        due += 1 / per_second
        await asyncio.sleep(due - time.monotonic())
    return await asyncio.gather(*tasks)


def _large_tasks(url: str, via: str, senders: int, seconds: float) -> list[float]:
    """Send large tasks for at least so long, and return the seconds of each."""
    until, taken = time.monotonic() + seconds, []

    async def send() -> None:
        while (began := time.monotonic()) < until:
            if not await (_over_http(url) if via == "http" else _with_client(url)):
                raise RuntimeError("a large result differs from its data")
            taken.append(time.monotonic() - began)

    async def send_all() -> None:
        await asyncio.gather(*[send() for _ in range(senders)])

    uvloop.run(send_all())
    return taken


async def _with_client(url: str) -> bool:
    value = os.urandom(LARGE_BYTES_MAX - 5)
    async with Client(url, patience_seconds=PATIENCE_SECONDS) as client:
        return bool(await (await client.submit(TYPE, value, queue="large")) == value)


async def _over_http(url: str) -> bool:
    value = f"[{','.join([ROW] * (LARGE_BYTES_MAX // (len(ROW) + 1) - 1))}]".encode()
    body = io.BytesIO(b'{"type":"%b","queue":"large","data":%b}' % (TYPE.encode(), value))
    headers = {"Content-Type": "application/json"}
    async with aiohttp.ClientSession(url, headers=headers, raise_for_status=True) as http:
        task = await (await http.post("/tasks", data=body)).json()
        while task["finished_at"] is None:
            task = await (await http.get(f"/tasks/{task['id']}?wait=60")).json()
        return await (await http.get(f"/tasks/{task['id']}/result")).read() == value


async def _start_worker(processes: Processes, queue: str, url: str) -> Child:
    processes.children[queue] = await Child.start(
        queue,
        (
            "worker",
            "benchmarks.task_cluster.handlers",
            f"--url={url}",
            f"--queues={queue}",
            "--slots=32",
        ),
        log=processes.data / f"{queue}.log",
        on_line=lambda *_: None,
        on_exit=lambda *_: None,
    )
    return processes.children[queue]


def _percentile(values: list[float], percent: int) -> float:
    return round(statistics.quantiles(values, n=100)[percent - 1], 1)


async def _compare(processes: Processes, options: argparse.Namespace) -> Results:
    for name in NODES:
        await processes.start_node(name, NODES)
    url = f"http://{processes.http[NODES[0]]}"  # All traffic shares this node.
    await _start_worker(processes, "small", url)
    os.setpriority(
        os.PRIO_PROCESS, (await _start_worker(processes, "large", url)).pid, options.nice
    )
    usual, loaded, large = list[float](), list[float](), list[float]()
    loop, spawning = asyncio.get_running_loop(), multiprocessing.get_context("spawn")
    with ProcessPoolExecutor(1, spawning, os.nice, (options.nice,)) as sender:
        await loop.run_in_executor(sender, os.getpid)
        async with processes.client(NODES[0]) as client:
            for queue in ("small", "large"):
                await (await client.submit(TYPE, queue=queue))
            for _ in range(options.rounds):
                resting = asyncio.create_task(asyncio.sleep(options.seconds))
                usual += await _small_tasks(client, options.per_second, resting)
                sending = loop.run_in_executor(
                    sender, _large_tasks, url, options.via, options.senders, options.seconds
                )
                loaded += await _small_tasks(client, options.per_second, sending)
                large += await sending
                say(f"p99 so far: {_percentile(usual, 99)} ms, and {_percentile(loaded, 99)} ms")
    details = {
        name: {f"p{n}": _percentile(each, n) for n in (50, 90, 99)} | {"max": round(max(each))}
        for name, each in (("usual_ms", usual), ("with_large_ms", loaded))
    }
    ratio = _percentile(loaded, 99) / _percentile(usual, 99)
    peak = max(processes.peak_mib[name] for name in NODES)
    return {
        "small_p99_ratio": Result(value=ratio, bar=RATIO_MAX, details=details),
        "large_task_s": Result(value=statistics.median(large), details={"count": len(large)}),
        "peak_node_mib": Result(value=peak, bar=options.node_mib),
    }


async def measure(options: argparse.Namespace) -> Results:
    """Run the periods with and without large tasks in turns."""
    async with scratch_directory() as data:
        processes = Processes(data, backlog_bytes=0, node_mib=options.node_mib)
        try:
            async with asyncio.TaskGroup() as group:
                watching = group.create_task(processes.watch())
                results = await _compare(processes, options)
                watching.cancel()
        finally:
            await processes.kill(*processes.children)
    return results


def main() -> int:
    """Measure, and print the results."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("--node-mib", type=int, help="limit each node's memory (RLIMIT_DATA)")
    parser.add_argument("--via", choices=("client", "http"), default="client")
    parser.add_argument("--senders", type=int, default=1, help="large tasks at a time (default: 1)")
    parser.add_argument("--per-second", type=float, default=100, help="small tasks (default: 100)")
    parser.add_argument("--seconds", type=float, default=20, help="of a period (default: 20)")
    parser.add_argument("--nice", type=int, default=NICENESS, help="of the large tasks' processes")
    parser.add_argument("--rounds", type=int, default=3, help="default: %(default)s")
    shown = {key: each.report() for key, each in uvloop.run(measure(parser.parse_args())).items()}
    print(json.dumps(shown))
    return 0 if all(result.get("met", True) for result in shown.values()) else 1


if __name__ == "__main__":
    sys.exit(main())
