"""A worker creates the limits that its handlers declare."""

from __future__ import annotations

import asyncio

import pytest

from quorate import BlockingClient, Client, Limit, Worker, WorkerSettings, task
from quorate.gateway.access.tokens import digest_of, format_token, new_token, token_of
from quorate.testing.cluster import MemoryCluster
from tests.ports import next_port

pytestmark = pytest.mark.slow


def limited():
    return task("sync", limits=[Limit("crm", concurrency=1)])(lambda: None)


async def joined(url, token=None):
    """Run a worker until it has registered."""
    worker = Worker([limited()], WorkerSettings(urls=url, token=token))
    async with asyncio.TaskGroup() as group:
        group.create_task(worker.run())
        await worker.joined()
        worker.stop()


def test_a_limit_that_exists_is_left_as_it_is(quorate_cluster):
    with BlockingClient(quorate_cluster.url) as client:
        client.set_limit("crm", concurrency=7)

        asyncio.run(joined(quorate_cluster.url))

        assert client.limit("crm")["concurrency"] == 7


@pytest.mark.parametrize(
    ("roles", "queues", "created", "warned"),
    [
        (["work", "operate"], [], ["crm"], False),
        (["work"], [], [], False),
        (["work", "read"], [], [], True),
        (["work", "operate"], ["default"], [], True),
    ],
)
async def test_a_missing_limit_is_created_if_the_token_may(
    tmp_path, caplog, roles, queues, created, warned
):
    token, admin = new_token(), new_token()
    entries = (
        token_of("w", digest_of(token), roles, queues),
        token_of("a", digest_of(admin), ["admin"], []),
    )
    (tmp_path / "tokens.toml").write_text("\n\n".join(map(format_token, entries)))

    with MemoryCluster(tokens_file=tmp_path / "tokens.toml") as cluster:
        await joined(cluster.url, token)

        async with Client(cluster.url, token=admin) as client:
            assert [limit["name"] for limit in await client.limits()] == created
    assert ("cannot create the limit crm" in caplog.text) == warned


async def test_a_worker_that_waits_for_its_cluster_can_be_stopped():
    worker = Worker([limited()], WorkerSettings(urls=f"http://127.0.0.1:{next_port()}"))
    running = asyncio.create_task(worker.run())
    for _ in range(20):  # It reaches its first request.
        await asyncio.sleep(0)

    worker.stop()

    assert await asyncio.wait_for(running, 30) is None
