"""At each point, a simulated crash leaves the same effects as SIGKILL for a real worker."""

import asyncio
import os
import signal
import sys
from pathlib import Path

import pytest

from quorate import Client, Worker, WorkerSettings
from quorate.client.defaults import cluster_of_test
from quorate.testing import MemoryCluster
from quorate.testing.crashes.points import Point
from quorate.testing.crashes.sources import Sources
from quorate.testing.crashes.trial import Scope, Trial
from tests.manual.pages import ROOT
from tests.testing.crashes import pairs, victim, world
from tests.waiting import wait_until
from tests.worker.short_leases import ShortLeaseNode

pytestmark = pytest.mark.faults

SCOPE = Scope(Sources(Path(__file__), Path(__file__).parent, exclude=[world]))
# One handler for each thing that a crash leaves behind: a call, a transaction, a task and a step.
HANDLERS = [
    pairs.charge_without_key,
    pairs.two_transactions,
    pairs.submit_without_key,
    pairs.mail_between_steps,
]


def effects():
    with world.transaction() as database:
        found = sorted(kind for (kind,) in database.execute("SELECT kind FROM effects"))
        database.execute("DELETE FROM effects")
    return found


def simulated(handler, point):
    with Trial(SCOPE, point) as trial, MemoryCluster() as cluster:
        cluster.serve(handler, pairs.follow_up)
        handler.submit()
        cluster.run_until_idle()
    return trial.visits, effects()


async def killed(handler, place, url):
    with cluster_of_test(url):
        await asyncio.to_thread(handler.submit)
        command = (sys.executable, "-m", victim.__name__, place)
        environment = os.environ | {"QUORATE_URL": url}
        process = await asyncio.create_subprocess_exec(*command, cwd=ROOT, env=environment)
        try:
            assert await asyncio.wait_for(process.wait(), 60) == -signal.SIGKILL
        finally:
            if process.returncode is None:
                process.kill()
        survivor = Worker(victim.HANDLERS, WorkerSettings(urls=url))
        running = asyncio.create_task(survivor.run())
        async with Client(url) as client:

            async def have_all_completed():
                return {each["status"] async for each in client.tasks()} == {"completed"}

            await wait_until(have_all_completed)
        survivor.stop()
        await running
    return effects()


@pytest.mark.parametrize("handler", HANDLERS, ids=lambda each: each.__name__)
async def test_a_kill_and_its_imitation_have_the_same_effects(handler, tmp_path, monkeypatch):
    monkeypatch.setenv(world.DIRECTORY, str(tmp_path))
    places, _ = await asyncio.to_thread(simulated, handler, None)
    imitated = {e: (await asyncio.to_thread(simulated, handler, Point(e)))[1] for e in places}

    with ShortLeaseNode(1.5) as node:
        real = {each: await killed(handler, each, node.url) for each in places}

    assert len(real) >= 3
    assert imitated == real
