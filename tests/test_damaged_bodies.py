"""The runbook of `QuorateBodiesMissing`, run as it is written, on a node with damaged packs."""

import io
import re
import shlex
import time
from pathlib import Path

import pytest

from quorate.base.values.new_task import Idempotency
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster import codec
from quorate.cluster.raft.membership import unformed
from quorate.cluster.snapshots import file
from quorate.cluster.snapshots.restore import read_backup, restore
from quorate.cluster.state_machine.archive.records import DEAD, KEYS, Archive, ArchiveSettings
from quorate.cluster.state_machine.scheduling.commands import Leave
from quorate.protocol.wire.ids import new_id
from tests.cluster.state_machine.archive.archiving import Archiving
from tests.waiting import wait_until

ALERTS = Path(__file__).parents[1] / "docs" / "operating" / "alerts.md"
TASKS = 24


def runbook():
    """The arguments of each command."""
    section = ALERTS.read_text().partition("### QuorateBodiesMissing")[2].partition("\n### ")[0]
    lines = re.findall(r"^ *quorate (.*)$", section, re.MULTILINE)
    return [shlex.split(line, comments=True) for line in lines]


def history():
    """Three blocks of dead letters and one waiting task, each with stored data and a key."""
    driver = Archiving(ArchiveSettings(8, 0, 600_000, 1, 8), rules=NEWEST_VERSION)
    driver.wall_ms = round(time.time() * 1000) - 1_000  # Later ids all go into the index `names`.
    driver.worker(slots=TASKS)
    data = {new_id(): f"{number:600}" for number in range(TASKS + 1)}
    for number, (id_, text) in enumerate(data.items()):
        options = {"payload": f'"{text}"'.encode(), "content_type": "application/json"}
        queue = "default" if number < TASKS else "waiting"
        driver.submit(id_, queue=queue, idempotency=Idempotency(id_, b""), **options)
    for id_ in list(data)[:TASKS]:
        driver.fail(id_, retry=False)
    driver.do(Leave("w"))  # Or it would lease the resubmitted tasks until its session has expired.
    assert driver.archive.tasks == TASKS
    return driver.machine, data


def install(machine, directory, damaged):
    """Save a good backup, and make a data directory of it with a flipped bit in some bodies."""
    own = unformed({})._replace(cluster_id="c")  # The runbook uses a backup of the same cluster.
    place = file.SnapshotPoint(machine.applied_index, 1, own)
    content = b"".join(file.frames(file.contents(place, codec.dump_state_machine(machine))))
    (directory / "older.backup").write_bytes(content)
    data = directory / "node1"
    restore(read_backup(io.BytesIO(content)), data, cluster_id="c", wall_ms=machine.wall_time_ms)
    (pack,) = data.glob("*.pack")
    raw = bytearray(pack.read_bytes())
    for stored in damaged:
        body = machine.state.bodies.get(stored)
        raw[raw.index(body) + len(body) // 2] ^= 1
    pack.write_bytes(raw)


async def alerting(start_cluster):
    """Start the node, and wait until it knows what it has lost."""
    cluster = await start_cluster(nodes=1, workers=0)

    async def is_alerting():
        return (await cluster.view("node1"))["missing_bodies"]

    return cluster, is_alerting


async def check_restored(cluster, data, is_alerting):
    async def is_quiet():
        return not await is_alerting()

    await wait_until(is_quiet, what="the alert to end")
    async with cluster.client("node1") as client:
        assert {id_: (await client.task(id_))["data"] for id_ in data} == data
        assert await client.count_tasks("delete", all=True) == len(data)


def runner(command_line, cluster):
    def run(*arguments):
        done = command_line.run(*arguments, "--url", cluster.urls[0])
        assert done.returncode == 0, (arguments, done.stderr)
        return done.stdout + done.stderr

    return run


@pytest.mark.long
async def test_the_runbook_brings_back_every_task(start_cluster, command_line, tmp_path):
    machine, data = history()
    state, sections = machine.state, machine.state.of(Archive).sections
    first, second, third = sections[DEAD].blocks
    in_third = machine.state.bodies.get(third.manifest.body)
    damaged = [
        first.body,
        second.manifest.body,
        sections[DEAD].names.buckets[0].pages[1].body,
        sections[KEYS].blocks.first.body,
        codec.packing.references_in(in_third)[0],
        next(state.all_tasks()).payload,
    ]
    install(machine, tmp_path, damaged)
    cluster, is_alerting = await alerting(start_cluster)
    run = runner(command_line, cluster)
    finding, *replacing = runbook()
    assert "missing bodies" in command_line.run(*finding, "--url", cluster.urls[0]).stderr
    await wait_until(is_alerting, what="the alert")

    said = "".join(run(*arguments) for arguments in replacing)

    assert re.findall(r"(\d+) tasks (?:would be )?(?:deleted|submitted)", said) == ["10"] * 4
    await check_restored(cluster, data, is_alerting)
