"""The last release's workers, in Python and in TypeScript, work through a rolling upgrade."""

import asyncio
import itertools
import time
from collections import Counter

import pytest

from quorate import Client
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.runtime.child_process import QUORATE
from tests.typescript import node_handlers
from tests.typescript.project import Project, Runtime
from tests.upgrade.conftest import install
from tests.upgrade.released import LAST, output_of, unpack
from tests.waiting import wait_until

pytestmark = pytest.mark.long

CALLERS = 4  # For each worker.
TASKS_IN_PHASE = 100  # Each worker must complete this many more before the upgrade goes on.


class Load:
    """Callers that each submit a task, check its result, and submit the next one."""

    def __init__(self, client):
        self.client, self.is_over = client, False
        self.ids, self.completed, self.longest_seconds = [], Counter(), 0.0

    async def call(self, worker, caller):
        for number in itertools.takewhile(lambda _: not self.is_over, itertools.count()):
            text, began = f"{caller} {number}", time.monotonic()
            if worker == "Python":
                handle, expected = await self.client.submit("echo", text), text
            else:
                handle = await self.client.submit(node_handlers.reverse, text.encode())
                expected = text.encode()[::-1]
            self.ids.append(handle.id)
            assert await handle.result(timeout=120) == expected
            self.completed[worker] += 1
            self.longest_seconds = max(self.longest_seconds, time.monotonic() - began)

    async def phase(self):
        wanted = self.completed + Counter(Python=TASKS_IN_PHASE, TypeScript=TASKS_IN_PHASE)
        await wait_until(lambda: self.completed >= wanted, "both workers", timeout_seconds=120)


@pytest.fixture
def typescript(released_root, tmp_path_factory):  # noqa: ARG001 - It skips a clone without history.
    project = Project(tmp_path_factory.mktemp("typescript"))
    project.build(unpack(LAST, tmp_path_factory.mktemp("whole"), (".",)))
    return project


async def test_no_task_is_lost_while_three_nodes_are_upgraded_one_at_a_time(
    typescript, start_released, report
):
    cluster = await start_released(nodes=3)
    leader = await cluster.wait_ready()

    with Runtime(typescript, "node", cluster.urls).running("node_worker") as worker:
        async with Client(cluster.urls) as client:
            load = Load(client)
            async with asyncio.TaskGroup() as group:
                for each in itertools.product(("Python", "TypeScript"), range(CALLERS)):
                    group.create_task(load.call(*each))
                await load.phase()
                for node in sorted(cluster.places, key=leader.__ne__):  # The leader goes first.
                    await install(cluster, QUORATE, node)
                    await cluster.wait_ready()
                    await load.phase()
                await output_of(QUORATE, "cluster", "upgrade", "--url", cluster.urls[0])
                await load.phase()
                load.is_over = True
            stored = [each async for each in client.tasks()]
        assert (worker.poll(), cluster.is_running("old")) == (None, True)

    repeated = sum(each["deliveries"] > 1 for each in stored)
    report(f"{dict(load.completed)}, {repeated} repeated, longest {load.longest_seconds:.1f} s")
    assert sorted(each["id"] for each in stored) == sorted(load.ids)
    assert {each["status"] for each in stored} == {"completed"}
    assert {(await cluster.view(node))["rules"] for node in cluster.places} == {NEWEST_VERSION}
