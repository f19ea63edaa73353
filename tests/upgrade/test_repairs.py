"""No repair gives a step a new key during a rolling upgrade, whichever node gets it."""

import asyncio

import aiohttp
import pytest

from quorate import Client
from quorate.runtime.child_process import QUORATE
from tests.typescript.conftest import project
from tests.typescript.project import Runtime
from tests.upgrade import keyed_workflows
from tests.upgrade.conftest import install
from tests.upgrade.keyed_workflows import keys_of
from tests.upgrade.released import output_of, program
from tests.upgrade.workflows_of_0_3_0 import EFFECTS_VARIABLE
from tests.waiting import wait_until

__all__ = ["project"]

TYPES = ("keyed_charge", "keyed_parent")
CALLS = {
    "retry": lambda client, task: client.retry(task["id"]),
    "dead-letter": lambda client, task: client.retry_dead_letter(task["id"]),
    "filter": lambda client, task: client.retry_tasks(type=task["type"]),
    "dead-letters": lambda client, task: client.retry_dead_letters(type=task["type"]),
    "forward": lambda client, task: client.retry(task["id"], from_step=failed_step(task)),
}


def failed_step(task):
    return "charge#1" if task["type"] == "keyed_charge" else "child#1"


@pytest.fixture
async def mixed(start_released, tmp_path, monkeypatch):
    """The URLs of a new and an old node. The worker is old, so it marks no failure as uncertain."""
    monkeypatch.setenv(EFFECTS_VARIABLE, str(tmp_path / "effects"))
    cluster = await start_released(modules=(keyed_workflows.__name__,))
    await cluster.wait_ready()
    await install(cluster, QUORATE, "node1")
    await cluster.wait_ready()
    return {"new": cluster.urls[0], "old": cluster.urls[1]}


async def count_keys(url, name, repair, types=TYPES):
    """By name, how many keys the three requests of a workflow have, which *repair* mends twice."""
    counts = {}
    async with Client(url) as client:
        for type_ in types:
            own = f"{name}/{type_}"
            handle = await client.submit(type_, own)
            for requests in (2, 3):
                await repair(client, await handle.ended(timeout=60))
                await wait_until(lambda o=own, n=requests: len(keys_of(o)["charge"]) == n, own)
            await handle.result(timeout=60)
            counts[own] = len(set(keys_of(own)["charge"]))
    return counts


def by_post(url, path):
    async def repair(_client, task):
        body = {} if "{id}" in path else {"type": task["type"]}
        async with aiohttp.request("POST", url + path.format(**task), json=body) as response:
            assert response.ok, await response.text()

    return repair


async def test_a_new_client_and_a_new_node_each_keep_the_keys(mixed):
    counts, new = {}, mixed["new"]

    for node, url in mixed.items():
        for name, call in CALLS.items():
            counts |= await count_keys(url, f"{node}/{name}", call)
    for path in ("/tasks/{id}/retry", "/dlq/failed-tasks/{id}/retry", "/tasks/retry", "/dlq/retry"):
        counts |= await count_keys(new, path, by_post(new, path))

    assert counts == dict.fromkeys(counts, 1)


@pytest.mark.integration
async def test_the_command_lines_and_typescript_keep_the_keys(mixed, released_root, project):
    def by_command(command, url, *words):
        return lambda _client, task: output_of(command, *words, task["id"], "--url", url)

    def by_typescript(url, options):
        def repair(_client, task):
            call = f"untyped.handle('{task['type']}', '{task['id']}').retry({options})"
            return asyncio.to_thread(Runtime(project, "node", [url]).evaluate, call)

        return repair

    repairs = {"released": by_command(program(released_root), mixed["new"], "retry")}
    for node, url in mixed.items():
        repairs[f"{node}/command"] = by_command(QUORATE, url, "retry")
        repairs[f"{node}/dlq"] = by_command(QUORATE, url, "dlq", "retry")
        repairs[f"{node}/typescript"] = by_typescript(url, "")
        repairs[f"{node}/forward"] = by_typescript(url, "{ from: 'charge#1' }")
    counts = {}

    for name, repair in repairs.items():
        counts |= await count_keys(mixed["new"], name, repair, TYPES[:1])

    assert counts == dict.fromkeys(counts, 1)
