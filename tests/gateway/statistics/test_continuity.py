"""The statistics of a real node go on after a restore, and after its clock was set back."""

from contextlib import asynccontextmanager
from datetime import datetime

import pytest

from quorate import Client
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.snapshots.restore import read_backup, restore
from quorate.cluster.state_machine.commands import RaiseVersion, Tick
from tests.cluster.conftest import cluster  # noqa: F401 - A fixture.
from tests.cluster.snapshots.test_restore import back_up
from tests.cluster.test_clock import DAY_MS, HOUR_MS, MINUTE_MS, WrongHost
from tests.gateway.conftest import serve_replica
from tests.waiting import wait_until


@pytest.fixture
async def nodes(cluster):  # noqa: F811
    return await cluster(1, start=())


@asynccontextmanager
async def serving(nodes, host):
    replica = await nodes.start("node1", host=host)
    await replica.propose(RaiseVersion(NEWEST_VERSION))
    await until_it_follows(replica, host)
    runner = await serve_replica(replica)
    try:
        async with Client(f"http://127.0.0.1:{runner.addresses[0][1]}") as client:
            yield replica, client
    finally:
        await runner.cleanup()
        await nodes.stop("node1")


async def until_it_follows(replica, host):
    async def has_its_date():
        await replica.propose(Tick())
        date_ms = replica.machine.wall_time_ms + replica.machine.calendar_offset_ms
        return abs(date_ms - host.wall_ms()) < MINUTE_MS

    await wait_until(has_its_date, what="the host's date")


async def run_a_task(client, version):
    await client.submit("mail", tenant="acme")
    worker = await client.register(code_version=version)
    (lease,) = await client.lease(worker["worker_id"], wait=10)
    await client.complete(lease["id"], lease["lease_token"])


async def completed(client, span):
    """The count in each of the tables."""
    return (
        (await client.statistics(range=span))["totals"]["completed"],
        (await client.type_statistics("mail", range=span))["total"]["completed"],
        (await client.tenant_statistics("acme", range=span))["total"]["completed"],
    )


@pytest.mark.slow
@pytest.mark.parametrize(("later_ms", "in_a_day"), [(2 * DAY_MS, 1), (-2 * DAY_MS, 3)])
async def test_a_restored_cluster_adds_to_the_backups_figures(nodes, tmp_path, later_ms, in_a_day):
    host = WrongHost()
    async with serving(nodes, host) as (replica, client):
        await run_a_task(client, "v1")
        host.slept_ms = HOUR_MS  # So the backup has a closed period and an open one.
        await until_it_follows(replica, host)
        await run_a_task(client, "v1")
        await back_up(replica, tmp_path / "backup")
    host, nodes.data = WrongHost(later_ms), tmp_path / "new"
    backup = read_backup(tmp_path / "backup")

    restore(backup, nodes.data / "node1", cluster_id="5" * 16, wall_ms=host.wall_ms())

    async with serving(nodes, host) as (_, client):
        await run_a_task(client, "v2")
        assert await completed(client, "7d") == (3, 3, 3)
        assert await completed(client, "24h") == (in_a_day,) * 3


async def test_a_clock_that_is_set_back_changes_only_the_dates(nodes):
    host = WrongHost()
    async with serving(nodes, host) as (replica, client):
        await run_a_task(client, "old")

        host.error_ms = -DAY_MS
        await until_it_follows(replica, host)
        await run_a_task(client, "new")

        assert await completed(client, "10m") == (2, 2, 2)
        shown = await client.type_statistics(range="10m")
    new, old = shown["types"][0]["versions"]
    assert (new["code_version"], old["code_version"]) == ("new", "old")
    for date in (shown["counted_since"], old["first_seen"], shown["until"]):
        assert abs(datetime.fromisoformat(date).timestamp() * 1000 - host.wall_ms()) < HOUR_MS
