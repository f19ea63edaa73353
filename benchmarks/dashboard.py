"""Measure the time to search a million tasks, and the load that open dashboards put on nodes.

    python benchmarks/dashboard.py
    python benchmarks/dashboard.py --tasks 100000 --rounds 1

It needs Chromium (`apt-get install -y chromium`). README.md in this directory explains each key of
the output. The program prints JSON to stdout. Its exit status is 0 if all targets are met,
otherwise 1.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import shutil
import sys
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from statistics import median
from typing import Any

import uvloop
from playwright.async_api import Page, async_playwright

from benchmarks.results import Result, Results, rounded, say
from benchmarks.task_cluster.measures import TaskCluster, task_cluster
from quorate import Client

BATCH_TASKS = 500
CUSTOMERS = 10_000
PROBES_PER_SECOND = 50.0
PROBE_SECONDS = 5
LOAD_PER_SECOND = 1_000.0
LOAD_SECONDS = 15
DASHBOARDS = 3
PAGES = (
    "",
    "queues",
    "failures",
    "tasks",
    "types",
    "tenants",
    "limits",
    "schedules",
    "workers",
    "cluster",
    "log",
)
PATIENCE_MS = 60_000


async def measure_searches(tasks: int, rounds: int) -> Results:
    """Search a large cluster by `meta` and by text, and open the pages of its dashboard."""
    async with task_cluster() as built, Client(built.urls) as client:
        await built.ask("fill", count=tasks // BATCH_TASKS, tasks=BATCH_TASKS, customers=CUSTOMERS)
        say(f"  {tasks} tasks submitted")
        await built.snapshots_written()
        by_meta = [await _search(client, meta={"customer": f"c{n}"}) for n in range(rounds)]
        before = await _probe(built)
        searching = asyncio.create_task(_search(client, text="not in any task"))
        during = await _probe(built)
        by_text = await searching
        opened = await _open_pages(built.urls[0])
    submissions = {
        name: {part: round(probe["submit_ms"][part], 2) for part in ("p50", "p99", "worst")}
        for name, probe in (("before_ms", before), ("during_ms", during))
    }
    return {
        "meta_search_s": Result(value=max(by_meta), bar=1, details={"rounds": rounded(by_meta)}),
        "text_search_s": Result(value=by_text, bar=60, details={"submissions": submissions}),
        "page_opens_s": Result(
            value=max(opened.values()),
            bar=0.5,
            details={"pages": {name: round(took, 3) for name, took in opened.items()}},
        ),
    }


async def measure_open_dashboards(rounds: int) -> Results:
    """Measure the leader's processor time in alternating runs without and with open dashboards."""
    without, with_them = [], []
    async with task_cluster() as built:
        for _ in range(rounds):
            without.append(await _load(built))
            async with _tabs(built.urls[0], DASHBOARDS):
                with_them.append(await _load(built))
            say(f"  processor time per task: {without[-1]:.4f} ms without open dashboards")
            say(f"                           {with_them[-1]:.4f} ms with them")
    ratio = median(with_them) / median(without)
    details = {"without_ms": rounded(without), "with_ms": rounded(with_them)}
    return {"dashboards_cpu_ratio": Result(value=ratio, bar=1.03, details=details)}


async def _search(client: Client, **filters: Any) -> float:
    """Find the first page of matching tasks; return the seconds that it took."""
    start = time.monotonic()
    async for _task in client.tasks(**filters):
        pass
    return time.monotonic() - start


async def _probe(built: TaskCluster) -> dict[str, Any]:
    count = int(PROBES_PER_SECOND * PROBE_SECONDS)
    return await built.ask("latencies", count=count, per_second=PROBES_PER_SECOND)


async def _load(built: TaskCluster) -> float:
    """Run a thousand tasks a second; return the leader's processor time per task, in ms."""
    count = int(LOAD_PER_SECOND * LOAD_SECONDS)
    done = await built.ask("latencies", count=count, per_second=LOAD_PER_SECOND)
    spent: float = done["cpu_ms_per_task"]["leader"]
    return spent


async def _open_pages(url: str) -> dict[str, float]:
    """For each page, the seconds from its request until its content is visible."""
    took = {}
    async with _tabs(url, 1) as (tab,):
        for page in PAGES:
            await tab.goto("about:blank")
            start = time.monotonic()
            await _open(tab, f"{url}/#/{page}")
            took[page or "overview"] = time.monotonic() - start
    return took


@asynccontextmanager
async def _tabs(url: str, count: int) -> AsyncIterator[list[Page]]:
    """Open the dashboard's overview in *count* browser tabs."""
    async with async_playwright() as playwright:
        browser = await playwright.chromium.launch(
            executable_path=shutil.which("chromium"), args=["--no-sandbox", "--disable-gpu"]
        )
        try:
            tabs = [await browser.new_page() for _ in range(count)]
            for tab in tabs:
                await _open(tab, f"{url}/")
            yield tabs
        finally:
            await browser.close()


async def _open(tab: Page, url: str) -> None:
    await tab.goto(url)
    await tab.locator("#main h1").first.wait_for(timeout=PATIENCE_MS)


async def _measure(tasks: int, rounds: int) -> Results:
    return await measure_searches(tasks, rounds) | await measure_open_dashboards(rounds)


def main() -> int:
    """Measure, and print the results."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("--tasks", type=int, default=1_000_000, help="default: %(default)s")
    parser.add_argument("--rounds", type=int, default=5, help="default: %(default)s")
    options = parser.parse_args()
    results = uvloop.run(_measure(options.tasks, options.rounds))
    shown = {key: result.report() for key, result in results.items()}
    print(json.dumps(shown))
    return 0 if all(result["met"] for result in shown.values()) else 1


if __name__ == "__main__":
    sys.exit(main())
