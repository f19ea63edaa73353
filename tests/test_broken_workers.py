"""A broken worker is held back, and the workers of a broken bank are not, on real processes."""

import asyncio
import os
import time
from collections import Counter
from contextlib import suppress
from pathlib import Path

import pytest

from quorate import Client, Submission, task

pytestmark = pytest.mark.faults

BACKLOG = 800


@task("resize")
def resize(directory: str) -> None:
    """Always fails in the process that runs it first."""
    marker = Path(directory, "broken")
    with suppress(FileExistsError):
        marker.symlink_to(str(os.getpid()))
    if marker.readlink().name == str(os.getpid()):
        raise OSError("no space left on device")
    time.sleep(0.5)


@task("charge")
def charge(directory: str, number: int) -> None:
    """The bank goes down at the 100th order, until the test brings it back."""
    down, back = Path(directory, "down"), Path(directory, "back")
    if number == 100:
        down.touch()
    if down.exists() and not back.exists():
        raise ConnectionRefusedError("the bank is down")
    time.sleep(0.05)


async def run_backlog(start_cluster, submissions, watch):
    """Count the events by kind until all tasks have ended. *watch* gets the counts meanwhile."""
    cluster = await start_cluster(nodes=1, workers=3, slots=4, modules=(__name__,))
    kinds = Counter()
    async with Client(cluster.urls) as client, asyncio.timeout(150):
        await client.submit_many(submissions)
        async for event in client.events(from_oldest=True):
            kinds[event["kind"]] += 1
            watch(kinds)
            if kinds["completed"] + kinds["failed"] == BACKLOG:
                break
        return kinds, await client.workers(), await client.problems()


@pytest.mark.timeout(180)
async def test_one_broken_worker_of_three_makes_no_dead_letters(start_cluster, tmp_path):
    backlog = [Submission("resize", str(tmp_path))] * BACKLOG

    kinds, workers, problems = await run_backlog(start_cluster, backlog, lambda _: None)

    assert kinds["failed"] == 0
    assert sorted(worker["held_back"] for worker in workers) == [[], [], ["resize"]]
    assert "failing_worker" in [each["kind"] for each in problems["problems"]]


@pytest.mark.timeout(180)
async def test_a_bank_that_is_down_for_all_holds_no_worker_back(start_cluster, tmp_path):
    data = ({"directory": str(tmp_path), "number": number} for number in range(BACKLOG))

    def mend(kinds):
        if kinds["retrying"] == BACKLOG:  # That is during the second attempts.
            (tmp_path / "back").touch()

    kinds, _, _ = await run_backlog(start_cluster, [Submission("charge", e) for e in data], mend)

    assert (kinds["completed"], kinds["worker_held_back"]) == (BACKLOG, 0)
