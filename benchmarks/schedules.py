"""Measure a cluster with 10,000 schedules, of which a thousand are due in the same second.

    python benchmarks/schedules.py
    python benchmarks/schedules.py --schedules 1000 --due 100

README.md in this directory explains each key of the output. The program prints JSON to stdout. Its
exit status is 0 if all targets are met, otherwise 1.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import sys
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import uvloop

from benchmarks.results import Result, Results, say
from benchmarks.task_cluster.measures import task_cluster
from benchmarks.task_cluster.step_timer import MARK
from quorate import Client, Submission

ROOT = Path(__file__).resolve().parents[1]
TYPE = "benchmark.noop"
OUTSTANDING = 64
AHEAD = timedelta(seconds=10)
PATIENCE_SECONDS = 60


async def measure(schedules: int, due: int) -> Results:
    """Create the schedules, of which *due* are due soon, and wait until their tasks have run."""
    os.environ["PYTHONPATH"] = str(ROOT)  # So that nodes find `benchmarks.task_cluster.step_timer`.
    async with task_cluster(node_program=("benchmarks.task_cluster.step_timer",)) as built:
        async with Client(built.urls) as client:
            begun = time.time()
            await _create(client, "later", schedules - due, cron="0 9 1 1 *")
            moment = (datetime.now(UTC) + AHEAD).replace(microsecond=0)
            await _create(client, "due", due, cron=f"{moment:%S %M %H} * * *")
            assert datetime.now(UTC) < moment, "creating the schedules took too long"
            say(f"  {schedules:,} schedules, created in {time.time() - begun:.1f} s")
            ended = await _ended(client, due, moment)
        steps = _steps(built.cluster.settings.data, begun)
    longest = max(steps, default=(0.0, ""))
    for took_ms, what in sorted(steps, reverse=True)[:10]:
        say(f"  {took_ms} ms: {what}")
    return {
        "schedules_all_run_s": Result(value=max(ended), bar=2, details={"first": min(ended)}),
        "schedules_step_ms": Result(value=longest[0], bar=50, details={"step": longest[1]}),
    }


async def _create(client: Client, name: str, count: int, *, cron: str) -> None:
    numbers = iter(range(count))

    async def create() -> None:
        for number in numbers:
            await client.put_schedule(f"{name}-{number}", Submission(TYPE, None), cron=cron)

    await asyncio.gather(*(create() for _ in range(OUTSTANDING)))


async def _ended(client: Client, count: int, moment: datetime) -> list[float]:
    """Wait for the tasks; return the seconds from *moment* until each was completed."""
    async with asyncio.timeout(AHEAD.total_seconds() + PATIENCE_SECONDS):
        while (await client.health())["completed_tasks"] < count:  # noqa: ASYNC110 - the tasks complete in other processes.
            await asyncio.sleep(0.1)
    tasks: list[dict[str, Any]] = [task async for task in client.tasks(type=TYPE)]
    assert len(tasks) == count, f"{len(tasks)} tasks were submitted"
    ends = [datetime.fromisoformat(task["finished_at"]) for task in tasks]
    return [round((end - moment).total_seconds(), 3) for end in ends]


def _steps(data: Path, begun: float) -> list[tuple[float, str]]:
    """Return the slow event loop callbacks on all nodes since *begun*, with their CPU time."""
    steps = []
    for log in (data / "logs").glob("node*.log"):
        for line in log.read_text().splitlines():
            _, mark, rest = line.partition(MARK)
            if mark:
                ended, took_ms, what = rest.split(maxsplit=2)
                if float(ended) >= begun:
                    steps.append((float(took_ms), what))
    return steps


def main() -> int:
    """Measure, and print the results."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("--schedules", type=int, default=10_000, help="default: %(default)s")
    parser.add_argument("--due", type=int, default=1_000, help="default: %(default)s")
    options = parser.parse_args()
    results = uvloop.run(measure(options.schedules, options.due))
    shown = {key: result.report() for key, result in results.items()}
    print(json.dumps(shown))
    return 0 if all(result["met"] for result in shown.values()) else 1


if __name__ == "__main__":
    sys.exit(main())
