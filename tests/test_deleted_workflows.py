"""A billing run is deleted by mistake, and comes back as the page on backups says."""

import asyncio
from collections import Counter
from contextlib import asynccontextmanager
from datetime import UTC, datetime

import pytest

from quorate import (
    BlockingClient,
    Client,
    Context,
    GiveUp,
    StepFailed,
    Worker,
    WorkerSettings,
    task,
)
from quorate.cli.commands import whole_workflows
from quorate.cluster import codec
from quorate.node.backup_storage.places import read_backup
from quorate.node.local.cluster import LocalCluster, LocalSettings
from tests.ports import next_base
from tests.waiting import wait_until

LARGE = "x" * (1 << 20) + "y"


class Bank:
    """It honours keys."""

    def __init__(self):
        self.customers_by_key, self.calls, self.is_mended = {}, 0, False

    def charge(self, customer, key):
        self.calls += 1
        self.customers_by_key[key] = customer


def billing(bank):
    """Of ten customers, one fails after the charge, one waits after it, and one before it."""

    @task("bill")
    async def bill(context: Context, customer: int) -> None:
        async def charge():
            bank.charge(customer, context.step_key)

        async def mail():
            if not bank.is_mended:
                raise GiveUp("no template")

        if customer % 10 == 1:
            await context.signal("go")
        await context.step("charge", charge)
        if customer % 10 == 2:
            await context.signal("go")
        if customer % 10 == 0:
            await context.step("mail", mail)

    @task("run")
    async def run(context: Context, count: int) -> int:
        return len(await context.all(context.step("bill", bill, each) for each in range(count)))

    return run, bill


@asynccontextmanager
async def working(url, *handlers):
    worker = Worker(handlers, WorkerSettings(urls=url, slots=64))
    running = asyncio.create_task(worker.run())
    try:
        yield
    finally:
        worker.stop()
        await running


async def until_counts(client, **wanted):
    async def has_counts():
        return +Counter((await client.queue("default"))["depth"]) == wanted

    await wait_until(has_counts, f"the counts {wanted}", timeout_seconds=120)


@pytest.mark.timeout(900)
@pytest.mark.parametrize(
    "count",
    [pytest.param(200, marks=pytest.mark.slow), pytest.param(10_000, marks=pytest.mark.search)],
)
async def test_each_customer_is_charged_once(command_line, tmp_path, count):
    async def quorate(*arguments, status=0):
        done = await asyncio.to_thread(command_line.run, *arguments, QUORATE_URL=url)
        assert done.returncode == status, done.stderr
        return done.stderr

    bank, tenth = Bank(), count // 10
    run, bill = billing(bank)
    stuck = {"blocked": 2 * tenth + 1, "failed": tenth, "completed": 7 * tenth}
    settings = LocalSettings(
        data=tmp_path / "data", nodes=1, workers=0, http_port=next_base(), raft_port=next_base()
    )
    async with LocalCluster(settings) as cluster:
        await cluster.start()
        (url,) = cluster.urls
        async with Client(url) as client, working(url, run, bill):
            await client.set_queue("default", weight=2)  # It then stays while it is empty.
            handle = await client.submit(run, count)
            await until_counts(client, **stuck)
            waiting = [each["id"] async for each in client.tasks(type="bill", status="blocked")]
            mistake = datetime.now(UTC).isoformat()
            await quorate("cancel", "--force", handle.id)
            await quorate("delete", handle.id)
            await cluster.kill("node1")
            await quorate("backup", "b", "--data", "data/node1", "--until", mistake)
            await cluster.start_node("node1")
            await until_counts(client)

            assert "--workflows brings them back" in await quorate("resubmit", "b")
            repeating = await quorate("resubmit", "b", "--repeat-steps", "--dry-run")
            assert f"completed steps that run again: {16 * tenth:,};" in repeating
            state = read_backup(tmp_path / "b", []).machine.state
            parts = list(whole_workflows.parts(state, state.task(handle.id)))
            for part in parts[: len(parts) // 2]:  # As a command that is interrupted.
                await client.call("resubmit", {"id": handle.id, "part": codec.pack_command(part)})
            assert "repeat `quorate resubmit" in await quorate("resume", handle.id, status=1)
            assert f"with {count:,} descendants" in await quorate("resubmit", "b", "--workflows")
            await quorate("resume", handle.id)
            await until_counts(client, **stuck)

            bank.is_mended = True
            for each in waiting:
                await client.signal(each, "go")
            await until_counts(client, failed=tenth + 1, completed=9 * tenth)
            await quorate("resume", handle.id)
            assert await handle.result(timeout=300) == count

    assert Counter(bank.customers_by_key.values()) == Counter(range(count))
    assert bank.calls == count


@pytest.mark.slow
def test_a_charge_that_is_newer_than_the_backup_has_the_same_key(quorate_cluster, command_line):
    bank = Bank()
    run, bill = billing(bank)
    bank.is_mended = True
    quorate_cluster.serve(run)
    handle = run.submit(1)
    quorate_cluster.run_until_idle()
    command_line.run("backup", "b", "--url", quorate_cluster.url)
    quorate_cluster.serve(bill)
    handle.result(timeout=30)
    command_line.run("delete", handle.id, "--url", quorate_cluster.url)

    resubmit = ("resubmit", "b", "--workflows", "--url", quorate_cluster.url)
    assert command_line.run(*resubmit).returncode == 1  # It has completed since the backup.
    command_line.run(*resubmit, "--removed")
    handle.resume()
    quorate_cluster.run_until_idle()

    assert (bank.calls, list(bank.customers_by_key.values())) == (2, [0])


@pytest.mark.slow
def test_large_values_of_a_scheduled_run_come_back_and_its_dependant_waits(
    quorate_cluster, command_line
):
    def quorate(*arguments):
        done = command_line.run(*arguments, "--url", quorate_cluster.url)
        assert done.returncode == 0, done.stderr
        return done

    @task("copy")
    async def copy(text: str) -> str:
        return text

    @task("monthly")
    async def monthly(context: Context) -> list:
        first = await context.step("when", lambda: str(context.scheduled_for))
        copied = await context.step("copy", copy, await context.step("make", lambda: LARGE))
        await context.signal("go")
        return [copied == LARGE, first == str(context.scheduled_for) != "None"]

    quorate_cluster.serve(monthly, copy)
    with BlockingClient(quorate_cluster.url) as client:
        schedule = {"name": "s", "cron": "0 0 29 2 *", "task": {"type": "monthly", "data": None}}
        client.call("put_schedule", schedule)
        handle = client.handle(client.call("run_schedule", {"name": "s"})["id"])
        dependant = copy.using(depends_on=[handle.id]).submit("after")
        quorate_cluster.run_until_idle()
        quorate("backup", "b")
        quorate("cancel", "--force", dependant.id, handle.id)
        quorate("delete", "--all", "--yes")

        assert "waits for its resume" in quorate("resubmit", "b", "--workflows").stderr
        handle.resume()
        assert quorate("resubmit", "b", "--workflows").stdout.split() == [dependant.id]
        handle.signal("go")

        assert (handle.result(timeout=30), dependant.result(timeout=30)) == ([True, True], "after")
        assert client.data(handle.steps()[2]["task_id"]) == LARGE


@pytest.mark.slow
def test_a_tenant_that_is_erased_again_is_charged_by_no_resume(quorate_cluster, command_line):
    def quorate(*arguments):
        done = command_line.run(*arguments, "--url", quorate_cluster.url)
        assert done.returncode == 0, done.stderr

    bank = Bank()
    _, bill = billing(bank)

    @task("month")
    async def month(context: Context) -> None:
        await context.all(context.step("bill", bill.using(tenant=f"t{n}"), n) for n in (3, 4))

    quorate_cluster.serve(month)
    handle = month.submit()
    quorate_cluster.run_until_idle()
    quorate("backup", "b")
    quorate("cancel", "--force", handle.id)
    quorate("delete", handle.id)
    quorate("resubmit", "b", "--workflows")

    quorate("tenants", "erase", "t3", "--yes")
    quorate_cluster.serve(bill)
    for _ in range(2):
        handle.resume()
        quorate_cluster.run_until_idle(raise_failures=False)

    assert list(bank.customers_by_key.values()) == [4]
    assert handle.status() == "failed"


@pytest.mark.slow
@pytest.mark.parametrize("gathers", [False, True])
def test_only_what_the_deletion_has_undone_runs_again(quorate_cluster, command_line, gathers):
    def quorate(*arguments):
        done = command_line.run(*arguments, "--url", quorate_cluster.url)
        assert done.returncode == 0, done.stderr
        quorate_cluster.run_until_idle(raise_failures=False)
        return done.stdout

    books = {"stays": {}, "leaves": {}}

    @task("bill")
    async def bill(context: Context, customer: str) -> None:
        def book(what):
            books[customer][context.step_key] = what

        await context.step("invoice", book, "invoice")
        try:
            await context.step("charge", book, "charge")
            await context.signal("go")
        except asyncio.CancelledError:
            await context.step("refund", book, "refund")
            raise

    @task("month")
    async def month(context: Context) -> None:
        steps = [context.step("bill", bill, each) for each in books]
        await (asyncio.gather(*steps) if gathers else context.all(steps))

    quorate_cluster.serve(month, bill)
    handle = month.submit()
    quorate_cluster.run_until_idle()
    stays, leaves = (each["task_id"] for each in handle.steps())
    quorate("backup", "b")
    assert "cancel it first" in quorate("delete", handle.id, "--dry-run")
    quorate("cancel", handle.id)
    quorate("delete", handle.id)
    quorate("resubmit", "b", "--workflows")
    assert "`quorate cancel --force CHILD`" in handle.task()["error"]

    quorate("queues", "pause", "default")
    quorate("resume", handle.id)
    quorate("cancel", "--force", stays, leaves)
    quorate("resume", stays, leaves, "--from", "charge", "--new-keys")
    quorate("queues", "resume", "default")
    quorate("signal", stays, "go")
    assert handle.status() == "blocked"
    quorate("cancel", leaves)

    assert list(books["stays"].values()) == ["invoice", "charge", "refund", "charge"]
    assert list(books["leaves"].values()) == ["invoice", *["charge", "refund"] * 2]


@pytest.mark.slow
def test_the_advice_mends_children_that_were_resumed_after_the_backup(
    quorate_cluster, command_line
):
    def quorate(*arguments):
        done = command_line.run(*arguments, "--url", quorate_cluster.url)
        assert done.returncode == 0, done.stderr
        quorate_cluster.run_until_idle(raise_failures=False)
        return done.stdout

    books, bugs = {"sleeps": {}, "untaxed": {}, "refunded": {}}, {"untaxed", "refunded"}

    @task("bill")
    async def bill(context: Context, customer: str) -> None:
        def book(what):
            books[customer][context.step_key] = what

        def fail_for(failing):
            if customer == failing and customer in bugs:
                raise GiveUp("a bug")

        await context.step("tax", fail_for, "untaxed")
        await context.step("invoice", book, "invoice")
        try:
            await context.sleep("notice", 3_600 if customer == "sleeps" else 0)
            await context.step("charge", book, "charge")
            await context.step("mail", fail_for, "refunded")
            await context.signal("go")
        except (StepFailed, asyncio.CancelledError):
            await context.step("refund", book, "refund")
            raise

    @task("month")
    async def month(context: Context) -> None:
        await context.all(context.step("bill", bill, each) for each in books)

    quorate_cluster.serve(month, bill)
    handle = month.submit()
    quorate_cluster.run_until_idle(raise_failures=False)
    steps = sorted(handle.steps(), key=lambda each: each["name"])
    sleeps, untaxed, refunded = (each["task_id"] for each in steps)
    quorate("backup", "b")
    bugs.clear()
    quorate("resume", untaxed)
    quorate("resume", refunded, "--from", "charge", "--new-keys")
    quorate("cancel", handle.id)
    quorate("delete", handle.id)
    quorate("resubmit", "b", "--workflows")
    assert "also the failed ones" in handle.task()["error"]
    assert "A workflow from a backup" in quorate("resume", handle.id, "--dry-run")

    quorate("queues", "pause", "default")
    quorate("resume", handle.id)
    quorate("cancel", "--force", sleeps)
    quorate("resume", sleeps, "--from", "notice", "--new-keys")
    quorate("resume", refunded, "--from", "charge", "--new-keys")
    quorate("resume", untaxed)
    quorate("queues", "resume", "default")
    assert [list(booked.values())[-1] for booked in books.values()] == [
        "refund",
        "refund",
        "charge",
    ]
    quorate("cancel", "--force", untaxed)
    quorate("resume", untaxed, "--from", "charge", "--new-keys")
    quorate_cluster.advance(3_601)
    quorate("cancel", sleeps)

    undone = ["charge", "refund"]
    assert {customer: list(booked.values()) for customer, booked in books.items()} == {
        "sleeps": ["invoice", "refund", *undone],
        "untaxed": ["invoice", *undone, "charge"],
        "refunded": ["invoice", *undone, *undone, "charge"],
    }
