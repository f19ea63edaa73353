"""A real cluster runs a function without annotations, whichever way it is submitted."""

from __future__ import annotations

import asyncio

import aiohttp
import pytest

from quorate import Client
from tests.worker.plain_handlers import add


@pytest.mark.slow
async def test_python_http_and_the_command_line_can_submit_add(start_cluster, command_line):
    cluster = await start_cluster(nodes=1, workers=1, modules=(add.__module__,))
    (url,) = cluster.urls
    body = {"type": "add", "data": {"x": 3, "y": 4}}

    async with Client(url) as client, aiohttp.ClientSession() as http:
        handles = [await client.submit(add, 1, 2)]
        async with http.post(f"{url}/tasks", json=body) as response:
            handles.append(client.handle((await response.json())["id"]))
        results = [await each.result(timeout=60) for each in handles]
    for task in (("add", '{"x": 5, "y": 6}'), ("welcome", '{"address": "Ann"}')):
        done = await asyncio.to_thread(command_line.run, "submit", *task, "--wait", "--url", url)
        results.append(done.stdout.strip().strip('"'))

    assert results == [3, 7, "11", "Hello Ann"]
