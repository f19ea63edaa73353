"""A task that is read while it runs fits the steps that are read with it."""

import pytest

from quorate import Client
from quorate.cli.checking.saved_tasks import read_rest

pytestmark = pytest.mark.slow


async def test_a_restart_between_the_task_and_its_steps_brings_its_checkpoint(quorate_cluster):
    async with Client(quorate_cluster.url) as client:
        handle = await client.submit("flow")
        worker_id = (await client.register(steps=True))["worker_id"]

        async def add_step():
            (lease,) = await client.lease(worker_id, wait=30)
            await client.add_steps(handle.id, lease["lease_token"], [{"name": "a#1", "result": 1}])
            return lease["lease_token"]

        token = await add_step()
        task = await client.task(handle.id)
        await client.restart(handle.id, token, checkpoint=7)
        await add_step()

        saved = await read_rest(client, task, await client.steps_page(handle.id))

    assert saved.lease()["progress"] == {"checkpoint": 7}
