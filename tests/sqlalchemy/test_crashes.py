"""Every committed transaction has exactly one task, while all processes are killed at random.

`QUORATE_TEST_TRANSACTIONS` sets the number of transactions for each database.
"""

from __future__ import annotations

import asyncio
import itertools
import os
import random
import runpy
import sys
from collections import Counter
from pathlib import Path

import pytest
import sqlalchemy as sa

from quorate import Client
from tests.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.timeout(3_600)]

TRANSACTIONS = int(os.environ.get("QUORATE_TEST_TRANSACTIONS", "300"))
MOMENTS = ("after a commit", "before a commit", "at any time")
LIFE_MAX = 150  # How many transactions an application makes at most before it dies.
FOLDER = Path(__file__).parent
WORKERS = ("worker1", "worker2")


class Storm:
    """Runs the application again and again, and kills it, the workers and the leader."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.deaths = Counter()
        self.begun = 0
        self.has_begun = asyncio.Event()  # Whether the current application has.

    async def run(self):
        for life in itertools.count():
            if self.begun >= TRANSACTIONS:
                return
            self.has_begun.clear()
            others = self.kill_leader() if life % 3 == 1 else self.kill_worker()
            await asyncio.gather(self.run_application(MOMENTS[life % 3]), others)
            await self.restart_workers()

    async def run_application(self, moment):
        life = random.randint(10, min(LIFE_MAX, TRANSACTIONS // 4))
        last = min(self.begun + life, TRANSACTIONS)
        victim = random.randint(self.begun + 1, last) if moment == "at any time" else None
        application = await asyncio.create_subprocess_exec(
            *(
                sys.executable,
                str(FOLDER / "crashing_shop.py"),
                str(self.begun + 1),
                str(last),
                moment,
            ),
            stdout=asyncio.subprocess.PIPE,
        )
        async for line in application.stdout:
            self.has_begun.set()
            if line.startswith(b"died"):
                self.deaths[f"application {line.decode().strip()}"] += 1
            elif (number := int(line)) > self.begun:
                self.begun = number
            if self.begun == victim and application.returncode is None:
                victim = None
                application.kill()
                self.deaths["application killed"] += 1
        self.has_begun.set()
        assert await application.wait() in {0, -9}

    async def kill_leader(self):
        leader = await wait_until(self.leader, what="a leader", timeout_seconds=120)
        await self.has_begun.wait()
        await asyncio.sleep(random.random() * 0.1)
        await self.cluster.kill(leader)
        self.deaths["leader killed"] += 1
        await self.cluster.start_node(leader)

    async def kill_worker(self):
        await self.has_begun.wait()
        await asyncio.sleep(random.random() * 0.3)
        if random.random() < 0.5 or not self.deaths["worker killed"]:
            await self.cluster.kill(random.choice(WORKERS))
            self.deaths["worker killed"] += 1

    async def leader(self):
        for name in self.cluster.places:
            view = await self.cluster.view(name)
            if view and view["quorum"]:
                return view["leader"]
        return None

    async def restart_workers(self):
        for name in WORKERS:
            if not self.cluster.children[name].is_running:
                await self.cluster.start_worker(name)
                self.deaths["workers restarted"] += 1


@pytest.mark.parametrize("database", ["sqlite", "postgresql", "mysql"], indirect=True)
async def test_exactly_the_committed_transactions_have_one_task(
    database, start_cluster, monkeypatch
):
    engine = sa.create_engine(database, poolclass=sa.NullPool)
    monkeypatch.setenv("SHOP_DATABASE", database)
    monkeypatch.setenv("PYTHONPATH", str(FOLDER), prepend=os.pathsep)
    shop = runpy.run_path(str(FOLDER / "crashing_shop.py"))
    shop["metadata"].create_all(engine)
    cluster = await start_cluster(workers=0, modules=("crashing_shop",), lease_seconds=3)
    monkeypatch.setenv("QUORATE_URL", ",".join(cluster.urls))
    for name in WORKERS:
        await cluster.start_worker(name)
    storm = Storm(cluster)

    def read(table):
        with engine.connect() as connection:
            return connection.execute(table.select()).all()

    async def is_delivered():
        await storm.restart_workers()
        return not await asyncio.to_thread(read, shop["outbox"].table)

    await storm.run()
    await wait_until(is_delivered, what="an empty outbox", timeout_seconds=120)

    committed = sorted((row.number, row.task_id) for row in read(shop["orders"]) if row.task_id)
    async with Client(cluster.urls) as client:
        tasks = sorted([(each["data"], each["id"]) async for each in client.tasks()])
    print(f"{storm.begun} begun, {len(committed)} committed, {dict(storm.deaths)}")  # noqa: T201 - For `pytest -rP`.
    assert tasks == committed
    assert len(committed) > TRANSACTIONS / 2
    assert not [number for number, _task_id in committed if number % 3 == 0]
    assert storm.deaths["leader killed"]
    assert any(name.startswith("application died") for name in storm.deaths)
