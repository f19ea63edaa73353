"""Handlers that cannot be stopped, in a separate worker process."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

import aiohttp
import pytest

from quorate.client.client import Client
from tests.waiting import wait_until
from tests.worker.short_leases import ShortLeaseNode
from tests.worker.working import heartbeat_processes

pytestmark = pytest.mark.faults

LEASE_SECONDS = 1.5  # Heartbeats each 0.5 s.
END_SECONDS = 40.0


@pytest.fixture
def url() -> Iterator[str]:
    with ShortLeaseNode(LEASE_SECONDS) as node:
        yield node.url


@contextmanager
def worker_process(url: str, *options: str) -> Iterator[subprocess.Popen[bytes]]:
    """Run a worker with these handlers, and kill it at the end."""
    module = "tests.worker.stubborn_handlers"
    command = [sys.executable, "-m", "quorate", "worker", module, "--url", url, *options]
    with subprocess.Popen(command) as process:
        try:
            yield process
        finally:
            process.kill()


async def test_a_handler_that_holds_the_gil_keeps_its_task(url: str) -> None:
    async with Client(url) as client:
        with worker_process(url):
            submitted = await client.submit("hold", round(2 * LEASE_SECONDS))
            ended = await submitted.ended(timeout=END_SECONDS)
        events = await client.task_events(submitted.id)

    assert ended["result"] == "done"
    assert [event["kind"] for event in events] == ["submitted", "leased", "completed"]


async def blocked_worker(client: Client, url: str, slots: int) -> dict[str, Any]:
    """Wait until a worker has this many blocked slots."""

    async def blocked() -> dict[str, Any] | None:
        workers = await client.workers()
        return next((each for each in workers if each["blocked_slots"] == slots), None)

    return await wait_until(
        blocked, what=f"{slots} blocked slots on {url}", timeout_seconds=END_SECONDS
    )


async def has_begun(handle: Any) -> bool:
    return (await handle.task())["last_progress"] == "begun"


def workers_table(url: str) -> str:
    """The output of `quorate workers`."""
    command = [sys.executable, "-m", "quorate", "workers", "--url", url]
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout


async def test_blocked_slots_are_shown_and_a_waiting_task_says_so(url: str) -> None:
    async with Client(url) as client:
        with worker_process(url, "--slots", "2"):
            for _ in range(2):
                stubborn = await client.submit("ignore", 600)
                await wait_until(
                    partial(has_begun, stubborn), what="a run", timeout_seconds=END_SECONDS
                )
                await stubborn.cancel(force=True)
            worker = await blocked_worker(client, url, 2)
            waiting = await (await client.submit("ignore", 0)).task()
            table = await asyncio.to_thread(workers_table, url)
            async with aiohttp.request("GET", f"{url}/metrics") as response:
                metrics = await response.text()

    assert (worker["status"], worker["slots"], worker["current_tasks"]) == ("active", 2, [])
    assert (waiting["status"], waiting["waiting_for"]) == ("pending", "slot")
    assert "2 slots are blocked by handlers that do not stop" in waiting["waiting_detail"]
    assert "quorate_worker_slots_blocked 2.0" in metrics
    assert [line.split()[-1] for line in table.splitlines()] == ["slots", "2"]


async def test_a_worker_that_never_responds_again_loses_its_task_to_the_timeout(url: str) -> None:
    async with Client(url) as client:
        with worker_process(url, "--slots", "2"):
            submitted = await client.submit("hold", 600, timeout=0.5, max_attempts=1)
            ended = await submitted.ended(timeout=END_SECONDS)
            worker = await blocked_worker(client, url, 2)

    assert (ended["status"], ended["error"]) == ("failed", "timeout")
    assert (worker["status"], worker["current_tasks"]) == ("active", [])


@pytest.mark.skipif(sys.platform != "linux", reason="looks for processes in /proc")
async def test_heartbeats_end_with_a_worker_that_is_killed_while_it_does_not_respond(
    url: str,
) -> None:
    async with Client(url) as client:
        submitted = await client.submit("hold", 600)
        with worker_process(url) as process:

            async def held() -> bool:
                return await submitted.status() == "processing"

            await wait_until(held, what="the task to run", timeout_seconds=END_SECONDS)
            before = heartbeat_processes(process.pid)
            process.kill()

            async def ended() -> bool:
                return not heartbeat_processes(process.pid)

            await wait_until(ended, what="the heartbeats' end", timeout_seconds=END_SECONDS)

    assert len(before) == 1
