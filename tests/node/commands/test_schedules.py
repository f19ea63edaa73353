"""`quorate schedules`, on a real node."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Callable
from functools import partial
from pathlib import Path

import pytest

from quorate.testing.cluster import MemoryCluster
from tests.conftest import CommandLine

PROGRAM = """
from quorate import Context, schedule, task

@schedule("0 9 * * mon-fri")
@task("report")
def report(context: Context) -> None: ...
"""


Schedules = Callable[..., subprocess.CompletedProcess[str]]


@pytest.fixture
def schedules(command_line: CommandLine, quorate_cluster: MemoryCluster) -> Schedules:
    """Run `quorate schedules` with these arguments."""
    return partial(command_line.run, "schedules", QUORATE_URL=quorate_cluster.url)


@pytest.mark.slow
def test_a_cluster_is_brought_in_line_with_a_program(schedules: Schedules, tmp_path: Path) -> None:
    (tmp_path / "program.py").write_text(PROGRAM)
    (tmp_path / "other.py").write_text(PROGRAM.replace("report", "other"))
    (tmp_path / "none.py").write_text(PROGRAM.replace("@schedule", "# "))

    def changes(*arguments: str) -> dict[str, str]:
        done = schedules("apply", *arguments, "--json")
        assert done.returncode == 0, done.stderr
        rows = [json.loads(line) for line in done.stdout.splitlines()]
        return {row["name"]: row["change"] for row in rows}

    assert changes("program", "--dry-run") == {"report": "created"}
    assert changes("program") == {"report": "created"}
    assert changes("program", "other") == {"report": "unchanged", "other": "created"}
    assert changes("other", "--prune", "--dry-run") == {"other": "unchanged", "report": "deleted"}
    assert changes("other", "--prune") == {"other": "unchanged", "report": "deleted"}
    refused = schedules("apply", "none", "--prune")
    assert refused.returncode == 2
    assert "no schedule is defined in none: --prune would delete all" in refused.stderr


@pytest.mark.slow
def test_schedules_are_shown_and_changed(schedules: Schedules, tmp_path: Path) -> None:
    (tmp_path / "program.py").write_text(PROGRAM)

    def printed(*arguments: str) -> str:
        done = schedules(*arguments)
        assert done.returncode == 0, done.stderr
        return done.stdout

    assert "report  created" in printed("apply", "program")
    assert "note       holidays" in printed("pause", "report", "--note", "holidays")
    assert "paused     false" in printed("resume", "report")
    assert "schedule" in printed("run", "report")
    assert "pending" in printed()
    assert "0 9 * * mon-fri" in printed("show", "report")
    assert "report  deleted" in printed("delete", "report")
    unknown = schedules("show", "report")
    assert (unknown.returncode, unknown.stderr) == (
        1,
        "quorate: there is no schedule report (schedule_unknown)\n",
    )
