"""A list of addresses of which one belongs to another cluster, and a cluster that is replaced."""

import asyncio
import gc
import shutil
from contextlib import aclosing

import aiohttp
import pytest

from quorate import Client, NoQuorum, RequestRefused
from quorate.client.known_cluster import KnownCluster, OtherCluster, known_cluster
from quorate.cluster.snapshots.restore import read_backup, restore
from quorate.gateway.access.authenticator import Authenticator
from quorate.worker.session.connection import WorkerConnection
from quorate.worker.session.heartbeat import Beat, HeartbeatSender
from tests.gateway.proxy.test_proxy import proxied
from tests.served_nodes import ServedNodes
from tests.tokens import write_tokens
from tests.waiting import wait_until
from tests.worker.session.test_heartbeat import Ear

PATIENCE = {"patience_seconds": 0.1}


@pytest.fixture
async def clusters(tmp_path):
    async with ServedNodes(tmp_path / "a", 1) as ours, ServedNodes(tmp_path / "b", 1) as other:
        await asyncio.gather(ours.start_all(), other.start_all())
        yield ours, other, [ours.urls["node1"], other.urls["node1"]]


async def tasks_of(nodes):
    return (await nodes.call("GET", "/tasks"))[1]["tasks"]


@pytest.mark.long
@pytest.mark.parametrize("has_tokens", [False, True])
async def test_a_client_waits_for_its_own_cluster(clusters, tmp_path, caplog, has_tokens):
    ours, other, urls = clusters
    if has_tokens:
        write_tokens(tmp_path / "tokens.toml")
        await other.restart("node1", tokens=Authenticator(tmp_path / "tokens.toml"))
    async with Client(urls, **PATIENCE) as client:
        await client.cluster()
        await ours.stop("node1")

        with pytest.raises(NoQuorum, match=f"another cluster: {urls[1]}"):
            await client.submit("a", 2)
        with pytest.raises(NoQuorum):
            await client.backup(tmp_path / "backup")
        async with aclosing(client.events()) as events:
            with pytest.raises(NoQuorum):
                await anext(events)
        async with Client(urls[::-1], **PATIENCE) as of_same_process:
            with pytest.raises(NoQuorum, match="another cluster"):
                await of_same_process.submit("a", 3)

        await ours.start_all()
        async with Client(urls) as patient:
            await patient.submit("a", 4)
    assert len(await tasks_of(ours)) == 1
    assert has_tokens or await tasks_of(other) == []
    assert caplog.text.count(f"not using {urls[1]}: it belongs to the cluster") == 1


@pytest.mark.long
async def test_a_client_follows_its_address_to_a_new_cluster(clusters):
    ours, other, urls = clusters
    async with Client(urls) as client:
        await client.submit("a", 1)
        await ours.stop("node1")
        shutil.rmtree(ours.data)
        await ours.start_all()

        await client.submit("a", 2)

    assert (len(await tasks_of(ours)), len(await tasks_of(other))) == (1, 0)


@pytest.mark.long
async def test_a_worker_neither_joins_nor_believes_another_cluster(clusters, caplog):
    ours, _, urls = clusters
    opened, ear = [], Ear()
    ear.on_open, ear.on_closed, ear.on_pushed = opened.append, lambda: None, lambda _: None
    links = (WorkerConnection(urls, name=str(number), listener=ear) for number in range(99))
    linking = asyncio.create_task(next(each for each in links if each.url == urls[0]).run())
    await wait_until(lambda: opened)
    async with HeartbeatSender(urls, ear) as sender:
        await ours.stop("node1")
        sender.keep(Beat("01a2c6eb-12e3-7877-8df6-bd5fa863409a", 0.05, slots=1))

        await ear.until("silence", urls[1])  # And not that the worker is unknown.
        await wait_until(lambda: f"not using {urls[1]}" in caplog.text)

    linking.cancel()
    await asyncio.wait([linking])
    assert set(opened) == {urls[0]}


@pytest.mark.long
async def test_a_gateway_stays_with_the_cluster_of_its_first_address(clusters):
    ours, other, urls = clusters
    async with proxied(*urls) as http:
        async with http.ws_connect("/connect", protocols=["quorate.1.5"]) as socket:
            named = socket._response.headers["Quorate-Cluster-Id"]
            assert named == ours.replicas["node1"].cluster_id
        await ours.stop("node1")

        answer = await http.post("/tasks", json={"type": "a"})

        assert answer.status == 503
        assert f"another cluster: {urls[1]}" in await answer.text()
        with pytest.raises(aiohttp.WSServerHandshakeError):
            await http.ws_connect("/connect", protocols=["quorate.1.5"])
    assert await tasks_of(other) == []


def test_a_node_without_an_id_is_accepted_unless_it_has_had_a_wrong_one():
    cluster = KnownCluster()
    cluster.meet("a", "")
    cluster.meet("a", "ours")
    cluster.meet("b", "")
    for sent in ("other", ""):
        with pytest.raises(OtherCluster, match="belongs to the cluster other, not to ours"):
            cluster.meet("b", sent)

    cluster.meet("b", "ours")

    assert cluster.remark == ""


def test_a_node_of_the_old_cluster_is_left_after_a_restore():
    cluster = KnownCluster()
    for url, sent in (("a", "old"), ("b", "old"), ("a", "new"), ("c", "new")):
        cluster.meet(url, sent)

    with pytest.raises(OtherCluster):
        cluster.meet("b", "old")


OLD, NEW = "5" * 16, "9" * 16
SUCCESSOR = f"{NEW}_{OLD}"


@pytest.mark.parametrize(
    "met",
    [[("a", OLD), ("a", NEW)], [("a", SUCCESSOR)], [("a", OLD), ("b", SUCCESSOR)]],
    ids=["has left it", "has met only the successor", "meets the successor elsewhere"],
)
@pytest.mark.parametrize("sent", [OLD, ""])
def test_a_process_does_not_return_to_the_old_cluster(met, sent):
    cluster = KnownCluster()
    for url, cluster_id in met:
        cluster.meet(url, cluster_id)

    with pytest.raises(OtherCluster):
        cluster.meet("a", sent)
    cluster.meet("a", met[-1][1])


def test_what_a_process_has_left_outlives_its_clients():
    known_cluster(["outlived"]).meet("outlived", SUCCESSOR)
    gc.collect()

    with pytest.raises(OtherCluster, match="restart"):
        known_cluster(["outlived"]).meet("outlived", OLD)


@pytest.mark.long
async def test_open_connections_and_gateways_leave_a_cluster_that_still_runs(clusters, tmp_path):
    ours, other, urls = clusters
    async with Client(urls) as client, aclosing(client.events()) as events, proxied(*urls) as http:
        await client.submit("a", 1)
        await client.backup(tmp_path / "backup")
        reading = asyncio.ensure_future(anext(events))
        while not reading.done():
            await client.submit("a", 1)
        before = len(await tasks_of(ours))
        await other.stop("node1")
        shutil.rmtree(other.data)
        successor = f"{NEW}_{ours.replicas['node1'].cluster_id}"
        backup = read_backup(tmp_path / "backup")
        restore(backup, other.data / "node1", cluster_id=successor, wall_ms=0)

        await other.start_all()
        await wait_until(lambda: known_cluster(urls).id == successor)  # By the gateway's probes.

        assert (await http.post("/tasks", json={"type": "a", "data": 1})).status == 201
        await client.submit("a", 2)
        assert (len(await tasks_of(ours)), len(await tasks_of(other))) == (before, 3)
        await ours.call("POST", "/tasks", type="stray", data=1)
        with pytest.raises(RequestRefused) as refused:
            await anext(each async for each in events if each.get("type") == "stray")
        assert refused.value.code == "events_gone"
