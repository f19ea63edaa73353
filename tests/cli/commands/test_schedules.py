"""`quorate schedules`, on a real node."""

from __future__ import annotations

import subprocess
from collections.abc import Callable
from functools import partial

import pytest

from quorate import BlockingClient, Submission
from quorate.testing.cluster import MemoryCluster
from tests.conftest import CommandLine

pytestmark = pytest.mark.slow

Schedules = Callable[..., subprocess.CompletedProcess[str]]


@pytest.fixture
def schedules(command_line: CommandLine, quorate_cluster: MemoryCluster) -> Schedules:
    """Run `quorate schedules` with these arguments."""
    return partial(command_line.run, "schedules", QUORATE_URL=quorate_cluster.url)


def test_schedules_are_shown_and_changed(
    schedules: Schedules, quorate_cluster: MemoryCluster
) -> None:
    with BlockingClient(quorate_cluster.url) as client:
        client.set_schedule("report", Submission("report"), cron="0 9 * * mon-fri")

    def printed(*arguments: str) -> str:
        done = schedules(*arguments)
        assert done.returncode == 0, done.stderr
        return " ".join(done.stdout.split())

    assert "note holidays" in printed("pause", "report", "--note", "holidays")
    assert "paused false" in printed("resume", "report")
    assert "schedule" in printed("run", "report")
    assert "pending" in printed()
    assert "0 9 * * mon-fri" in printed("show", "report")
    assert "report deleted" in printed("delete", "report")
    unknown = schedules("show", "report")
    assert (unknown.returncode, unknown.stderr) == (
        1,
        "quorate: there is no schedule report (schedule_unknown)\n",
    )
