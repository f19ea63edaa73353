"""Sagas move money while workers and leaders are killed, and users cancel and retry them."""

from __future__ import annotations

import asyncio
import itertools
import random
import sys
from collections import Counter

import pytest

from quorate import Client, OutcomeUnknown, RequestRefused
from tests.node.worker.steps import money_flows as flows
from tests.node.worker.steps.bank import Bank
from tests.seeds import SEED

pytestmark = pytest.mark.faults

SAGAS = 500
AT_ONCE = 60
SAGAS_PER_KILL = 35
WORKERS = ("worker1", "worker2", "worker3")
ACCOUNTS = [f"account {number}" for number in range(40)]


def gains_of(order):
    """What each account gains if the saga completes."""
    gains = dict.fromkeys(order.payers, -order.cents)
    gains |= dict.fromkeys(order.payees, order.cents - flows.FEE_CENTS)
    return gains | {"fees": flows.FEE_CENTS * len(order.payees)}


class Users:
    """Each submits one saga, and may cancel and retry it."""

    def __init__(self, client, bank_path):
        self.counts = Counter()
        self.expected = {}  # The gains of each saga, according to how it has ended.
        self.stopped = {}  # The errors of the sagas that did not complete without a reason.
        self.finished = asyncio.Semaphore(0)
        self._client = client
        self._bank_path = bank_path
        self._room = asyncio.Semaphore(AT_ONCE)

    async def settle(self, number):
        dice = random.Random(f"{SEED} {number}")
        names = dice.sample(ACCOUNTS, 6)
        fault = dice.choice([None] * 5 + ["flaky", "closed", "closed", "bug"])
        cents = dice.randint(100, 9_999)
        order = flows.Order(self._bank_path, number, set(names[:3]), names[3:], cents, fault)
        async with self._room:
            task = await self._follow(order, dice)
        self.counts[task["status"]] += 1
        self.expected[number] = gains_of(order) if task["status"] == "completed" else {}
        self.finished.release()

    async def _follow(self, order, dice):
        handle = await self._client.submit(flows.settle, order)
        must_complete = order.fault in (None, "flaky")
        if dice.random() < 0.3:
            await self._cancel(handle, after_steps=dice.randint(1, 16))
            must_complete = False
        task = await handle.ended()
        order.mended.touch()
        for from_step in dice.choice([(), (None,), ("open#1",), (None, "open#1")]):
            if task["status"] == "completed" or must_complete or not await handle.steps():
                break
            kind = "retries from the first step" if from_step else "plain retries"
            await self._request(kind, handle.retry, from_step=from_step)
            task, must_complete = await handle.ended(), from_step is not None
        if must_complete and task["status"] != "completed":
            self.stopped[order.number] = task["error"]
        return task

    async def _cancel(self, handle, *, after_steps):
        names, cursor = set(), None
        while len(names) < after_steps:
            page = await self._client.steps_page(handle.id, cursor=cursor, wait=1)
            if page["status"] in ("completed", "failed"):
                return
            names, cursor = names | {each["name"] for each in page["steps"]}, page["next"]
        await self._request("cancels", handle.cancel)

    async def _request(self, kind, request, **options):
        try:
            await request(**options)
            self.counts[kind] += 1
        except OutcomeUnknown:
            await self._request(kind, request, **options)
        except RequestRefused as error:
            # The saga has just ended, or a leader has carried the request out before it died.
            if error.status != 409:
                raise


async def kill_in_turns(cluster, users, start_worker):
    for name in itertools.islice(itertools.cycle([*WORKERS, None]), SAGAS // SAGAS_PER_KILL - 1):
        for _ in range(SAGAS_PER_KILL):
            await users.finished.acquire()
        leader = await cluster.wait_ready()
        if len(users.expected) == SAGAS:
            return
        await cluster.kill(name or leader)
        await (start_worker(name) if name else cluster.start_node(leader))
        users.counts["killed workers" if name else "killed leaders"] += 1


async def test_the_books_balance_for_each_saga(start_cluster, tmp_path, monkeypatch, capsys):
    bank = Bank(path := str(tmp_path / "bank"))
    bank.create()
    modules = (flows.__name__,)
    cluster = await start_cluster(nodes=3, workers=0, slots=16, lease_seconds=3, modules=modules)
    hash_seeds = itertools.count(1)

    async def start_worker(name):
        monkeypatch.setenv("PYTHONHASHSEED", str(next(hash_seeds)))
        await cluster.start_worker(name)

    for name in WORKERS:
        await start_worker(name)

    async with Client(cluster.urls) as client, asyncio.timeout(400), asyncio.TaskGroup() as group:
        users = Users(client, path)
        group.create_task(kill_in_turns(cluster, users, start_worker))
        for number in range(SAGAS):
            group.create_task(users.settle(number))

    books = bank.balances()
    wrong = [number for number, gains in users.expected.items() if books.get(number, {}) != gains]
    counts = {**users.counts, **bank.counts(), "unbalanced": len(wrong)}
    with capsys.disabled():
        sys.stdout.write(f"\n{SAGAS} sagas: {dict(sorted(counts.items()))}\n")
    assert not {number: (books.get(number), users.expected[number]) for number in wrong[:3]}
    assert not users.stopped
    assert users.counts["killed leaders"] > 0
