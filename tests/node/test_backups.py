"""Regular backups of a node."""

from __future__ import annotations

import asyncio
import urllib.request
from collections.abc import AsyncIterator
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from quorate.base.backups.saving import save
from quorate.base.errors import BackupDiscarded, BodyUnavailable
from quorate.cluster.replica import Replica
from quorate.cluster.settings import ReplicaSettings
from quorate.cluster.snapshots.restore import read_backup
from quorate.cluster.state_machine.tasks.queries import GetCounts
from quorate.node.backups import BackupSettings, RegularBackups, pause_seconds
from tests.cluster import conftest
from tests.cluster.bodies.test_store import data_on, filled
from tests.conftest import CommandLine
from tests.waiting import wait_until

cluster = conftest.cluster


@pytest.fixture
async def replica(tmp_path: Path, free_port: int) -> AsyncIterator[Replica]:
    raft = f"127.0.0.1:{free_port}"
    settings = ReplicaSettings(
        node_id="node1", members={"node1": raft}, data=tmp_path / "data", http="127.0.0.1:5000"
    )
    replica = await Replica.start(settings)
    await replica.read(GetCounts())
    yield replica
    await replica.stop()


def files(folder: Path) -> list[str]:
    """The complete files in *folder*."""
    names = [path.name for path in folder.glob("*")] if folder.exists() else []
    return sorted(name for name in names if name[0] != ".")


async def one_backup(replica, folder, **settings):
    """Run regular backups until they have saved a new one, and have deleted the old ones."""
    before = set(files(folder))
    backups = RegularBackups(replica, BackupSettings(folder, 0.05, keep=1)._replace(**settings))
    async with backups.running():
        # The next backup begins only after the deletions.
        await wait_until(lambda: set(files(folder)) - before)
        first = max(set(files(folder)) - before)
        await wait_until(lambda: any(name > first for name in set(files(folder)) - before))
    return backups


async def test_the_newest_backups_stay(replica, tmp_path):
    folder = tmp_path / "backups"
    folder.mkdir()
    ends = (".backup", f"-{replica.cluster_id}.backup", f"-{replica.cluster_id}.backup.age")
    old = {f"quorate-node1-20200101T000000.000Z{end}" for end in ends}
    for name in old:
        (folder / name).touch()

    await one_backup(replica, folder, keep=2)
    await one_backup(replica, folder, keep=2)

    assert not old & set(files(folder))
    assert len(files(folder)) in {2, 3}  # The node may have stopped before a deletion.
    assert read_backup(folder / files(folder)[-1]).machine.applied_index > 0


async def test_a_node_deletes_only_what_it_has_written_in_this_cluster(replica, tmp_path):
    folder = tmp_path / "backups"
    folder.mkdir()
    past, cluster_id = "20200101T000000.000Z", replica.cluster_id
    others = {
        f"quorate-node1-2-{past}.backup",
        f"quorate-node1-2-{past}-{cluster_id}.backup",
        f".quorate-node1-2-{past}-{cluster_id}.backup.abc.tmp",
        f"quorate-node1-{past}-0123456789abcdef.backup",
        f".quorate-node1-{past}-0123456789abcdef.backup.abc.tmp",
        f"quorate-node1-{past}-{cluster_id}.backup.gz",
        "quorate-node1-0-before-the-upgrade.backup",
        "quorate-node1-20209999T000000.000Z.backup",
    }
    own_draft = f".quorate-node1-{past}-{cluster_id}.backup.abc.tmp"
    for name in (*others, own_draft):
        (folder / name).touch()

    await one_backup(replica, folder)

    assert others <= {path.name for path in folder.iterdir()}
    assert not (folder / own_draft).exists()


async def test_a_backup_from_the_future_neither_delays_nor_replaces_new_ones(replica, tmp_path):
    folder = tmp_path / "backups"
    folder.mkdir()
    future = folder / f"quorate-node1-29990101T000000.000Z-{replica.cluster_id}.backup"
    future.touch()

    await one_backup(replica, folder)

    assert files(folder)[-1] == future.name
    assert read_backup(folder / files(folder)[0]).machine.applied_index > 0


async def test_a_restart_does_not_make_another_backup_before_it_is_due(replica, tmp_path):
    folder = tmp_path / "backups"
    folder.mkdir()
    name = f"quorate-node1-{datetime.now(UTC) - timedelta(minutes=30):%Y%m%dT%H%M%S}.000Z.backup"
    (folder / name).touch()
    backups = RegularBackups(replica, BackupSettings(folder, interval_seconds=3600, keep=2))

    async with backups.running():
        await wait_until(lambda: backups.age_seconds >= 1800)
        async with replica.copy():  # A backup that had begun would have its snapshot now.
            await replica.read(GetCounts())

        assert [path.name for path in folder.iterdir()] == [name]


async def with_lost_bodies(cluster):
    nodes = await filled(cluster, 1)
    node = nodes.replicas["node1"]
    min((nodes.data / "node1").glob("*.pack")).unlink()
    with pytest.raises(BodyUnavailable):
        await data_on(node, ["t0"])
    await wait_until(lambda: node.usage().missing_bodies == 3)
    return node


@pytest.mark.slow
async def test_incomplete_backups_neither_replace_nor_count_as_whole_ones(cluster, tmp_path):
    node, folder = await with_lost_bodies(cluster), tmp_path / "backups"
    folder.mkdir()
    whole = f"quorate-node1-20200101T000000.000Z-{node.cluster_id}.backup"
    old = whole.replace(".backup", ".incomplete.backup").replace("2020", "2021", 1)
    for name in (whole, old):
        (folder / name).touch()

    backups = await one_backup(node, folder)

    oldest, *newer = files(folder)
    assert (oldest, old in newer) == (whole, False)
    assert all(name.endswith(".incomplete.backup") for name in newer)
    assert read_backup(folder / newer[-1]).missing_bodies == 3
    assert backups.is_failing
    restarted = RegularBackups(node, BackupSettings(folder, interval_seconds=3600, keep=1))
    async with restarted.running():
        await wait_until(lambda: restarted.is_failing)
    assert min(backups.age_seconds, restarted.age_seconds) > 365 * 86_400


async def test_an_incomplete_backup_replaces_no_file(cluster, tmp_path):
    node, path = await with_lost_bodies(cluster), tmp_path / "backup"
    path.write_bytes(b"whole")

    with pytest.raises(BackupDiscarded, match="backup was not replaced"):
        async with node.copy() as copy:
            await save(copy.parts(), path)

    assert path.read_bytes() == b"whole"


async def test_a_failure_is_logged_and_tried_again(
    replica: Replica, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    folder = tmp_path / "backups"
    folder.touch()
    backups = RegularBackups(replica, BackupSettings(folder, interval_seconds=0.05, keep=2))

    async def is_logged() -> bool:
        return caplog.text.count("backup failed (last good backup: none)") > 1

    async def is_there() -> bool:
        return bool(files(folder))

    async with backups.running():
        await wait_until(is_logged, what="two errors")
        assert backups.is_failing
        await asyncio.to_thread(folder.unlink)
        await wait_until(is_there, what="a backup")
        await wait_until(lambda: not backups.is_failing)

    assert backups.age_seconds < 20


@pytest.mark.slow
def test_the_metrics_of_a_node_have_the_age_of_its_backup(
    command_line: CommandLine, free_port: int, tmp_path: Path
) -> None:
    http, raft = f"127.0.0.1:{free_port}", f"127.0.0.1:{free_port + 1}"
    options = ("--id", "node1", "--cluster", f"node1={raft}", "--http", http, "--data", "data")
    with command_line.running("node", *options, "--backup-dir", "b", "--backup-hours", "2") as node:
        assert node.stdout is not None
        next(line for line in node.stdout if "saved a backup as b/quorate-node1-" in line)
        with urllib.request.urlopen(f"http://{http}/metrics") as answer:
            metrics = dict(line.rsplit(" ", 1) for line in answer.read().decode().splitlines())

    assert float(metrics["quorate_backup_interval_seconds"]) == 7200
    assert float(metrics["quorate_backup_age_seconds"]) < 60
    assert float(metrics["quorate_backup_failing"]) == 0
    assert len(files(tmp_path / "b")) == 1


@pytest.mark.parametrize("first", [0, 1, 599, 1_200, 1_799, 3_599])
def test_nodes_that_start_together_reach_their_turns_without_a_longer_pause(first):
    for number in range(3):
        made_at = first
        for _ in range(3):
            pause = pause_seconds(made_at, 3_600, turn=number / 3)
            assert 1_800 <= pause <= 3_600
            made_at += pause + 5  # A backup takes a while.

        assert made_at % 3_600 == pytest.approx(number * 1_200 + 5)


@pytest.mark.slow
async def test_each_member_has_its_own_turn(cluster, tmp_path):
    due = []
    for id_, replica in sorted((await cluster(3)).replicas.items()):
        (tmp_path / f"quorate-{id_}-20200101T000000.000Z.backup").touch()
        backups = RegularBackups(replica, BackupSettings(tmp_path, 3_600, keep=1))
        with backups._thread:
            await backups._scan_folder()
        due.append(backups._due_in_seconds() + backups.age_seconds)

    assert due == pytest.approx([3_600, 2_400, 2_400], abs=60)  # node2 then waits until 1:20.
