"""Measure many sleeping workflows, a parent of many children, and a long loop, on a real cluster.

    python benchmarks/large_workflows.py --json

README.md in this directory explains each key of the output. The program prints JSON to stdout. Its
exit status is 0 if all measured targets are met, otherwise 1.
"""

from __future__ import annotations

import asyncio
import sys
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from datetime import datetime
from typing import Any
from urllib.parse import urlsplit

from benchmarks import program
from benchmarks.comparison.processes import HOST, in_new_directory, resident_bytes
from benchmarks.results import Result, Results
from benchmarks.workflow_systems.on_quorate import child, echo, parent, running
from quorate import Client, Context, Handle, task
from quorate.node.local.cluster import LocalCluster
from quorate.protocol import types

MODULE = "benchmarks.large_workflows"
STEP_TIMER = ("benchmarks.task_cluster.step_timer",)
CHILD_SECONDS = 0.1
COUNTED = "counted-step"


@dataclass(frozen=True)
class Effort:
    sleepers: int = 100_000
    quiet_seconds: float = 25
    children: int = 10_000
    waits: int = 2_000
    deadline_seconds: float = 10
    repeats: int = 1


@task("benchmark.sleeper")
async def sleeper(context: Context) -> None:
    await context.sleep("a-day", 86_400)


@task("benchmark.unserved")
async def unserved(context: Context, count: int) -> None:
    nobodys = child.using(queue="unserved")
    await context.all(context.step("child", nobodys, number) for number in range(count))


@task("benchmark.slow_child")
async def slow_child(number: int) -> int:
    return await asyncio.sleep(CHILD_SECONDS, number)


@task("benchmark.racing")
async def racing(context: Context, count: int, deadline: float) -> float:
    """Return the time at which the deadline or a signal has reached the handler."""

    async def interrupted() -> float:
        await context.first(context.sleep("deadline", deadline), context.signal("stop"))
        return await context.step("now", time.time)

    children = context.all(context.step("child", slow_child, number) for number in range(count))
    waiting = asyncio.ensure_future(children)
    try:
        return await interrupted()
    finally:
        waiting.cancel()


@task("benchmark.loop")
async def loop(context: Context, count: int) -> None:
    for number in range(count):
        await context.step(COUNTED, echo, number)
        await context.sleep("pause", 0.005)


@task("benchmark.replayed")
async def replayed(context: Context, count: int) -> tuple[float, float]:
    """Return the microseconds that a step took when it was saved, and when it was replayed."""
    began = time.perf_counter()
    for number in range(count):
        await context.step("echo", echo, number)
    microseconds = (time.perf_counter() - began) * 1e6 / count
    saving = await context.step("first-run", lambda: microseconds)
    await context.sleep("pause", 0.5)
    return saving, microseconds


async def measure_sleepers(effort: Effort) -> Results:
    async with running(MODULE) as (cluster, client):
        pids = [cluster.children[f"node{number}"].pid for number in (1, 2, 3)]
        # The first tenth fills the buffers whose size is fixed, such as that of the events.
        warm = effort.sleepers // 10
        await _put_to_sleep(client, 0, warm)
        before = list(map(resident_bytes, pids))
        await _put_to_sleep(client, warm, warm + effort.sleepers)
        await cluster.stop_workers()  # Their heartbeats are log entries.
        index = (await client.cluster())["commit_index"]
        await asyncio.sleep(effort.quiet_seconds)
        written = (await client.cluster())["commit_index"] - index
        grown = max(resident_bytes(pid) - size for pid, size in zip(pids, before, strict=True))
    return {
        "sleeper_bytes": Result(value=grown / effort.sleepers, bar=2_000),
        "sleepers_log_entries": Result(value=written, bar=0),
    }


async def _put_to_sleep(client: Client, asleep: int, total: int) -> None:
    for count in range(asleep, total, 500):
        await client.submit_many(sleeper.submission() for _ in range(min(500, total - count)))
    await _until(client, "default", "blocked", total)


async def _until(client: Client, queue: str, status: str, count: int) -> None:
    while True:
        if any(
            each["name"] == queue and each["depth"][status] == count
            for each in await client.queues()
        ):
            return
        await asyncio.sleep(0.1)


async def _cancel(client: Client, handle: Handle[Any], children: int) -> None:
    await handle.cancel()
    await handle.ended()
    await _until(client, "unserved", "cancelled", children)


async def measure_children(effort: Effort) -> Results:
    async with running(MODULE, node_program=STEP_TIMER) as (cluster, client):
        await (await client.submit(parent, 2)).result()
        began = time.time()
        handle = await client.submit(parent, effort.children)
        assert await handle.result() == sum(range(effort.children))
        runs = (await client.task(handle.id))["deliveries"]
        ending = _longest_step(cluster, began)

        handle = await client.submit(unserved, effort.children)
        await _until(client, "default", "blocked", 1)
        began = time.time()
        await _cancel(client, handle, effort.children)
        cancelling, began = _longest_step(cluster, began), time.time()
        await handle.resume(from_step="cancel")
        await _until(client, "unserved", "pending", effort.children)
        await _until(client, "default", "blocked", 1)
        resuming = _longest_step(cluster, began)
        await _cancel(client, handle, effort.children)  # Only an ended workflow can be deleted.
        began = time.time()
        await client.delete_task(handle.id)
        while await client.count_tasks("delete", queue="unserved"):  # noqa: ASYNC110 - No event.
            await asyncio.sleep(0.5)
        return {
            "parent_runs": Result(value=runs, bar=2),
            "children_step_ms": ending,
            "cancel_step_ms": cancelling,
            "retry_step_ms": resuming,
            "delete_step_ms": _longest_step(cluster, began),
        }


async def measure_urgency(effort: Effort) -> Results:
    async with running(MODULE, workers=0) as (cluster, client):
        worker = [sys.executable, "-m", "quorate", "worker", MODULE, "--url", cluster.urls[0]]
        with in_new_directory() as processes:
            processes.start("worker", [*worker, "--slots", "4"])
            handle = await client.submit(racing, effort.children, effort.deadline_seconds)
            reached = await handle.result()
            (until,) = [each["until"] for each in await handle.steps() if each["until"]]
            deadline = _lateness(
                datetime.fromisoformat(until).timestamp(), reached, await handle.task()
            )

            handle = await client.submit(racing, effort.children, 3_600)
            await _until(client, "default", "blocked", 1)
            sent = time.time()
            await handle.signal("stop")
            signal = _lateness(sent, await handle.result(), await handle.task())
    return {"deadline_late_seconds": deadline, "signal_late_seconds": signal}


def _lateness(due: float, reached: float, ended: types.Task) -> Result:
    end = datetime.fromisoformat(ended["finished_at"] or "").timestamp()
    details = {"ended_after_seconds": round(end - due, 2), "children": ended["child_counts"]}
    return Result(value=reached - due, bar=1 + CHILD_SECONDS, details=details)


def _longest_step(cluster: LocalCluster, since: float) -> Result:
    """The longest step of any node's loop. `step_timer.py` reports none under 5 ms."""
    found = [(0.0, "")]
    for log in cluster.settings.data.rglob("node*.log"):
        for line in log.read_text().splitlines():
            if reported := line.partition("step of the loop:")[2]:
                at, ms, name = reported.split(maxsplit=2)
                found += [(float(ms), name)] if float(at) >= since else []
    ms, name = max(found)
    return Result(
        value=ms, bar=50, details={"in": name[:80], "seconds": round(time.time() - since, 2)}
    )


async def measure_loop(effort: Effort) -> Results:
    received = bytearray()
    async with (
        running(MODULE, workers=0) as (cluster, client),
        _recording(cluster.urls[0], received) as url,
    ):
        with in_new_directory() as processes:
            processes.start(
                "worker", [sys.executable, "-m", "quorate", "worker", MODULE, "--url", url]
            )
            handle = await client.submit(loop, effort.waits)
            await handle.result()
        details = {"runs": (await client.task(handle.id))["deliveries"]}
    sent = received.count(COUNTED.encode()) / effort.waits
    return {"sends_per_step": Result(value=sent, bar=1, details=details)}


@asynccontextmanager
async def _recording(node: str, received: bytearray) -> AsyncIterator[str]:
    """Yield another URL for *node*. What the node sends through it is appended to *received*."""

    async def copy(
        source: asyncio.StreamReader, sink: asyncio.StreamWriter, kept: bytearray
    ) -> None:
        with suppress(ConnectionError):
            while (chunk := await source.read(1 << 20)) and not sink.is_closing():
                kept += chunk
                sink.write(chunk)
        sink.close()

    async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        answers, requests = await asyncio.open_connection(HOST, urlsplit(node).port)
        await asyncio.gather(copy(reader, requests, bytearray()), copy(answers, writer, received))

    async with await asyncio.start_server(relay, HOST) as server:
        yield f"http://{HOST}:{server.sockets[0].getsockname()[1]}"


async def measure_replay(effort: Effort) -> Results:
    async with running(MODULE) as (_, client):
        saving, replaying = await (await client.submit(replayed, effort.waits)).result()
    details = {"saving_us": round(saving), "replaying_us": round(replaying, 2)}
    return {"replay_ratio": Result(value=replaying / saving, bar=0.01, details=details)}


MEASUREMENTS = (
    program.Measurement(("sleeper_bytes", "sleepers_log_entries"), measure_sleepers),
    program.Measurement(
        ("parent_runs", "children_step_ms", "cancel_step_ms", "retry_step_ms", "delete_step_ms"),
        measure_children,
    ),
    program.Measurement(("deadline_late_seconds", "signal_late_seconds"), measure_urgency),
    program.Measurement(("sends_per_step",), measure_loop),
    program.Measurement(("replay_ratio",), measure_replay),
)

if __name__ == "__main__":
    sys.exit(program.main(__doc__, MEASUREMENTS, full=Effort(), quick=Effort(20, 0, 20, 20, 0.2)))
