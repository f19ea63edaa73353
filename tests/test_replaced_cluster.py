"""After a rescue from one disk, the old disks return in every mix."""

import asyncio
import itertools
import shutil
from contextlib import AsyncExitStack

import pytest
import sqlalchemy as sa
from click.testing import CliRunner

from quorate import BlockingClient, Client, NoQuorum, Submission, Worker, WorkerSettings, task
from quorate.base.errors import ClusterReplaced, StorageError
from quorate.base.lineage import replaces, successor_id
from quorate.cli.commands.backup import restore as restore_command
from quorate.cli.doctor.checks import examine
from quorate.cli.doctor.survey import survey
from quorate.client.outbox.relays import stop_relays
from quorate.cluster.raft.retirement import reinstate
from quorate.cluster.snapshots.offline import read_directory
from quorate.cluster.snapshots.restore import restore
from quorate.protocol.wire.ids import wall_ms
from quorate.sqlalchemy import Outbox
from tests.manual.pages import ROOT
from tests.served_nodes import ServedNodes
from tests.waiting import wait_until

NEW = "9" * 16
OTHER_SECRET = b"another secret, of enough bytes."


class Site(ServedNodes):
    """Hosts that can mount one of several volumes."""

    async def boot(self, *volumes, **options):
        await self.stop_all()
        for id_, volume in zip(self.members, volumes, strict=True):
            if volume is not None:
                await self.mount(id_, volume, **options)

    async def mount(self, id_, volume, **options):
        self.data = self.data.parent / volume
        return await self.start(id_, **options)

    def disk(self, id_, volume):
        return self.data.parent / volume / id_

    async def rescue(self, *, is_replacing=True):
        """Restore the old disk of node1 as its new one."""
        await self.replicas["node1"].change_leader("node1")
        await self.stop_all()
        backup = read_directory(self.disk("node1", "old"))
        replaced = [backup.place.configuration.cluster_id] if is_replacing else []
        self.new_id = successor_id(NEW, replaced)
        restore(backup, self.disk("node1", "new"), cluster_id=self.new_id, wall_ms=wall_ms())

    async def retired(self, id_):
        async with asyncio.timeout(60):
            error = await self.replicas[id_].wait_failed()
        assert isinstance(error, ClusterReplaced)
        await self.stop(id_)


@pytest.fixture
async def site(tmp_path):
    async with Site(tmp_path / "old", 3, secret=b"s" * 32) as site:
        await site.start_all()
        yield site


def mixes():
    for mix in itertools.product(("old", "new", "empty"), repeat=3):
        if "old" in mix and ("new" in mix or "empty" not in mix):
            suite = pytest.mark.slow if mix == ("new", "old", "old") else pytest.mark.faults
            yield pytest.param(mix, id="-".join(mix), marks=suite)


@pytest.mark.parametrize("mix", list(mixes()))
async def test_no_invoice_is_paid_twice(site, mix):
    paid, urls = [], list(site.urls.values())
    # Other spellings of the addresses share nothing with the first, as in another process.
    afresh = [url.replace("127.0.0.1", "localhost") for url in urls]

    @task("pay")
    async def pay(number: int):
        paid.append(number)

    async with AsyncExitStack() as stack:

        def work(addresses):
            running = asyncio.create_task(Worker([pay], WorkerSettings(urls=addresses)).run())
            stack.push_async_callback(asyncio.wait, [running])
            stack.callback(running.cancel)

        client = await stack.enter_async_context(Client(urls))
        invoices = [await client.submit(pay, number) for number in range(5)]
        await site.rescue()
        work(urls)
        await site.boot("new", "new", "new")
        for invoice in invoices:
            await invoice.result(60)

        await site.boot(*mix)

        if "new" in mix:
            work(afresh)
            for id_ in (id_ for id_, disk in zip(site.members, mix, strict=True) if disk == "old"):
                await site.retired(id_)
                with pytest.raises(ClusterReplaced, match=site.new_id):
                    await site.mount(id_, "old")
        else:
            await site.settled()
        if mix.count("new") < 2:
            for addresses in (urls, afresh) if "new" in mix else (urls,):
                async with Client(addresses, patience_seconds=0.1) as impatient:
                    with pytest.raises(NoQuorum):
                        await impatient.submit(pay, -1)
            await site.boot("new", "new", "new")
        await (await client.submit(pay, 5)).result(60)
        async with Client(afresh) as other:
            await (await other.submit(pay, 6)).result(60)

    assert sorted(paid) == list(range(7))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("is_replacing", "options", "said"),
    [
        (False, {}, "node1 belongs to cluster"),
        (True, {"secret": OTHER_SECRET}, "node1: the peer does not know"),
    ],
    ids=["a practice restore", "without the secret"],
)
async def test_production_is_not_stopped(site, caplog, is_replacing, options, said):
    await site.rescue(is_replacing=is_replacing)
    await site.boot("old", "old", "old")
    await site.settled()
    await site.stop("node1")

    await site.mount("node1", "new", **options)
    await wait_until(lambda: said in caplog.text)

    async with Client(site.urls["node2"]) as client:
        assert await (await client.submit("pay", 1)).status() == "pending"
    found = examine(await survey(list(site.urls.values()), timeout_seconds=30, with_log=False))
    assert sorted(each.nodes for each in found) == [("node1",), ("node2", "node3")]
    assert all("one of 2 at these addresses" in each.message for each in found)
    to_stop = [each.nodes for each in found if "Stop its nodes" in each.advice]
    assert to_stop == [("node2", "node3")] * is_replacing


@pytest.mark.faults
async def test_reinstated_nodes_serve_their_tasks_even_beside_the_mistaken_cluster(site):
    await site.call("POST", "/tasks", type="pay", data=1)
    await site.rescue()
    await site.boot("new", "old", "old")
    for id_ in ("node2", "node3"):
        await site.retired(id_)

        assert reinstate(site.disk(id_, "old")) == [site.new_id]

    await site.boot("new", "old", "old")
    async with Client(site.urls["node2"]) as client:
        assert len([each async for each in client.tasks()]) == 1
    with pytest.raises(StorageError, match="is in use"):
        reinstate(site.disk("node2", "old"))
    with pytest.raises(StorageError, match="not the data directory of a retired node"):
        reinstate(site.disk("node1", "old"))


@pytest.mark.slow
async def test_a_successor_with_other_members_retires_whoever_dials_its_address(site, command_line):
    await site.rescue()
    shutil.move(site.disk("node1", "new"), site.disk("rescue", "new"))
    async with ServedNodes(site.data.parent / "new", 0, **site.options) as new:
        new.members, new.ports = {"rescue": site.members["node1"]}, {"rescue": site.ports["node1"]}
        await new.start_all()

        await site.boot(None, "old", None)

        await site.retired("node2")
        assert (await new.call("POST", "/tasks", type="pay", data=1))[0] == 201
        await wait_until(lambda: new.replicas["rescue"].status().old_nodes)
        for command in ("doctor", "cluster"):
            done = await asyncio.to_thread(command_line.run, command, "--url", new.urls["rescue"])
            assert "have come back: node2 at" in done.stdout


@pytest.mark.slow
async def test_a_second_rescue_does_not_take_a_retired_disk_by_mistake(site, command_line):
    await site.rescue()
    await site.boot("new", "old", None)
    await site.retired("node2")
    await site.stop_all()
    restoring = ("restore", "b", "--data", "again", "--replace")

    saved = command_line.run("backup", "b", "--data", str(site.disk("node2", "old")))
    refused = command_line.run(*restoring)
    meant = command_line.run(*restoring, "--replace-id", site.new_id)

    assert [each.returncode for each in (saved, refused, meant)] == [0, 1, 0]
    assert all("RETIRED" in each.stderr for each in (saved, refused))
    assert f"_{site.new_id}. Start" in meant.stdout


@pytest.mark.slow
async def test_an_outbox_keeps_its_row_while_only_the_old_cluster_serves(site, tmp_path, caplog):
    engine, tables = sa.create_engine(f"sqlite:///{tmp_path}/shop.db"), sa.MetaData()

    def add():
        with engine.begin() as connection:
            return outbox.add(connection, Submission("pay", 1))

    async with AsyncExitStack() as stack:
        stack.callback(engine.dispose)
        client = BlockingClient(list(site.urls.values()))
        stack.push_async_callback(asyncio.to_thread, client.close)
        stack.push_async_callback(asyncio.to_thread, stop_relays)
        outbox = Outbox(engine, tables, client=client)
        tables.create_all(engine)
        await site.rescue()
        await site.boot("new", "new", "new")
        first = add()
        assert await asyncio.to_thread(outbox.flush, 60)
        await site.boot("old", "old", "old")
        await site.settled()

        second = add()

        await wait_until(lambda: "not using" in caplog.text)
        assert not await asyncio.to_thread(outbox.flush, 0.5)
        assert (await site.call("GET", "/tasks"))[1]["tasks"] == []
        await site.boot("new", "new", "new")
        assert await asyncio.to_thread(outbox.flush, 60)
        assert [e["id"] for e in (await site.call("GET", "/tasks"))[1]["tasks"]] == [second, first]


def test_a_cluster_replaces_its_four_latest_ancestors():
    ids = ["0" * 16]
    for digit in "12345":
        ids.append(successor_id(digit * 16, ids[-1:]))

    assert [replaces(ids[-1], each) for each in ids] == [False, True, True, True, True, False]
    assert not replaces(f"../x_{ids[0]}", ids[0])
    assert not replaces(ids[1], "")


@pytest.mark.parametrize(
    ("options", "status", "said"),
    [
        (["--replace", "--replace-id", NEW], 0, f"_{NEW}_"),
        (["--replace-id", "production"], 2, "not 'production'"),
        (["--replace-id", NEW] * 4, 2, "given 4 times, the limit is 3"),
    ],
)
def test_a_restore_of_a_released_backup_names_what_it_replaces(tmp_path, options, status, said):
    backup, data = ROOT / "tests/fixtures/released-0.5.0/saved.backup", tmp_path / "data"

    done = CliRunner().invoke(restore_command, [str(backup), "--data", str(data), *options])

    assert (done.exit_code, data.exists()) == (status, not status)
    assert said in done.output
