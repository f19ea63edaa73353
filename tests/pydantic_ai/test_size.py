"""What an agent stores grows with its calls, and not with their square."""

import secrets
from pathlib import Path

import pytest
from pydantic_ai import UsageLimits

from quorate import Client, task
from tests.pydantic_ai.scripted import Script

pytestmark = pytest.mark.long


def fetch(page: int) -> str:
    return f"{page} {secrets.token_hex(500)}"


@task("read")
async def read(calls: int) -> None:
    """Call the model and a tool in turn. Each request has the whole conversation."""
    turns = [[("fetch", {"page": page})] for page in range(calls // 2)]
    await (
        Script(*turns, "done").agent(fetch).run("go", usage_limits=UsageLimits(request_limit=None))
    )


def stored_bytes(folder):
    """Files may be allocated in advance, so zeros do not count."""
    files = (each for each in folder.rglob("*") if each.is_file())
    return sum(len(each.read_bytes().replace(b"\0", b"")) for each in files)


async def test_ten_times_the_calls_store_ten_times_the_bytes(start_cluster, tmp_path, monkeypatch):
    monkeypatch.chdir(Path(__file__).parents[2])
    cluster = await start_cluster(nodes=1, workers=1, modules=("tests.pydantic_ai.test_size",))
    growth = {}

    async with Client(cluster.urls) as client:
        for calls in (20, 200):
            before = stored_bytes(tmp_path / "node1")
            handle = await client.submit(read, calls)
            await handle.result(timeout=300)
            growth[calls] = stored_bytes(tmp_path / "node1") - before
            assert len(await handle.steps()) == calls + 2

    print(growth)  # noqa: T201 - For `pytest -s`.
    assert growth[20] > 10 * 1000  # The results of the tool are there.
    assert 8 < growth[200] / growth[20] < 11
