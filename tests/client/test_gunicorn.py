"""A web application under gunicorn that has used its client before gunicorn forks the workers."""

from __future__ import annotations

import asyncio
import sys
from pathlib import Path

import aiohttp
import pytest

from tests.ports import next_port
from tests.waiting import wait_until

APPLICATION = """
import os
from quorate import BlockingClient

client = BlockingClient(os.environ["NODES"])
client.submit("echo", "before the fork").result(timeout=30)

def application(environment, start_response):
    result = client.submit("echo", f"from {os.getpid()}").result(timeout=30)
    start_response("200 OK", [("Content-Type", "text/plain")])
    return [result.encode()]
"""


@pytest.mark.parametrize(
    "kind",
    [
        pytest.param("sync", marks=pytest.mark.long),
        pytest.param("gthread", marks=pytest.mark.long),
        pytest.param("gevent", marks=pytest.mark.long),
    ],
)
async def test_each_worker_of_gunicorn_uses_the_client_of_its_parent(
    small_cluster: list[str], tmp_path: Path, kind: str
) -> None:
    (tmp_path / "shop.py").write_text(APPLICATION)
    url = f"http://127.0.0.1:{next_port()}"
    options = ["--preload", "--workers", "2", "--worker-class", kind, "--bind", url[7:]]
    command = [sys.executable, "-m", "gunicorn", *options, "--env", f"NODES={small_cluster[0]}"]
    process = await asyncio.create_subprocess_exec(*command, "shop", cwd=tmp_path)
    answers = set()

    async def both_have_answered() -> bool:
        try:
            async with aiohttp.ClientSession() as http, http.get(url) as answer:
                assert answer.status == 200
                answers.add(await answer.text())
        except aiohttp.ClientConnectionError:
            assert process.returncode is None
        return len(answers) == 2

    try:
        await wait_until(both_have_answered, what="both workers")
    finally:
        process.terminate()

    assert await process.wait() == 0
