"""`quorate resubmit` compares an old cluster with the new one, so that nothing is paid twice."""

import asyncio
import re
from contextlib import suppress

import pytest

from quorate import Client, Worker, WorkerSettings, task
from quorate.client.errors import TaskFailed, TaskUnknown
from quorate.cluster.snapshots.restore import read_backup, restore
from quorate.cluster.state_machine.archive.records import Archive
from quorate.cluster.state_machine.read_only.searches.queries import GetTask
from quorate.protocol.wire.ids import wall_ms
from tests.cluster.state_machine.archive.archiving import TINY
from tests.served_nodes import ServedNodes
from tests.waiting import wait_until

pytestmark = pytest.mark.long

KEYS = (
    lambda name: {"idempotency_key": name},
    lambda _: {"unique": "unfinished"},
    lambda name: {"unique": 3600, "unique_key": name},
)


@task("pay")
async def pay(name: str):
    assert name != "dead"


class Side(ServedNodes):
    """A cluster with a client. Each name has its own queue."""

    async def open(self):
        await self.start_all()
        self.url = self.urls["node1"]
        self.client = Client(self.url)

    async def add(self, name, **options):
        return (await self.client.submit("pay", name, queue=name, **options)).id

    async def run(self, task_id):
        queues = [(await self.client.task(task_id))["queue"]]
        worker = Worker([pay], WorkerSettings(urls=[self.url], queues=queues))
        work = asyncio.create_task(worker.run())
        try:
            await self.client.handle(task_id).result(60)
        finally:
            work.cancel()
            await asyncio.wait([work])

    async def run_and_forget(self, task_id):
        with suppress(TaskUnknown):
            await self.run(task_id)
        await wait_until(lambda: self.replicas["node1"].machine.answer(GetTask(task_id)) is None)


@pytest.fixture
async def sides(tmp_path):
    async with Side(tmp_path / "old", 1, archive=TINY) as old, Side(tmp_path / "new", 1) as new:
        await old.open()
        yield old, new
        for side in (each for each in (old, new) if hasattr(each, "client")):
            await side.client.close()


@pytest.fixture
def resubmit(command_line):
    async def run(side, *options):
        arguments = ("resubmit", "b", "--url", side.url, *options)
        done = await asyncio.to_thread(command_line.run, *arguments)
        assert done.returncode == 0, done.stderr
        return done

    return run


async def test_the_application_may_submit_again_before_or_after(sides, resubmit, tmp_path):
    old, new = sides
    await new.open()
    early = [await old.add("early", **key("early")) for key in KEYS]
    late = [await old.add("late", **key("late")) for key in KEYS]
    dependant = await old.add("after", depends_on=early)
    await wait_until(lambda: old.replicas["node1"].machine.state.of(Archive).keys)
    await old.client.backup(tmp_path / "b")
    twins = [await new.add("early", **key("early")) for key in KEYS]

    listed, done = await resubmit(new, "--dry-run"), await resubmit(new)

    assert listed.stdout.split() == done.stdout.split() == [*late, dependant]
    assert re.search(f'{late[0]}  pay  late .* "late"', listed.stderr)
    assert "left out: 3 tasks that the cluster has under other ids" in done.stderr
    assert [await new.add("late", **key("late")) for key in KEYS] == late
    assert (await new.client.task(dependant))["depends_on"] == twins


async def test_a_unique_key_of_another_type_or_tenant_makes_no_twin(sides, resubmit, tmp_path):
    old, new = sides
    await new.open()
    key = {"unique": "unfinished", "unique_key": "7"}
    lost = await old.add("a", origin_tenant="north", **key)
    await old.client.backup(tmp_path / "b")
    await new.add("a", origin_tenant="south", **key)
    await new.client.submit("erase", queue="a", origin_tenant="north", **key)

    assert (await resubmit(new)).stdout.split() == [lost]
    assert await new.add("a", origin_tenant="north", **key) == lost


async def test_a_purge_is_undone_while_the_keys_are_remembered(sides, resubmit, tmp_path):
    old, _ = sides
    ids = [await old.add("a", **key("a")) for key in KEYS]
    await old.client.backup(tmp_path / "b")
    for each in ids:
        await old.client.call("delete_task", {"id": each})

    await resubmit(old)

    assert [await old.add("a", **key("a")) for key in KEYS] == ids
    assert {each["id"] async for each in old.client.tasks()} == set(ids)


async def test_tasks_that_ended_on_the_old_side_are_listed(sides, resubmit, tmp_path):
    old, new = sides
    shared = ("before", "paid", "cancelled", "both", "unwanted")
    ids = {name: await old.add(name) for name in shared}
    await old.run(ids["before"])
    await old.client.backup(tmp_path / "a")
    restore(read_backup(tmp_path / "a"), new.data / "node1", cluster_id="9" * 16, wall_ms=wall_ms())
    await new.open()
    for name in ("only", "resent", "removed"):
        ids[name] = await old.add(name, idempotency_key=name)
    for name in ("paid", "both", "only", "resent", "removed"):
        await old.run(ids[name])
    await old.client.call("delete_task", {"id": ids["removed"]})
    for name in ("cancelled", "unwanted"):
        await old.client.cancel(ids[name])
    late = await old.add("late", ttl=0.1)
    await wait_until(
        lambda: old.replicas["node1"].machine.answer(GetTask(late)).status == "expired"
    )
    dead = await old.add("dead", max_attempts=1)
    with pytest.raises(TaskFailed):
        await old.run(dead)
    await old.client.backup(tmp_path / "b")
    for each in (ids["both"], ids["unwanted"], await new.add("resent", idempotency_key="resent")):
        await new.run(each)

    said = (await resubmit(new)).stderr

    lists = re.findall(r"tasks? (.*);.*:\n((?:  .*\n)+)", said)
    assert {kind: re.findall('"(.*)"', lines) for kind, lines in lists} == {
        "completed or cancelled in the source, and unknown here": ["only"],
        "expired in the source, and unknown here": ["late"],
        "failed in the source, and unknown here": ["dead"],
        "cancelled in the source, but completed here": ["unwanted"],
        "completed in the source AND here": ["both", "resent"],
        "completed or cancelled in the source, but STILL TO RUN here": ["paid", "cancelled"],
    }
    for name in ("only", "removed"):
        assert await new.add(name, idempotency_key=name) == ids[name]
    assert (await resubmit(new, "--failed")).stdout.split() == [dead]


async def test_an_occurrence_is_recognized_on_both_sides(sides, resubmit, tmp_path):
    old, new = sides
    await new.open()
    schedule = {"name": "s", "every": 1, "overlap": "allow", "task": {"type": "pay", "data": "s"}}
    for side in sides:
        await side.client.call("put_schedule", schedule)

    def occurrences(side):
        tasks = side.replicas["node1"].machine.state.tables.tasks.values()
        return {each.run_at_ms: each.id for each in tasks}

    await wait_until(lambda: occurrences(old).keys() & occurrences(new))
    time = min(occurrences(old).keys() & occurrences(new))
    await old.client.cancel(occurrences(old)[time])
    await old.client.backup(tmp_path / "b")

    said = (await resubmit(new)).stderr

    assert occurrences(new)[time] in said.partition("STILL TO RUN")[2]


async def test_an_empty_disk_gives_no_backup(tmp_path, command_line):
    async with ServedNodes(tmp_path, 3) as nodes:
        await nodes.start("node1")

    done = command_line.run("backup", "b", "--data", "node1")

    assert (done.returncode, (tmp_path / "b").exists()) == (1, False)
    assert "node1 is empty" in done.stderr


async def test_keys_tell_of_tasks_that_one_side_has_removed(
    sides, resubmit, tmp_path, command_line
):
    old, new = sides
    here, there = [await old.add(name, idempotency_key=name) for name in ("here", "there")]
    await old.client.backup(tmp_path / "a")
    restore(read_backup(tmp_path / "a"), new.data / "node1", cluster_id="9" * 16, wall_ms=wall_ms())
    await new.open()
    for side, paid, cents in ((new, here, "200"), (old, there, "100")):
        await side.run(paid)
        await side.client.delete_task(paid)
        await side.client.submit("pay", cents, idempotency_key="both")
    await old.client.backup(tmp_path / "b")

    done = await asyncio.to_thread(command_line.run, "resubmit", "b", "--url", new.url)

    assert (done.returncode, done.stdout) == (1, "")
    assert f"--removed submits them:\n  {here}" in done.stderr
    assert there in done.stderr.partition("STILL TO RUN")[2]
    assert '"100", but OTHER DATA here: "200"' in done.stderr
    assert (await resubmit(new, "--removed")).stdout.split() == [here]


async def test_a_task_that_was_finished_and_forgotten_runs_again_only_on_request(
    sides, resubmit, tmp_path, command_line
):
    old, _ = sides
    finished, purged = [await old.add(name, retention=0) for name in ("finished", "purged")]
    await old.client.backup(tmp_path / "b")
    await old.run_and_forget(finished)
    await old.client.call("purge_queue", {"name": "purged"})

    done = await asyncio.to_thread(command_line.run, "resubmit", "b", "--url", old.url)

    assert (done.returncode, done.stdout.split()) == (1, [purged])
    assert f"--removed submits them:\n  {finished}" in done.stderr
    assert (await resubmit(old, "--removed")).stdout.split() == [finished]


async def test_a_new_cluster_takes_all_tasks_but_none_twice(
    sides, resubmit, tmp_path, command_line
):
    old, new = sides
    await new.open()
    brief = await old.add("brief", retention=0)
    await old.client.backup(tmp_path / "b")
    assert (await resubmit(new)).stdout.split() == [brief]
    await new.run_and_forget(brief)

    again = await asyncio.to_thread(command_line.run, "resubmit", "b", "--url", new.url)

    assert (again.returncode, again.stdout) == (1, "")


async def test_a_workflow_that_came_further_on_the_old_side_is_listed(sides, resubmit, tmp_path):
    @task("order")
    async def order(context):
        await context.step("pay", pay, "a")
        await context.signal("never")

    old, new = sides
    handle = await old.client.submit(order)
    await old.client.backup(tmp_path / "a")
    restore(read_backup(tmp_path / "a"), new.data / "node1", cluster_id="9" * 16, wall_ms=wall_ms())
    await new.open()
    await handle.signal("go")
    work = asyncio.create_task(Worker([order, pay], WorkerSettings(urls=[old.url])).run())
    machine = old.replicas["node1"].machine
    await wait_until(lambda: "never" in str(machine.answer(GetTask(handle.id))))
    work.cancel()
    await asyncio.wait([work])
    await old.client.backup(tmp_path / "b")

    before = (await resubmit(new, "--workflows")).stderr
    await new.client.cancel(handle.id, force=True)
    await new.client.delete_task(handle.id)
    after = (await resubmit(new, "--workflows")).stderr

    assert re.search(f"RUN AGAIN.*\n  {handle.id} .*signal:go#1.*pay#1", before)
    assert "workflows among them: 1, with 1 descendants" in after
    assert " here" not in after
