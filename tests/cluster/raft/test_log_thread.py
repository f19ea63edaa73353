"""The log's thread: jobs run in order, and every result reaches the event loop."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncIterator
from functools import partial

import pytest

from quorate.cluster.raft.log_thread import LogThread


@pytest.fixture
async def thread() -> AsyncIterator[LogThread]:
    thread = LogThread()
    yield thread
    thread.shutdown()


async def test_more_results_than_one_read_of_the_pipe_arrive_in_order(thread: LogThread) -> None:
    reported = []
    for number in range(10_000):
        thread.run(int, partial(lambda number, _error: reported.append(number), number))

    async with asyncio.timeout(10):
        assert await thread.submit(str, 7) == "7"
    assert reported == list(range(10_000))


async def test_a_job_that_fails_does_not_end_the_thread(thread: LogThread) -> None:
    with pytest.raises(ZeroDivisionError):
        await thread.submit(divmod, 1, 0)

    assert await thread.submit(divmod, 7, 2) == (3, 1)


async def test_a_job_that_is_cancelled_before_it_starts_does_not_run(thread: LogThread) -> None:
    may_end = threading.Event()
    ran = []
    thread.submit(may_end.wait, 10)

    thread.submit(ran.append, "cancelled").cancel()
    may_end.set()
    await thread.submit(ran.append, "next")

    assert ran == ["next"]


async def test_a_shutdown_reports_queued_jobs_and_refuses_new_ones(thread: LogThread) -> None:
    queued = thread.submit(str, 7)

    thread.shutdown()

    assert queued.result() == "7"
    with pytest.raises(RuntimeError, match="shut down"):
        thread.submit(str, 8)
