"""The last debounced submission wins, whatever the clocks of the submitters say."""

import asyncio
import itertools
import os
import sys
from contextlib import AsyncExitStack, asynccontextmanager
from subprocess import PIPE

import pytest

from quorate import Client, Submission
from tests.client import wrong_clock_submitter
from tests.crash.wrong_clock_node import LIBRARIES, wrong_clock
from tests.typescript.faulty_proxy import PASSING, faulty_proxy
from tests.upgrade.released import REPOSITORY

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(not LIBRARIES, reason="libfaketime is not installed (package faketime)"),
]

ERRORS = ("+300s", "-300s", "+5s")


@asynccontextmanager
async def submitter(url, error):
    """Yield a function that calls a method of a `Submitter` whose clock is wrong by *error*."""
    command = (sys.executable, "-m", wrong_clock_submitter.__name__, url)
    process = await asyncio.create_subprocess_exec(
        *command, stdin=PIPE, stdout=PIPE, cwd=REPOSITORY, env=os.environ | wrong_clock(error)
    )

    async def call(*words):
        process.stdin.write("\t".join(words).encode() + b"\n")
        line = await process.stdout.readline()
        assert line, "the submitter has ended"
        return line.decode().rstrip("\n")

    try:
        yield call
    finally:
        process.stdin.close()
        await process.wait()


async def test_each_submission_replaces_the_one_before_on_any_node_and_leader(start_cluster):
    cluster = await start_cluster(nodes=3, workers=0)
    async with AsyncExitStack() as stack:
        client = await stack.enter_async_context(Client(cluster.urls))
        hosts = [
            await stack.enter_async_context(submitter(url, error))
            for url, error in zip(cluster.urls, ERRORS, strict=True)
        ]
        numbers = map(str, itertools.count())
        for leader in cluster.places:
            await client.call("change_leader", {"to": leader})
            for order in itertools.permutations(hosts):
                for host, how in zip(order, ("submit", "batch", "together"), strict=True):
                    texts = [next(numbers) for _ in range(1 if how == "submit" else 20)]

                    assert await client.data(await host(how, *texts)) == texts[-1]


@pytest.fixture
async def url(start_cluster):
    return (await start_cluster(nodes=1, workers=0)).urls[0]


@pytest.fixture
def proxy(url):
    with faulty_proxy(url) as proxy:
        yield proxy


async def test_a_late_attempt_of_an_older_submission_replaces_nothing(url, proxy):
    async with (
        Client(url) as client,
        submitter(proxy.url, "+300s") as ahead,
        submitter(url, "-300s") as behind,
    ):
        await behind("submit", "first")
        proxy.faults["submit"] = PASSING["lost-request"]
        await ahead("submit", "old")
        task_id = await behind("submit", "new")

        for attempt in (attempts := proxy.requests("submit")):
            await client.call("submit", attempt.parameters)

        assert (len(attempts), await client.data(task_id)) == (2, "new")


async def test_a_row_counts_from_when_it_was_written(url):
    async with Client(url) as client, submitter(url, "+300s") as ahead:
        old = await ahead("row", "old")
        # A row's time is exact only to a round trip. The start of a process takes far longer.
        async with submitter(url, "-300s") as behind:
            task_id = await behind("submit", "new")
            await ahead("relay", old)
            after_late_row = await client.data(task_id)
            await ahead("relay", await behind("row", "newest"))

        assert (after_late_row, await client.data(task_id)) == ("new", "newest")


async def test_a_row_that_another_process_relays_again_replaces_nothing(url):
    async with Client(url) as client, submitter(url, "+9s") as ahead:
        old = await ahead("row", "old")  # It has the wrong time, which only its writer corrects.
        await ahead("relay", old)
        task_id = await ahead("submit", "new")

        await client.submit_many([Submission.from_json(old)])

        assert await client.data(task_id) == "new"
