"""Regular backups of a node."""

from __future__ import annotations

import asyncio
import urllib.request
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from quorate.cluster.replica import Replica
from quorate.cluster.settings import ReplicaSettings
from quorate.cluster.snapshots.restore import read_backup
from quorate.cluster.state_machine.tasks.queries import GetCounts
from quorate.node.backups import BackupSettings, RegularBackups
from quorate.node.local.cluster import wait_until
from tests.conftest import CommandLine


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


async def test_the_newest_backups_stay_and_other_files_are_not_touched(
    replica: Replica, tmp_path: Path
) -> None:
    folder = tmp_path / "backups"
    folder.mkdir()
    old = [f"quorate-node1-2026010{day}T000000.000Z.backup" for day in (1, 2, 3)]
    others = ["notes", "quorate-node2-20260101T000000.000Z.backup"]
    for name in (*old, *others):
        (folder / name).touch()
    backups = RegularBackups(replica, BackupSettings(folder, interval_seconds=0.01, keep=2))

    async def has_new_ones() -> bool:
        return len(files(folder)) == 4 and not set(old) & set(files(folder))

    async with backups.running():
        await wait_until(has_new_ones, what="two backups", timeout_seconds=20)

    assert set(others) < set(files(folder))
    newest = max(set(files(folder)) - set(others))
    assert read_backup(folder / newest).machine.applied_index > 0


async def test_a_restart_does_not_make_another_backup_before_it_is_due(
    replica: Replica, tmp_path: Path
) -> None:
    settings = BackupSettings(tmp_path / "backups", interval_seconds=3600, keep=2)

    async def is_there() -> bool:
        return bool(files(settings.directory))

    async with RegularBackups(replica, settings).running():
        await wait_until(is_there, what="a backup", timeout_seconds=20)
    before = files(settings.directory)
    again = RegularBackups(replica, settings)
    again._look()
    due = again.interval_seconds - again.age_seconds

    assert len(before) == 1
    assert 3500 < due <= 3600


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
        await wait_until(is_logged, what="two errors", timeout_seconds=20)
        await asyncio.to_thread(folder.unlink)
        await wait_until(is_there, what="a backup", timeout_seconds=20)

    assert backups.age_seconds < 20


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
    assert len(files(tmp_path / "b")) == 1
