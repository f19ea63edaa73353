"""The declarations of workers during a rolling upgrade from the last release."""

from __future__ import annotations

import json
import sys
from contextlib import contextmanager
from subprocess import PIPE, STDOUT, Popen

import pytest

from quorate import Client
from quorate.client.errors import RequestRefused
from quorate.protocol.wire.ids import new_id
from tests.upgrade.conftest import install
from tests.upgrade.released import REPOSITORY, program
from tests.waiting import wait_until

pytestmark = pytest.mark.integration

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


async def test_a_running_worker_applies_its_declarations_only_after_the_upgrade(
    start_cluster, released_root, run
):
    cluster = await start_cluster(nodes=1, workers=0, node_program=program(released_root))

    async with Client(cluster.urls) as client:
        with run(REPOSITORY, cluster.urls[0], "worker", "shop") as worker:
            said = next(line for line in worker.stdout if "cluster upgrade" in line)
            assert await (await client.submit("shop.report", {})).result(timeout=30) is None
            await install(cluster, program(REPOSITORY), *cluster.places)
            await cluster.wait_ready()
            for fields in ({"only_if_missing": True}, {"worker": new_id()}):
                with pytest.raises(RequestRefused) as refused:
                    await client.call("set_queue", {"name": "images", "weight": 2, **fields})
                assert refused.value.code == "upgrade_pending"
            before = await client.schedules()
            await client.call("upgrade_cluster")
            await wait_until(client.schedules)

        assert (before, "`quorate apply shop`" in said) == ([], True)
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


BREAKS = """
from quorate import Queue, schedule, task

@schedule("@yearly", catch_up="all")
@task(queue=Queue("images", max_concurrency=1), max_attempts=1)
def report(): pass

@schedule("@yearly", catch_up="all", overlap="allow")
@task
async def fetch(): pass
"""


@pytest.mark.parametrize("is_released", [True, False])
async def test_a_check_names_the_breaks_only_before_the_upgrade(
    start_cluster, released_root, run, tmp_path, is_released
):
    node_program = program(released_root if is_released else REPOSITORY)
    cluster = await start_cluster(nodes=1, workers=0, node_program=node_program)
    async with Client(cluster.urls) as client:
        await client.call("set_queue", {"name": "images", "max_concurrency": 5})
    (tmp_path / "shop.py").write_text(BREAKS)

    with run(REPOSITORY, cluster.urls[0], "check", "shop", "--json") as checking:
        findings = json.loads(checking.stdout.read())["findings"]
        assert checking.wait() == 0

    found = sorted(
        (each["of"], *each["examples"]) for each in findings if each["kind"] == "upgrade"
    )
    assert found == is_released * [
        ("cluster", "UPGRADING.md"),
        ("handler", "shop.fetch"),
        ("handler", "shop.report"),
        ("queue", "images"),
        ("schedule", "shop.report"),
    ]
