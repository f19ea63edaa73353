"""The guide's recipe for a run of independent items, through a killed leader and worker."""

import asyncio

import pytest

from quorate import Client
from tests.manual.pages import block
from tests.waiting import wait_until

SHOP = """
import os
from types import SimpleNamespace
from quorate import GiveUp

BOOK = os.open({book!r}, os.O_WRONLY | os.O_APPEND)

def charge(customer, key):
    if customer % 100 == 0:
        raise GiveUp("declined")
    os.write(BOOK, f"{{customer}} {{key}}\\n".encode())

bank = SimpleNamespace(charge=charge, subscribers=lambda month: list(range({count})))
"""


@pytest.mark.timeout(1_200)
@pytest.mark.parametrize(
    "count",
    [
        pytest.param(3_000, marks=pytest.mark.faults),
        pytest.param(100_000, marks=pytest.mark.search),
    ],
)
async def test_each_customer_is_charged_under_one_key(start_cluster, tmp_path, monkeypatch, count):
    book = tmp_path / "book"
    book.touch()
    (tmp_path / "shop.py").write_text(SHOP.format(book=str(book), count=count))
    (tmp_path / "billing.py").write_text(block("docs/workflows/children.md", "def start_billing"))
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=":")
    cluster = await start_cluster(nodes=3, workers=1, slots=256, modules=("billing",))

    async with Client(cluster.urls, patience_seconds=120) as client:
        start = await client.submit("billing.start", "2030-01")
        await wait_until(
            lambda: book.stat().st_size >= 2 * count,
            "about a tenth of the charges",
            timeout_seconds=120,
        )
        leader = await cluster.wait_ready()
        await asyncio.gather(cluster.kill(leader), cluster.kill("worker1"))
        await cluster.start_node(leader)
        await cluster.start_worker("worker1")
        summary = await client.handle(await start)
        dead = (await client.queue("default"))["dead_letters"]

    charges = set(book.read_text().splitlines())
    assert sorted(int(each.split()[0]) for each in charges) == [n for n in range(count) if n % 100]
    assert (summary, dead) == ({"completed": count - dead, "failed": dead}, count // 100)
