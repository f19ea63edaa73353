"""The runbooks for S3 and for encrypted backups lose nothing on a nearly full cluster."""

import os
from pathlib import Path

import pytest

from benchmarks.s3_server import PORTS, S3Server, program
from tests.ports import next_base
from tests.runbooks.restoring import restore

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]


def installed(name):
    return program(name) or pytest.skip(f"{name} is not installed")


async def test_a_backup_goes_to_s3_and_back(site, tasks, runbook, tmp_path, monkeypatch):
    installed("weed")
    first = next_base()
    lines = runbook("backup.md#keep-backups-in-s3").script("s3://").splitlines()
    # The server's own variables take the place of the page's, which are placeholders.
    script = "\n".join(line for line in lines if line.startswith("quorate ") and "…" not in line)
    with S3Server(tmp_path / "s3", range(first, first + PORTS)) as server:
        for name, value in server.variables.items():
            monkeypatch.setenv(name, value)

        assert "is complete" in await site.run(script)
        await restore(site, runbook, "s3://backups/before-upgrade.backup")

    await tasks.check()


async def test_an_encrypted_backup_is_restored(site, tasks, runbook, tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", f"{os.environ['PATH']}:{Path(installed('age-keygen')).parent}")
    monkeypatch.setenv("HOME", str(tmp_path))

    assert "is complete" in await runbook("backup.md#encrypt-backups").run("age-keygen")
    await restore(site, runbook, "quorate.backup.age --identity backup.key")

    await tasks.check()
