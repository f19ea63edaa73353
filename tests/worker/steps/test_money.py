"""Nested sagas move money while workers and leaders are killed, and users cancel and retry them.

Workers with and without a patch run at once. Half of the users select their saga by a filter.
An operator mends some sagas that have failed late. A second effect would unbalance their books.
"""

from __future__ import annotations

import asyncio
import itertools
import random
import sys
from collections import Counter

import pytest

from quorate import Client, OutcomeUnknown, RequestRefused
from tests.seeds import IS_FIXED, SEED
from tests.waiting import wait_until
from tests.worker.steps import money_flows as flows
from tests.worker.steps.bank import Bank

pytestmark = pytest.mark.faults

SAGAS, AT_ONCE, SAGAS_PER_KILL = (100, 25, 15) if IS_FIXED else (500, 60, 35)
WORKERS = ("worker1", "worker2", "worker3")
MENDS = (None, None, "child", "new field", "erasure", "backup")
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
        self.to_restore = []  # The failed sagas that `delete_and_restore` mends.
        self.finished = asyncio.Semaphore(0)
        self._client = client
        self._bank_path = bank_path
        self._room = asyncio.Semaphore(AT_ONCE)

    async def settle(self, number):
        dice = random.Random(f"{SEED} {number}")
        names = dice.sample(ACCOUNTS, 6)
        fault = dice.choice(
            [None] * 5 + ["flaky", "closed", "closed", "bug", "silent", "no receipt"]
        )
        cents = dice.randint(100, 9_999)
        order = flows.Order(self._bank_path, number, set(names[:3]), names[3:], cents, fault)
        if fault in ("silent", "no receipt"):
            order.mend = random.Random(f"{SEED} {number} mend").choice(MENDS)
        async with self._room:
            task = await self._follow(order, dice)
        self.counts[task["status"]] += 1
        self.expected.setdefault(number, gains_of(order) if task["status"] == "completed" else {})
        self.finished.release()

    async def _follow(self, order, dice):
        tenant = f"customer {order.number}"
        handle = await self._client.submit(flows.settle.using(tenant=tenant), order)
        selected = tenant if dice.random() < 0.5 else None
        must_complete = order.fault not in ("closed", "bug")
        if dice.random() < 0.3:
            await self._await_steps(handle, dice.randint(1, 11))
            await self._cancel(handle, selected)
            must_complete = False
        task = await handle.ended()
        order.mended.touch()
        names = {each["name"] for each in await handle.steps()}
        if order.mend and task["status"] == "failed" and "close#1" in names and must_complete:
            return await self._mend(order, handle)
        retries = dice.choice([(), (None,), ("open#1",), (None, "open#1")])
        if "refund#1" not in names:
            is_failed = task["status"] == "failed" and "cancel" not in names
            retries, must_complete = (None,), is_failed and (must_complete or "close#1" in names)
            if {"cancel", "close#1"} <= names:  # A plain retry is refused, and advises this.
                retries = ("cancel",)
        for from_step in retries:
            if task["status"] != "completed":
                await self._retry(handle, selected, task["status"], from_step)
                task, must_complete = await handle.ended(), must_complete or from_step is not None
        if must_complete and task["status"] != "completed":
            self.stopped[order.number] = task["error"]
        return task

    async def _mend(self, order, handle):
        self.counts[f"mends: {order.mend}"] += 1
        self.expected[order.number] = gains_of(order)
        if order.mend == "backup":
            self.to_restore.append(await handle.task())
            return self.to_restore[-1]
        siblings, target = await self._siblings(handle), handle
        if order.mend == "child":
            target = self._client.handle((await handle.resume_preview())["children"][-1]["id"])
        elif order.mend == "erasure":
            self.expected[order.number] = Bank(order.bank).balances()[order.number]
            await self._erase(f"fees {order.number}")
        await self._request("plain retries", target.retry)
        task = await handle.ended()
        if order.mend == "erasure":
            assert task["status"] == "failed"
        elif task["status"] != "completed":
            self.stopped[order.number] = task["error"]
        assert await self._siblings(handle) == siblings
        return task

    async def _siblings(self, handle):
        steps = [e for e in await handle.steps() if e["task_id"] and e["name"] != "close#1"]
        tasks = [await self._client.task(each["task_id"]) for each in steps]
        return [(each["id"], each["status"], each["deliveries"]) for each in tasks]

    async def _erase(self, tenant):
        erasure = await self._request("erasures", self._client.erase_tenant, tenant=tenant)

        async def is_gone():
            return (await self._client.erasure(erasure))["stage"] != "tasks"

        await wait_until(is_gone, what="the erasure")

    async def delete_and_restore(self, quorate):
        await quorate("backup", "before")
        for task in self.to_restore:
            await self._operate("deletions", self._client.delete_tasks, tenant=task["tenant"])
        await quorate("resubmit", "before", "--workflows", "--finished")
        for task in self.to_restore:
            await self._client.retry(task["id"])
        for task in self.to_restore:
            await self._client.handle(task["id"]).result()

    async def _await_steps(self, handle, count):
        names, cursor = set(), None
        while len(names) < count:
            page = await self._client.steps_page(handle.id, cursor=cursor, wait=1)
            if page["status"] in ("completed", "failed"):
                return
            names, cursor = names | {each["name"] for each in page["steps"]}, page["next"]

    async def _cancel(self, handle, tenant):
        if tenant:
            await self._operate("cancels by filter", self._client.cancel_tasks, tenant=tenant)
        else:
            await self._request("cancels", handle.cancel)

    async def _retry(self, handle, tenant, status, from_step):
        if tenant and not from_step:
            retry = self._client.retry_tasks
            await self._operate("retries by filter", retry, tenant=tenant, status=status)
        else:
            kind = f"retries from {from_step}" if from_step else "plain retries"
            keeps = from_step != "open#1"
            await self._request(kind, handle.retry, from_step=from_step, keep_keys=keeps)

    async def _operate(self, kind, action, **filters):
        operation_id = await self._request(kind, action, **filters)

        async def is_finished():
            return (await self._client.operation(operation_id))["finished"]

        await wait_until(is_finished, what=kind)

    async def _request(self, kind, request, **options):
        try:
            answer = await request(**options)
        except OutcomeUnknown:
            return await self._request(kind, request, **options)
        except RequestRefused as error:
            # The saga has just ended, or a leader has carried the request out before it died.
            if error.status != 409:
                raise
            return None
        self.counts[kind] += 1
        return answer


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


async def test_the_books_balance_for_each_saga(
    start_cluster, command_line, tmp_path, monkeypatch, capsys
):
    bank = Bank(path := str(tmp_path / "bank"))
    bank.create()
    modules = (flows.__name__,)
    cluster = await start_cluster(nodes=3, workers=0, slots=16, lease_seconds=3, modules=modules)
    hash_seeds = itertools.count(1)

    async def start_worker(name):
        monkeypatch.setenv("PYTHONHASHSEED", str(next(hash_seeds)))
        monkeypatch.setenv(flows.OLD_CODE_VARIABLE, "1" if name == WORKERS[0] else "")
        await cluster.start_worker(name)

    async def quorate(*arguments):
        done = await asyncio.to_thread(command_line.run, *arguments, "--url", cluster.urls[0])
        assert done.returncode == 0, done.stderr

    for name in WORKERS:
        await start_worker(name)

    async with Client(cluster.urls) as client, asyncio.timeout(400):
        users = Users(client, path)
        async with asyncio.TaskGroup() as group:
            group.create_task(kill_in_turns(cluster, users, start_worker))
            for number in range(SAGAS):
                group.create_task(users.settle(number))
        await cluster.wait_ready()
        await users.delete_and_restore(quorate)

    books = bank.balances()
    wrong = [number for number, gains in users.expected.items() if books.get(number, {}) != gains]
    counts = {**users.counts, **bank.counts(), "unbalanced": len(wrong)}
    with capsys.disabled():
        sys.stdout.write(f"\n{SAGAS} sagas: {dict(sorted(counts.items()))}\n")
    assert not {number: (books.get(number), users.expected[number]) for number in wrong[:3]}
    assert not users.stopped
    assert users.counts["killed leaders"] > 0
