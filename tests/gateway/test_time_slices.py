"""Many simultaneous requests leave the event loop time for other work."""

from __future__ import annotations

import asyncio
from contextlib import closing

import pytest

from quorate.gateway.server.admission import STARTS_MAX, StartLimit
from quorate.gateway.time_slices import SECONDS_MAX, convert_all

STEP_SECONDS = 0.003


async def test_only_so_many_requests_start_in_one_iteration() -> None:
    starts = StartLimit()
    started = 0

    async def request() -> None:
        nonlocal started
        await starts.wait()
        started += 1

    requests = [asyncio.create_task(request()) for _ in range(2 * STARTS_MAX + 1)]
    await asyncio.sleep(0)
    in_first_iteration = started
    await asyncio.gather(*requests)

    assert (in_first_iteration, started) == (STARTS_MAX, 2 * STARTS_MAX + 1)


class WorkLoop(asyncio.SelectorEventLoop):
    """An event loop whose clock advances only by `work`, which it adds up for each iteration."""

    def __init__(self):
        super().__init__()
        self.seconds = [0.0]

    def time(self):
        return sum(self.seconds)

    def work(self, record):
        self.seconds[-1] += STEP_SECONDS
        return record

    def _run_once(self):
        self.seconds.append(0.0)
        super()._run_once()


@pytest.mark.parametrize(("requests", "records"), [(1, 100), (100, 1), (20, 20)])
def test_all_requests_share_the_time_of_an_iteration(requests, records):
    async def pages(loop):
        return await asyncio.gather(
            *(convert_all(loop.work, range(records)) for _ in range(requests))
        )

    with closing(WorkLoop()) as loop:
        converted = loop.run_until_complete(pages(loop))

    assert converted == [list(range(records))] * requests
    assert SECONDS_MAX < max(loop.seconds) <= SECONDS_MAX + STEP_SECONDS
