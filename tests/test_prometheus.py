"""Prometheus computes correct rates while a node is killed and restarted."""

from __future__ import annotations

import asyncio
import json
import shutil
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import aiohttp
import pytest

from quorate.client.client import Client
from quorate.node.local.cluster import LocalCluster
from tests.ports import HOST, next_port
from tests.waiting import wait_until

StartCluster = Callable[..., Awaitable[LocalCluster]]

pytestmark = pytest.mark.long

RULES = Path(__file__).resolve().parents[1] / "deploy" / "alerts.yml"
# Counters of the whole cluster. No node may report a lower value than any node did before.
SHARED = (
    "quorate_tasks_submitted_total",
    "quorate_tasks_completed_total",
    "quorate_task_run_duration_seconds_count",
)


class Prometheus:
    """Answers queries about the scraped values."""

    def __init__(self, http: aiohttp.ClientSession) -> None:
        self._http = http

    async def query(self, expression: str) -> dict[str, float]:
        """The latest value of each instance."""
        async with self._http.get("/api/v1/query", params={"query": expression}) as answer:
            result = (await answer.json())["data"]["result"]
        return {row["metric"].get("instance", ""): float(row["value"][1]) for row in result}

    async def until(self, expression: str, expected: dict[str, float]) -> None:
        """Wait until a query returns these values."""

        async def is_expected() -> bool:
            try:
                return await self.query(expression) == expected
            except (aiohttp.ClientConnectionError, aiohttp.ContentTypeError):
                return False  # Prometheus is still starting.

        await wait_until(is_expected, what=f"{expression} to be {expected}")


@asynccontextmanager
async def prometheus(directory: Path, instances: list[str]) -> AsyncIterator[Prometheus]:
    """Run Prometheus, which scrapes the *instances* four times a second."""
    program = shutil.which("prometheus")
    if program is None:
        pytest.skip("prometheus is not installed")
    settings = {
        "global": {"scrape_interval": "250ms", "scrape_timeout": "250ms"},
        "rule_files": [str(RULES)],
        "scrape_configs": [{"job_name": "quorate", "static_configs": [{"targets": instances}]}],
    }
    file = directory / "prometheus.yml"  # JSON is also YAML.
    file.write_text(json.dumps(settings))
    address = f"{HOST}:{next_port()}"
    arguments = ("--config.file", file, "--storage.tsdb.path", directory / "prometheus")
    process = await asyncio.create_subprocess_exec(
        program,
        *arguments,
        f"--web.listen-address={address}",
        stdout=asyncio.subprocess.DEVNULL,
        stderr=asyncio.subprocess.DEVNULL,
    )
    try:
        async with aiohttp.ClientSession(f"http://{address}") as http:
            yield Prometheus(http)
    finally:
        process.terminate()
        await process.wait()


async def test_a_failover_and_a_restart_make_no_false_rates(
    start_cluster: StartCluster, tmp_path: Path
) -> None:
    cluster = await start_cluster(nodes=3, workers=1)
    instances = [url.removeprefix("http://") for url in cluster.urls]
    async with prometheus(tmp_path, instances) as scraped, Client(cluster.urls) as client:
        await run_tasks(client, 100)
        await scraped.until("quorate_tasks_completed_total", dict.fromkeys(instances, 100))

        leader = (await client.cluster())["leader"]
        await cluster.kill(leader)
        await run_tasks(client, 100)
        await cluster.start_node(leader)
        await cluster.wait_ready()
        await run_tasks(client, 100)

        for counter in SHARED:
            await scraped.until(counter, dict.fromkeys(instances, 300))
            assert await scraped.query(f"resets({counter}[10m])") == dict.fromkeys(instances, 0)
            # The range begins after the first tasks, so that Prometheus does not extrapolate.
            first = f"min_over_time(({counter} >= 100)[10m:250ms])"
            # After a scrape has timed out, the counter has no current value.
            grown = await scraped.query(f"max_over_time({counter}[10m]) - {first}")
            assert grown == dict.fromkeys(instances, 200)


async def test_the_query_for_autoscalers_counts_once_and_only_with_a_quorum(
    start_cluster, tmp_path
):
    page = (RULES.parents[1] / "docs/operating/autoscaling.md").read_text()
    [query] = [line for line in page.splitlines() if line.startswith("max by")]
    cluster = await start_cluster(nodes=3, workers=0)
    instances = [url.removeprefix("http://") for url in cluster.urls]
    async with prometheus(tmp_path, instances) as scraped, Client(cluster.urls) as client:
        for key in "aab":
            await client.submit("echo", key=key)
        await scraped.until("quorate_queue_wanted_slots", dict.fromkeys(instances, 2))
        await scraped.until(query, {"": 2})

        for name in ("node2", "node3"):
            await cluster.kill(name)

        await scraped.until(f"quorate_queue_wanted_slots unless on () {query}", {instances[0]: 2})
        async with aiohttp.request("GET", f"{cluster.urls[0]}/queues/default") as answer:
            assert answer.status == 503


async def run_tasks(client: Client, count: int) -> None:
    """Submit tasks, and wait until they are completed."""
    handles = [await client.submit("echo", number) for number in range(count)]
    for handle in handles:
        await handle.result(timeout=60)
