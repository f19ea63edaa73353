"""A handler that ignores its timeout keeps its key and its limits, on real processes."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest

from quorate.client.client import Client
from tests.conftest import StartCluster

pytestmark = pytest.mark.faults

EXCLUSIONS: dict[str, dict[str, Any]] = {
    "key": {"key": "customer-42"},
    "limit": {"limits": {"one": 1}},
    "max_concurrency": {},
}


@pytest.mark.parametrize("exclusion", EXCLUSIONS)
async def test_tasks_that_exclude_each_other_do_so_after_a_timeout(
    start_cluster: StartCluster, tmp_path: Path, exclusion: str
) -> None:
    # Each run outlasts a lease, so only the worker's heartbeats can keep the next one waiting.
    cluster = await start_cluster(
        nodes=1, workers=1, slots=4, lease_seconds=1.5, modules=("tests.deadly_handlers",)
    )
    diary = tmp_path / "diary"
    async with Client(cluster.urls) as client, asyncio.timeout(60):
        await client.set_limit("one", concurrency=1)
        if exclusion == "max_concurrency":
            await client.set_queue("default", max_concurrency=1)
        options = {"timeout": 0.5, "max_attempts": 1, **EXCLUSIONS[exclusion]}
        data = {"diary": str(diary), "seconds": 2.5}
        handles = [await client.submit("stubborn", data, **options) for _ in range(3)]
        last = await client.submit("harmless", 0, **EXCLUSIONS[exclusion])

        errors = [(await each.ended())["error"] for each in handles]
        await last.result()

    lines = diary.read_text().split()
    assert errors == [None] * 3
    assert lines == ["began", "ended"] * 3
