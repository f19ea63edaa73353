"""The declarations of workers during a rolling upgrade from the last release."""

from __future__ import annotations

import sys
from contextlib import contextmanager
from subprocess import PIPE, STDOUT, Popen

import pytest

from quorate import Client
from tests.upgrade.released import REPOSITORY, program
from tests.waiting import wait_until

pytestmark = pytest.mark.long

SOURCE = """
from quorate import Queue, schedule, task

@schedule("@yearly")
@task(queue=Queue("images", max_concurrency=1))
def report(): pass
"""


@pytest.fixture
def run(tmp_path):
    (tmp_path / "shop.py").write_text(SOURCE)

    @contextmanager
    def run(root, url, *arguments):
        command = [sys.executable, "-m", *program(root), *arguments, "--url", url]
        variables = {"PYTHONPATH": f"{REPOSITORY}:{tmp_path}"}
        with Popen(
            command, cwd=tmp_path, env=variables, stdout=PIPE, stderr=STDOUT, text=True
        ) as p:
            try:
                yield p
            finally:
                p.terminate()

    return run


async def test_a_new_worker_applies_its_declarations_on_a_released_node(
    start_cluster, released_root, run
):
    cluster = await start_cluster(nodes=1, workers=0, node_program=program(released_root))

    async with Client(cluster.urls) as client:
        with run(REPOSITORY, cluster.urls[0], "worker", "shop"):
            assert await (await client.submit("shop.report", {})).result(timeout=30) is None
            await wait_until(client.schedules)

        assert (await client.queue("images"))["settings"]["max_concurrency"] == 1


async def test_what_the_released_command_has_applied_stays_its_own(
    start_cluster, released_root, run, tmp_path
):
    cluster = await start_cluster(nodes=1, workers=0)
    with run(released_root, cluster.urls[0], "apply", "shop") as applying:
        assert applying.wait() == 0
    (tmp_path / "shop.py").write_text(SOURCE.replace("@yearly", "@daily"))

    for root in (released_root, REPOSITORY):
        with run(root, cluster.urls[0], "worker", "shop", "--burst") as worker:
            assert worker.wait() == 0

    async with Client(cluster.urls) as client:
        (stored,) = await client.schedules()
    assert (stored["cron"], stored["owners"]) == ("@yearly", ["shop"])
