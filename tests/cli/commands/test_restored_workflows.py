"""After a restore, the printed commands keep workflows from undoing or repeating their orders."""

import asyncio
import math
import re
import shlex
from contextlib import asynccontextmanager
from functools import partial
from uuid import uuid4

import pytest

from quorate import (
    BlockingClient,
    Client,
    Context,
    NotCommitted,
    QuorateError,
    StepFailed,
    Worker,
    WorkerSettings,
    task,
)
from quorate.cli.commands.restored_workflows import lines_about
from quorate.cluster.host import RealHost
from quorate.cluster.snapshots.restore import read_backup
from quorate.protocol.wire.ids import wall_ms
from tests.cli.commands.test_stray_tasks import Side
from tests.waiting import wait_until

pytestmark = pytest.mark.long

ORDERS = ("completed", "refunded", "half refunded", "only paid", "unpaid")
WAIT_SECONDS = 3_600


class TwoHoursLater(RealHost):
    def wall_ms(self):
        return super().wall_ms() + 2 * WAIT_SECONDS * 1_000


def checkout_with(calls, *, is_broken):
    def call(order, name):
        if is_broken and (order, name) in {("refunded", "ship"), ("half refunded", "ship")}:
            raise KeyError(name)
        if is_broken and (order, name) == ("half refunded", "release"):
            raise KeyError(name)
        calls.setdefault(order, []).append(name)

    @task("checkout", max_attempts=1)
    async def checkout(context: Context, order: str) -> None:
        try:
            await context.step("reserve", call, order, "reserve")
            await context.signal("paid", dict, timeout=WAIT_SECONDS)
            if is_broken and order == "only paid":
                await context.sleep("backlog", 86_400)
            await context.step("ship", call, order, "ship")
        except (Exception, asyncio.CancelledError):
            await context.step("refund", call, order, "refund")
            await context.step("release", call, order, "release")
            raise

    return checkout


@asynccontextmanager
async def working(side, handler):
    worker = Worker([handler], WorkerSettings(urls=[side.url]))
    work = asyncio.create_task(worker.run())
    try:
        yield
    finally:
        worker.stop()
        await work


async def until_all(side, ids, *statuses):
    async def have_them():
        return [(await side.client.task(ids[each]))["status"] for each in ORDERS] == [*statuses]

    await wait_until(have_them)


async def lose_two_hours(old, tmp_path):
    """Back up while all orders wait, let them go on, and save the old cluster's last state."""
    ids = {each: (await old.client.submit("checkout", each, max_attempts=1)).id for each in ORDERS}
    async with working(old, checkout_with({}, is_broken=True)):
        await until_all(old, ids, *["blocked"] * len(ORDERS))
        await old.client.backup(tmp_path / "backup")
        for order in ORDERS[:-1]:
            await old.client.signal(ids[order], "paid", {"by": "Ann's card"}, id=f"of {order}")
        await until_all(old, ids, "completed", "failed", "failed", "blocked", "blocked")
        await wait_until(lambda: has_step(old, ids["only paid"], "backlog#1"))
    await old.client.backup(tmp_path / "disk")
    return ids


async def has_step(side, task_id, name):
    return name in {each["name"] for each in await side.client.steps(task_id)}


@pytest.mark.slow
async def test_the_commands_of_resubmit_settle_each_order(tmp_path, command_line):
    async def run(line):
        done = await asyncio.to_thread(command_line.run, *shlex.split(line)[1:], QUORATE_URL=url)
        assert done.returncode == 0, done.stderr
        return done

    async def follow(line):
        for printed in re.findall(r"^quorate .*", (await run(line)).stderr, re.MULTILINE):
            await follow(printed)

    async with Side(tmp_path / "old", 1) as old, Side(tmp_path / "new", 1) as new:
        await old.open()
        async with old.client:
            ids, url = await lose_two_hours(old, tmp_path), old.url
        restored = await run(f"quorate restore backup --data {new.data / 'node1'}")
        await new.start("node1", host=TwoHoursLater())
        url, calls = new.urls["node1"], {}
        new.url, new.client = url, Client(url)
        async with new.client, Client(url, patience_seconds=0) as impatient:
            await new.client.maintenance()
            with pytest.raises(NotCommitted, match="maintenance mode"):
                await impatient.signal(ids["only paid"], "paid", {})

            await follow("quorate resubmit disk --dry-run")
            assert "quorate " not in (await run("quorate resubmit disk --dry-run")).stderr
            await run("quorate resume --all")
            await run("quorate maintenance off")
            async with working(new, checkout_with(calls, is_broken=False)):
                await until_all(new, ids, "cancelled", "failed", "failed", "completed", "failed")
                await new.client.resume(ids["refunded"])  # It only fails again.
                await until_all(new, ids, "cancelled", "failed", "failed", "completed", "failed")
            with pytest.raises(QuorateError, match="its compensation 'refund#1' has completed"):
                await new.client.resume(ids["refunded"], from_step="ship")
            with pytest.raises(QuorateError, match="was cancelled"):
                await new.client.resume(ids["completed"])

    undone = ["refund", "release"]
    assert calls == {"half refunded": ["release"], "only paid": ["ship"], "unpaid": undone}
    assert "unfinished workflows: 5; with an overdue wait: 0" in restored.stdout
    assert re.search(r"checkout +blocked +the signal paid +5 +0", restored.stdout)


async def test_keys_that_a_lost_repair_has_used_are_not_used_again(tmp_path, command_line):
    keys, order = [], str(uuid4())

    @task("saga", max_attempts=1)
    async def saga(context: Context) -> None:
        await context.step("charge", lambda: keys.append(context.step_key))
        try:
            await context.step("check", math.log, len(keys) - 1)  # Only the first time fails.
        except StepFailed:
            await context.step("refund", int)
            raise
        await context.signal("paid")

    async def start_over(side):
        async def is_waiting():
            return (await side.client.task(order))["status"] == "blocked"

        await side.client.resume(order, from_step="charge", keep_keys=False)
        async with working(side, saga):
            await wait_until(is_waiting)

    async with Side(tmp_path / "old", 1) as old, Side(tmp_path / "new", 1) as new:
        await old.open()
        async with old.client:
            async with working(old, saga):
                await (await old.client.submit(saga.using(id=order))).ended(timeout=60)
            await old.client.backup(tmp_path / "backup")
            await start_over(old)
            await old.client.backup(tmp_path / "disk")
        await asyncio.to_thread(command_line.run, "restore", "backup", f"--data={new.data}/node1")
        await new.start("node1")
        new.url, new.client = new.urls["node1"], Client(new.urls["node1"])
        compare = partial(command_line.run, "resubmit", "--dry-run", QUORATE_URL=new.url)
        async with new.client:
            await new.client.maintenance()
            before = await asyncio.to_thread(compare, "disk")
            await new.client.end_maintenance()
            await start_over(new)
            after = await asyncio.to_thread(compare, "backup")

    assert len(set(keys)) == 3
    assert "1 task undone or started over in the source" in before.stderr
    assert "quorate cancel" not in after.stderr


@pytest.mark.parametrize("is_dead_letter", [False, True])
async def test_an_undone_workflow_is_replaced_with_its_children(
    tmp_path, command_line, is_dead_letter
):
    is_mended = False

    @task("parcel")
    async def parcel() -> None:
        pass

    @task("saga", max_attempts=1)
    async def saga(context: Context) -> None:
        await context.step("label", parcel)
        if is_dead_letter and not is_mended:
            raise KeyError("bug")
        try:
            await asyncio.gather(
                context.step("reminder", parcel.using(delay=86_400)), check(context)
            )
        except StepFailed:
            await context.step("refund", int)
            raise

    async def check(context):
        await context.signal("paid")
        await context.step("check", math.log, 0)

    async def is_at_rest():
        return await has_step(old, handle.id, "reminder#1") or await handle.status() == "failed"

    async with Side(tmp_path / "old", 1) as old, Side(tmp_path / "new", 1) as new:
        await old.open()
        async with old.client, working(old, saga), working(old, parcel):
            handle = await old.client.submit(saga.using(idempotency_key="order-1"))
            await wait_until(is_at_rest)
            await old.client.backup(tmp_path / "backup")
            if is_mended := is_dead_letter:
                await handle.resume()
            await handle.signal("paid")
            await handle.ended(timeout=60)
            await old.client.backup(tmp_path / "disk")
        restore = ("restore", "backup", f"--data={new.data}/node1")
        await asyncio.to_thread(command_line.run, *restore)
        await new.start("node1")
        run = partial(asyncio.to_thread, command_line.run, QUORATE_URL=new.urls["node1"])
        async with Client(new.urls["node1"]) as client:
            await client.maintenance()
            listed = await run("resubmit", "disk", "--dry-run")
            for line in re.findall(r"^quorate (.*)", listed.stderr, re.MULTILINE):
                done = await run(*shlex.split(line))
                assert done.returncode == 0, done.stderr

            with pytest.raises(QuorateError, match="its compensation 'refund#1' has completed"):
                await client.resume(handle.id, from_step="check")


async def test_a_resubmit_in_maintenance_mode_leaves_no_keys_behind(tmp_path, command_line):
    async with Side(tmp_path / "old", 1) as old, Side(tmp_path / "new", 1) as new:
        await old.open()
        await new.open()
        resubmit = partial(command_line.run, "resubmit", "disk", QUORATE_URL=new.url)
        async with old.client, new.client:
            lost = await old.client.submit("checkout", idempotency_key="order-1")
            await old.client.backup(tmp_path / "disk")
            await new.client.begin_maintenance()
            refused = await asyncio.to_thread(resubmit)
            await new.client.end_maintenance()
            done = await asyncio.to_thread(resubmit)

    assert (refused.returncode, "maintenance off" in refused.stderr) == (1, True)
    assert (done.returncode, done.stdout) == (0, f"{lost.id}\n")


def test_a_bulk_resume_warns_of_the_timeouts_of_recovered_workflows(quorate_cluster, command_line):
    run = partial(command_line.run, QUORATE_URL=quorate_cluster.url)
    quorate_cluster.serve(checkout := checkout_with({}, is_broken=False))
    handle = checkout.submit("unpaid")
    quorate_cluster.run_until_idle()
    run("backup", "disk")
    run("cancel", "--force", handle.id)
    run("delete", "--yes", handle.id)
    run("resubmit", "disk", "--workflows")

    assert "AN OVERDUE TIMEOUT FIRES AT ONCE" in run("resume", "--all", "--dry-run").stdout


@pytest.mark.slow
def test_a_restore_counts_the_overdue_waits(quorate_cluster, tmp_path):
    quorate_cluster.serve(checkout := checkout_with({}, is_broken=False))
    checkout.submit("unpaid")
    quorate_cluster.run_until_idle()
    quorate_cluster.stop_workers()
    checkout.submit("not started")
    with BlockingClient() as client:
        client.backup(tmp_path / "backup")
    state = read_backup(tmp_path / "backup").machine.state

    lines = list(lines_about(state, date_ms=wall_ms() + 1_000 * WAIT_SECONDS, is_held=False))

    assert lines[0] == "unfinished workflows: 2; with an overdue wait: 1"
    assert re.search(r"checkout +pending +a worker +1 +0", "\n".join(lines))
    assert lines[-6].endswith("restore again without --no-maintenance.")
