"""A child that is made after a backup has the same id and step keys after the restore."""

import asyncio
import re
from collections import Counter
from datetime import UTC, datetime, timedelta

import pytest

from quorate import Client, Context, Worker, WorkerSettings, task
from quorate.cluster.host import RealHost
from quorate.cluster.state_machine.schedules.records import Schedules
from tests.cli.commands.test_stray_tasks import Side
from tests.waiting import wait_until

pytestmark = pytest.mark.slow


class TwoHoursEarlier(RealHost):
    def wall_ms(self):
        return super().wall_ms() - 7_200_000


class Bank:
    """Books each request, unless it has booked one with the same key."""

    def __init__(self):
        self.requests, self.booked = 0, {}

    def charge(self, customer, key):
        self.requests += 1
        assert self.booked.setdefault(key, customer) == customer


def billing(bank, hosts):
    @task("fee")
    async def fee(context: Context, host: int) -> None:
        bank.charge(f"fee of {host}", context.task_id)

    @task("host")
    async def bill_host(context: Context, host: int) -> None:
        await context.step("rent", lambda: bank.charge(f"rent of {host}", context.step_key))
        await context.step("fee", fee, host)

    @task("month")
    async def month(context: Context) -> None:
        await context.all(context.step(f"host {n}", bill_host, n) for n in range(hosts))

    return month, bill_host, fee


async def run_schedule(side, handlers):
    async def has_completed():
        return [task async for task in side.client.tasks(schedule="monthly", status="completed")]

    await side.open()
    worker = Worker(handlers, WorkerSettings(urls=[side.url]))
    work = asyncio.create_task(worker.run())
    try:
        await wait_until(has_completed)
    finally:
        worker.stop()
        await work
        await side.client.close()


async def test_a_scheduled_run_after_the_backup_charges_nobody_twice(tmp_path, command_line):
    bank, hosts = Bank(), 3
    handlers = billing(bank, hosts)
    old, new = (Side(tmp_path / name, 1) for name in ("old", "new"))

    async def is_planned():
        return old.replicas["node1"].machine.state.of(Schedules).by_key["monthly"].occurrences

    async with old, new:
        await old.start("node1", host=TwoHoursEarlier())
        async with Client(old.urls["node1"]) as old.client:
            month, start = handlers[0].submission(), datetime.now(UTC) - timedelta(hours=1)
            await old.client.set_schedule("monthly", month, every=30 * 86_400, starts_at=start)
            await wait_until(is_planned)
            await old.client.backup(tmp_path / "backup")
        await old.stop("node1")
        await run_schedule(old, handlers)
        arguments = "restore", "backup", "--data", str(new.data / "node1"), "--no-maintenance"
        restored = await asyncio.to_thread(command_line.run, *arguments)
        await run_schedule(new, handlers)

    assert bank.requests == 4 * hosts
    assert Counter(Counter(bank.booked.values()).values()) == {1: 2 * hosts}
    assert re.search(r"overdue schedules: 1\n.*\nmonthly .*\nTheir runs may have", restored.stdout)
