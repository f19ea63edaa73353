"""A real worker does not grow, however its attempts end.

QUORATE_TEST_ATTEMPTS=1000 gives the long measurement, and `-s` shows the figures.
"""

import os
import subprocess
import sys
from itertools import cycle, islice
from pathlib import Path

import pytest

from quorate import BlockingClient
from quorate.base.system.process_status import resident_bytes
from tests.waiting import until
from tests.worker import hoarding_handlers

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(600),
    pytest.mark.skipif(sys.platform != "linux", reason="it needs MAP_POPULATE"),
]

ATTEMPTS = int(os.environ.get("QUORATE_TEST_ATTEMPTS", "23"))  # One round of the endings.
GROWTH_BYTES_MAX = 100_000_000
# Failures are the most, because the other endings have to wait.
FAILURES = ["raise"] * 7 + ["cycle"] * 7
STOPS = ["timeout"] * 3 + ["cancel"] * 3
ENDINGS = {
    **dict.fromkeys(["plain", "async"], (*FAILURES, *STOPS, *["suspend"] * 3)),
    **dict.fromkeys(["step", "async-step", "batch", "async-batch"], (*FAILURES, *STOPS)),
    **dict.fromkeys(["project.plain", "project.awaiting"], (*FAILURES, *STOPS)),
    "process": (*FAILURES, *["suspend"] * 3),  # A stop would kill the process.
}

SETTINGS = """
INSTALLED_APPS = ["quorate.django"]
ROOT_URLCONF = "project"
TASKS = {"default": {"BACKEND": "quorate.django.QuorateBackend"}}
"""
PROJECT = """
import django
from tests.worker.hoarding_handlers import end, end_async

if django.VERSION < (6, 0):
    from django_tasks import task
else:
    from django.tasks import task

urlpatterns = []

@task
def plain(how):
    end(how)

@task
async def awaiting(how):
    await end_async(how)
"""


@pytest.fixture
def notes(quorate_cluster, tmp_path, type_):
    """Starts a worker with one slot. Returns a function that lists the process of each attempt."""
    (tmp_path / "settings.py").write_text(SETTINGS)
    (tmp_path / "project.py").write_text(PROJECT)
    (tmp_path / "held").write_bytes(bytes(hoarding_handlers.HELD_BYTES))
    (tmp_path / "notes").touch()
    variables = os.environ | {
        "QUORATE_URL": quorate_cluster.url,
        "PYTHONPATH": str(Path(__file__).parents[3]),
        "HOARDED_FILE": "held",
        "HOARDED_NOTES": "notes",
    }
    command = ["quorate", "worker", hoarding_handlers.__name__]
    if type_.startswith("project."):
        command = ["django", "quorate_worker", "--settings=settings"]
    with (tmp_path / "log").open("w") as log:
        options = {"cwd": tmp_path, "env": variables, "stdout": log, "stderr": log}
        with subprocess.Popen([sys.executable, "-m", *command, "--slots=1"], **options) as worker:
            yield lambda: (tmp_path / "notes").read_text().split()
            worker.terminate()
    (tmp_path / "held").unlink()


def attempt(client, type_, how, notes):
    """Run a task, and return the memory of its process afterwards."""
    data = {"args": [how], "kwargs": {}} if type_.startswith("project.") else how
    timeout, begun = 0.05 if how == "timeout" else 60, len(notes())
    handle = client.submit(type_, data, max_attempts=1, timeout=timeout)
    if how == "cancel":
        until(lambda: len(notes()) > begun)
        handle.cancel()
    handle.ended(timeout=60)
    return resident_bytes(int(notes()[-1]))


@pytest.mark.parametrize("type_", ENDINGS)
def test_attempts_that_hold_50_mb_leave_the_worker_within_100_mb(quorate_cluster, notes, type_):
    with BlockingClient(quorate_cluster.url) as client:
        start, most = attempt(client, type_, "return", notes), 0

        for how in islice(cycle(ENDINGS[type_]), ATTEMPTS):
            most = max(most, attempt(client, type_, how, notes) - start)
            # The cluster may end a task while its handler still runs.
            assert most < GROWTH_BYTES_MAX + hoarding_handlers.HELD_BYTES, (how, len(notes()))
        growth = attempt(client, type_, "return", notes) - start

    print(f"{type_}: {len(notes())} runs, {growth / 1e6:+.0f} MB, at most {most / 1e6:+.0f} MB")  # noqa: T201
    assert growth < GROWTH_BYTES_MAX
