"""A nearly full cluster on small disks, and the runbook that a test is marked with."""

import asyncio
import secrets

import pytest

from tests.crash.conftest import skip_out_loud
from tests.crash.disks import why_not
from tests.runbooks import pages
from tests.runbooks.site import Site

DATA_BYTES = 200_000
# The share of the room for tasks up to which each queue is filled. At 87.5 %, tasks are evicted.
SHARES = {"waiting": 0.15, "reports": 0.45, "dead": 0.82}


class Tasks:
    """What the cluster has acknowledged: the status and the data of each task."""

    def __init__(self, site):
        self._site = site
        self.known = {}

    async def fill(self):
        view = await self._site.settled()
        count = 0
        for queue, share in SHARES.items():
            more = int(share * view["stored_bytes_max"] / (DATA_BYTES + 2_000)) - count
            await self.add(queue, more)
            count += more
        view = await self._site.settled()
        assert 0.8 < view["stored_bytes"] / view["stored_bytes_max"] < 0.875

    async def add(self, queue, count):
        """Add tasks that wait, complete or fail, as the queue's name says."""
        status = {"waiting": "pending", "reports": "completed", "dead": "failed"}[queue]
        async with self._site.client() as client:
            worker = await client.register(queues=[queue], slots=1)
            for _ in range(count):
                data = secrets.token_hex(DATA_BYTES // 2)
                handle = await client.submit("job", data, queue=queue)
                self.known[handle.id] = status, data
                if status == "pending":
                    continue
                (task,) = await client.lease(worker["worker_id"], wait=30)
                if status == "failed":
                    await client.fail(task["id"], task["lease_token"], "broken", retry=False)
                else:
                    await client.complete(task["id"], task["lease_token"])

    def forget(self, status):
        self.known = {id_: each for id_, each in self.known.items() if each[0] != status}

    async def check(self):
        """Every running node has every task, and all its data on its own disk."""
        await self._site.settled()
        await asyncio.gather(*map(self._check_on, self._site.running))

    async def _check_on(self, host):
        async with host.client() as client:
            found = {id_: await client.task(id_) for id_ in self.known}
            assert (await client.cluster())["missing_bodies"] == 0
        assert {id_: (task["status"], task["data"]) for id_, task in found.items()} == self.known


class Runbook:
    """The scripts of one section of the manual."""

    def __init__(self, site, name):
        self._site = site
        self._scripts = pages.scripts(name)
        self.blocks = pages.blocks(name)
        self.unused = set(self._scripts)

    def script(self, words):
        """The first script that contains these words."""
        found = next(each for each in self._scripts if words in each)
        self.unused.discard(found)
        return found

    async def run(self, words, **options):
        return await self._site.run(self.script(words), **options)


@pytest.fixture
async def site(tmp_path):
    if reason := why_not(loop=False):
        skip_out_loud(reason)
    site = Site(tmp_path)
    try:
        await site.open()
        yield site
    finally:
        await site.close()


@pytest.fixture
async def tasks(site):
    tasks = Tasks(site)
    await tasks.fill()
    return tasks


@pytest.fixture
def runbook(site):
    """Opens a section of the manual. The test must run each of its scripts."""
    opened = []

    def open_(name):
        opened.append(Runbook(site, name))
        return opened[-1]

    yield open_
    assert [script for each in opened for script in each.unused] == []
