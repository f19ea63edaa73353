"""After `quorate tenants erase`, a tenant"s texts are in no file of a node or a backup."""

import asyncio
import contextlib
import re
import sys
from functools import partial

import pytest

from quorate import Client, Submission
from quorate.cluster.snapshots.restore import read_backup
from quorate.cluster.state_machine.archive.records import Archive
from quorate.cluster.state_machine.snapshot.writer import dump
from quorate.node.local.cluster import LocalCluster, LocalSettings
from tests.intervals import DECADE
from tests.ports import next_base
from tests.waiting import wait_until

pytestmark = pytest.mark.faults

GONE, KEPT = "zqgone", "zqkept"  # Each text of a tenant is one of these, and the name of its place.
PLACES = {
    "name", "data", "result", "error", "meta", "label", "key", "tag", "progress", "checkpoint",
    "output", "log", "step", "saved", "signal", "large", "upload", "child", "derived", "late",
    "retry", "old", "schedule", "note", "expired", "pool", "long",
}  # fmt: skip


def places(content, marker):
    """The places whose texts *content* has."""
    found = set(re.findall(rf"{marker}[-a-z]*".encode(), content))
    return {each for each in PLACES if any(f"-{each}".encode() in text for text in found)} | (
        {"other"} if marker.encode() in found else set()
    )


def files_of(directory, *, without=None):
    contents = []
    for path in directory.rglob("*"):
        with contextlib.suppress(FileNotFoundError, IsADirectoryError):
            contents.append(b"" if path.suffix == without else path.read_bytes())
    return b"\n".join(contents)


async def quorate(cluster, *arguments):
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "quorate", *arguments, "--url", ",".join(cluster.urls)),
        stdout=asyncio.subprocess.PIPE,
    )
    try:
        async with asyncio.timeout(180):
            output, _ = await process.communicate()
    finally:
        if process.returncode is None:
            process.kill()
    return process.returncode, output.decode()


async def fill(client, marker, until_file):
    """Leave a tenant"s texts everywhere."""
    tenant = f"{marker}-name"
    submit = partial(client.submit, tenant=tenant, meta={f"{marker}-label": f"{marker}-meta"})
    for number in range(40):
        await submit(
            "echo", f"{marker}-old " * (1 + number % 2 * 100), idempotency_key=f"{marker}{number}"
        )
    await submit("echo", f"{marker}-data", key=f"{marker}-key", notify={"type": "unserved"})
    await submit("echo", f"{marker}-expired", retention=0, unique=3_600)
    await submit("unserved", f"{marker}-upload " * 100_000, requires=[f"{marker}-tag"])
    await submit("fail", marker, notify={"type": "unserved"})
    await submit("pause", marker, limits={"api": 1})
    spread = await submit("spread", marker)
    await client.submit("unserved", depends_on=[spread.id])
    await submit("busy", marker, key=f"{marker}-key")
    await submit("long", {"text": f"{marker}-long", "until_file": str(until_file)})
    await client.put_schedule(
        f"{marker}-schedule", Submission("echo", marker, tenant=tenant), every=DECADE
    )
    await client.run_schedule(f"{marker}-schedule")
    await client.pause_schedule(f"{marker}-schedule", note=f"{marker}-note")

    async def waiting_workflows():
        return [each async for each in client.tasks(origin=spread.id, signal="never")]

    (workflow,) = await wait_until(waiting_workflows, timeout_seconds=120)
    await client.signal(workflow["id"], f"{marker}-signal", f"{marker}-signal")
    await spread.ended(timeout=60)


async def keep_submitting(client, accepted):
    while True:
        handle = await client.submit("echo", "load " * 200, tenant="load")
        accepted.append(handle.id)
        await handle.ended(timeout=120)


async def past_a_heartbeat_with_a_blocked_slot(client):
    """By then, the cluster has forgotten each lost run that its worker does not list."""
    heartbeats = set()

    async def two_heartbeats():
        workers = await client.workers()
        heartbeats.update(each["last_heartbeat"] for each in workers if each["blocked_slots"])
        return len(heartbeats) > 1

    await wait_until(two_heartbeats, timeout_seconds=120)


async def shown(client):
    """What the API decodes of a cluster"s tasks, events and other records."""
    tasks = [each async for each in client.tasks()]
    records = (
        client.error_groups,
        client.schedules,
        client.limits,
        client.queues,
        client.tenant_statistics,
    )
    answers = [tasks, *[await each() for each in records]]
    return repr(answers).encode()


async def kept_events(client):
    """Under load, `tenant_erased` may no longer be kept. So a new task marks the end."""
    seen, last = [], await client.submit("echo", "")
    async with contextlib.aclosing(client.events(from_oldest=True)) as events:
        async for event in events:
            seen.append(event)
            if event.get("task_id") == last.id:
                break
    return repr(seen).encode()


@pytest.fixture
async def cluster(tmp_path):
    settings = LocalSettings(
        data=tmp_path / "data", workers=1, slots=8, http_port=next_base(), raft_port=next_base(),
        modules=("tests.erased_handlers",), keep_logs=True, node_program=("tests.archiving_node",),
        lease_seconds=30,
    )  # fmt: skip
    async with LocalCluster(settings) as started:
        await started.start()
        await started.wait_ready()
        yield started
        await started.kill_all()


async def test_an_erasure_under_load_and_through_a_killed_leader_leaves_nothing(cluster, tmp_path):
    data, backup, accepted = cluster.settings.data, tmp_path / "backup", []
    async with Client(cluster.urls, patience_seconds=120) as client, asyncio.TaskGroup() as group:
        await client.set_limit("api", rate="1/h", per="tenant")
        await client.set_queue("default", tenant_weights={f"{GONE}-name": 2, f"{KEPT}-name": 2})
        await asyncio.gather(
            fill(client, GONE, tmp_path / "go"), fill(client, KEPT, tmp_path / "no")
        )
        load = [group.create_task(keep_submitting(client, accepted)) for _ in range(2)]

        async def everything_stored():
            await client.backup(backup)
            is_archived = read_backup(backup).machine.state.of(Archive).tasks >= 80
            return is_archived and all(
                places(files_of(data / each), GONE) >= PLACES for each in cluster.places
            )

        await wait_until(everything_stored, timeout_seconds=120)
        kept = [each async for each in client.tasks(tenant=f"{KEPT}-name")]
        leader = await cluster.wait_ready()

        cluster.freeze("worker1")  # So the erasure cannot end before the leader does.
        erasing = group.create_task(
            quorate(cluster, "tenants", "erase", f"{GONE}-name", "--yes", "--patience", "10")
        )
        (operation,) = await wait_until(client.operations, timeout_seconds=120)
        await cluster.kill(leader)
        cluster.thaw("worker1")
        await past_a_heartbeat_with_a_blocked_slot(client)
        assert (await client.erasure(operation["id"]))["stage"] in ("tasks", "handlers")
        (tmp_path / "go").touch()
        status, said = await erasing

        assert (status, f"{leader}: NOT erased" in said, said.count(": erased")) == (1, True, 2)
        assert "older backups" in said
        assert GONE.encode() not in await kept_events(client)
        await cluster.start_node(leader)

        async def finished():
            return (await client.erasure(operation["id"]))["stage"] == "finished"

        await wait_until(finished, timeout_seconds=120)
        left = {name: files_of(data / name) for name in cluster.places}
        for name in cluster.places:  # Only snapshots have the audit trail.
            assert not places(files_of(data / name, without=".snapshot"), GONE), name
        for each in load:
            each.cancel()
        await client.backup(backup)
        left["backup"] = backup.read_bytes()
        for name, content in left.items():
            assert places(content, GONE) <= {"name", "schedule"}, name
            assert places(content, KEPT) >= PLACES - {"expired"}, name
        for name in cluster.places:
            assert GONE not in (data / "logs" / f"{name}.log").read_text(), name
        # The worker's log has what handlers have logged or raised themselves.
        assert not places(files_of(data / "logs"), GONE) & {"pool", "long"}
        sections = dump(read_backup(backup).machine)
        assert [each[1] for each in sections if GONE in repr(each)] == ["audit_records"]
        (record,) = [each async for each in client.audit(action="erase_tenant")]
        assert record["details"] == {"tenant": f"{GONE}-name"}
        assert GONE.encode() not in await shown(client)
        tasks = {each["id"]: each async for each in client.tasks()}
        assert tasks.keys() >= {*accepted, *(each["id"] for each in kept)}
        assert all(tasks[each["id"]] == each for each in kept if each["finished_at"])
