"""`wanted_slots` tells an autoscaler when to start the first worker."""

import aiohttp
import pytest

from quorate import BlockingClient, Client, batch_task, task
from quorate.testing.cluster import MemoryCluster
from tests.manual.pages import ROOT
from tests.tokens import write_tokens


async def wanted(client, queue="default"):
    return (await client.queue(queue))["wanted_slots"]


@pytest.mark.slow
async def test_a_monitor_gets_the_same_number_everywhere(tmp_path, command_line):
    tokens = write_tokens(tmp_path / "tokens")
    headers = {"Authorization": f"Bearer {tokens['monitor']}"}
    with MemoryCluster(tokens_file=tmp_path / "tokens") as cluster:
        async with Client(cluster.url, token=tokens["admin"]) as client:
            for _ in range(5):
                await client.submit("a")
            changed = await client.set_queue("default", max_concurrency=3)

        async with Client(cluster.url, token=tokens["monitor"]) as client:
            assert (await wanted(client), await wanted(client, "unknown")) == (3, 0)
        async with aiohttp.request("GET", f"{cluster.url}/metrics", headers=headers) as answer:
            assert 'quorate_queue_wanted_slots{queue="default"} 3.0' in await answer.text()
        listed = command_line.run(
            "queues", QUORATE_URL=cluster.url, QUORATE_TOKEN=tokens["monitor"]
        )

    assert (changed["wanted_slots"], listed.stdout.split()[-1]) == (3, "3")


@task("nap", queue="flows")
async def nap(context) -> None:
    await context.sleep("nap", 3_600)


@pytest.mark.slow
def test_a_sleep_and_a_schedule_want_slots_after_the_last_worker_has_left(quorate_cluster):
    quorate_cluster.serve(nap)
    nap.submit()
    quorate_cluster.run_until_idle()
    quorate_cluster.stop_workers()

    with BlockingClient(quorate_cluster.url) as client:
        assert client.queue("flows")["wanted_slots"] == 0
        quorate_cluster.advance(3_600)
        assert client.queue("flows")["wanted_slots"] == 1

        client.put_schedule("naps", nap.submission(), cron="0 0 * * *")
        quorate_cluster.advance(86_400)
        assert client.queue("flows")["wanted_slots"] == 2

        client.submit("nap")  # The cluster has kept the options of the type, with its queue.
        assert client.queue("flows")["wanted_slots"] == 3


@batch_task("index", size=3)
def index(_pages: list[int]) -> None: ...


@pytest.mark.slow
def test_debounced_items_want_a_slot_for_each_batch_before_any_worker_has_run(
    quorate_cluster, command_line
):
    variables = {"QUORATE_URL": quorate_cluster.url, "PYTHONPATH": str(ROOT)}
    assert command_line.run("apply", __name__, **variables).returncode == 0
    for page in [*range(7)] * 3:
        index.using(debounce=600, unique_key=str(page)).submit(page)

    with BlockingClient(quorate_cluster.url) as client:
        assert client.queue("default")["wanted_slots"] == 0
        quorate_cluster.advance(600)
        assert client.queue("default")["wanted_slots"] == 3
