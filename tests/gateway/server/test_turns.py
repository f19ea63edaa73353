"""Many simultaneous requests leave the event loop time for other work."""

from __future__ import annotations

import asyncio

from quorate.gateway.server.admission import STARTS_MAX, Turns
from quorate.gateway.server.turns import RECORDS_MAX, each


async def test_only_so_many_requests_start_in_one_iteration() -> None:
    turns = Turns()
    started = 0

    async def request() -> None:
        nonlocal started
        await turns.wait()
        started += 1

    requests = [asyncio.create_task(request()) for _ in range(2 * STARTS_MAX + 1)]
    await asyncio.sleep(0)
    in_first_iteration = started
    await asyncio.gather(*requests)

    assert (in_first_iteration, started) == (STARTS_MAX, 2 * STARTS_MAX + 1)


async def test_a_long_page_leaves_the_loop_to_others_meanwhile() -> None:
    iterations = 0

    def count() -> None:
        nonlocal iterations
        iterations += 1
        asyncio.get_running_loop().call_soon(count)

    count()

    converted = await each(str, range(4 * RECORDS_MAX + 1))

    assert converted == [str(number) for number in range(4 * RECORDS_MAX + 1)]
    assert iterations >= 4
