"""Data directories restored from older copies, and copies started on other hosts."""

from __future__ import annotations

import asyncio
import shutil
import signal

import pytest

from tests.crash.conftest import MakeNodes, Report
from tests.crash.ledger import Ledger
from tests.crash.nodes import Nodes
from tests.ports import HOST, next_port

pytestmark = pytest.mark.faults

BEFORE, AFTER = 40, 200  # Acknowledged tasks before and after the copy.


async def prepare(nodes: Nodes, ledger: Ledger) -> None:
    """Stop node3, and make a copy of node2 that lacks the tasks acknowledged afterwards."""
    await nodes.start()
    await nodes.whole()
    await ledger.submit_many(BEFORE)
    await nodes.kill("node3")
    shutil.copytree(nodes.data["node2"], nodes.data["node2"].with_name("copy"))
    await ledger.submit_many(AFTER)


def put_back(nodes: Nodes) -> None:
    """Replace node2's directory by the copy."""
    shutil.rmtree(nodes.data["node2"])
    nodes.data["node2"].with_name("copy").rename(nodes.data["node2"])


async def test_an_older_copy_and_a_node_that_was_away_elect_nobody_who_lacks_their_tasks(
    make_nodes: MakeNodes, seed: int, report: Report
) -> None:
    nodes = make_nodes()
    ledger = Ledger(nodes, seed=seed)
    await prepare(nodes, ledger)
    await nodes.kill("node2")
    put_back(nodes)

    async def leads_no_more() -> bool:
        return (await nodes["node1"].ask("status"))["leader"] is None

    await nodes.until(leads_no_more, "node1 to notice that it is alone")
    await nodes.start("node2", "node3")

    await ledger.settle()
    await nodes["node2"].line("the data directory is an older copy")
    report(ledger.summary())


async def test_copies_of_different_ages_of_all_disks_serve_again(
    make_nodes: MakeNodes, seed: int
) -> None:
    nodes = make_nodes()
    ledger = Ledger(nodes, seed=seed)
    await nodes.start()
    copies = nodes.data["node1"].parent / "copies"
    for name in nodes.names:
        await ledger.submit_many(BEFORE)
        shutil.copytree(nodes.data[name], copies / name)
    await ledger.submit_many(BEFORE)
    await nodes.kill(*nodes.names)
    for name in nodes.names:
        shutil.rmtree(nodes.data[name])
        (copies / name).rename(nodes.data[name])

    await nodes.start()

    await ledger.serves_everywhere()


async def start_a_copy(nodes: Nodes, name: str) -> Nodes:
    """Start a copy of the current directory of *name* at another address."""
    elsewhere = Nodes(nodes.data[name].parent / "elsewhere", **nodes.options)
    elsewhere.data[name].parent.mkdir()
    shutil.copytree(nodes.data[name], elsewhere.data[name])
    elsewhere.addresses = nodes.addresses | {name: f"{HOST}:{next_port()}"}
    elsewhere.options["http"] = "http://copy.example:80"
    await elsewhere.launch(name)
    return elsewhere


@pytest.mark.parametrize("name", ["node1", "node3"])
async def test_a_copy_that_is_started_elsewhere_stops_and_the_original_stays(
    make_nodes: MakeNodes, seed: int, name: str
) -> None:
    nodes = make_nodes()
    ledger = Ledger(nodes, seed=seed)
    await nodes.start()
    await nodes.whole()
    assert await nodes.make_lead(name)
    await ledger.submit_many(BEFORE)
    term = (await nodes[name].ask("status"))["term"]

    elsewhere = await start_a_copy(nodes, name)
    try:
        async with asyncio.timeout(20):
            assert await elsewhere[name].ended() == 1
    finally:
        await elsewhere.close()

    words = elsewhere[name].last_words
    assert f"http://{name}.example:80" in words
    assert "http://copy.example:80" in words
    assert {status["term"] for status in await nodes.whole()} == {term}
    await ledger.settle()


async def test_a_node_that_moved_takes_the_place_of_one_that_answers_no_more(
    make_nodes: MakeNodes, seed: int
) -> None:
    nodes = make_nodes()
    ledger = Ledger(nodes, seed=seed)
    await nodes.start()
    await nodes.whole()
    await ledger.submit_many(BEFORE)
    await nodes.still("node1")  # Simulate a failed host, which closes no connections.

    elsewhere = await start_a_copy(nodes, "node1")
    try:

        async def follows() -> bool:
            return bool((await elsewhere["node1"].ask("status"))["has_quorum"])

        await nodes.until(follows, "node1 to be let in at its new address", seconds=30)
        nodes["node1"].signal(signal.SIGCONT)
        async with asyncio.timeout(20):
            assert await nodes["node1"].ended() == 1
        assert (await elsewhere["node1"].ask("status"))["has_quorum"]
    finally:
        await elsewhere.close()
