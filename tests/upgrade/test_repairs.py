"""A repair by today's TypeScript client gives a step no new key on a node of the last release."""

import asyncio

import pytest

from quorate import Client
from tests.typescript.conftest import project
from tests.typescript.project import Runtime
from tests.upgrade import keyed_workflows
from tests.upgrade.keyed_workflows import keys_of
from tests.upgrade.workflows_of_0_3_0 import EFFECTS_VARIABLE

__all__ = ["project"]

pytestmark = pytest.mark.long


async def test_typescript_keeps_the_keys_also_if_it_names_a_step(
    start_released, project, tmp_path, monkeypatch
):
    monkeypatch.setenv(EFFECTS_VARIABLE, str(tmp_path / "effects"))
    cluster = await start_released(nodes=1, modules=(keyed_workflows.__name__,))
    await cluster.wait_ready()
    runtime = Runtime(project, "node", cluster.urls)

    async with Client(cluster.urls) as client:
        task_id = (await client.submit("keyed_charge", "order")).id
        for options in ("", "{ from: 'charge#1' }"):
            await client.handle(task_id).ended(timeout=60)
            call = f"untyped.handle('keyed_charge', '{task_id}').retry({options})"
            await asyncio.to_thread(runtime.evaluate, call)
        await client.handle(task_id).result(timeout=60)

    first, *later = keys_of("order")["charge"]
    assert later == [first, first]
