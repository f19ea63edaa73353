"""If clients would exceed a node's open-file limit, the node refuses some and keeps running."""

from __future__ import annotations

import asyncio
import contextlib
import resource
import subprocess
import sys
from collections.abc import Iterator

import aiohttp
import pytest

from quorate.client.client import Client
from tests.conftest import CommandLine
from tests.ports import next_port

FILES_MAX = 512
CLIENTS = 600
TASK = "x" * 500_000

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the limits of macOS differ")


@contextlib.contextmanager
def limited_node(command_line: CommandLine) -> Iterator[tuple[str, subprocess.Popen[str]]]:
    """A node that may open at most FILES_MAX files. Its soft limit is lower at the start."""
    http = f"127.0.0.1:{next_port()}"
    options = ("--id", "node1", "--cluster", f"node1=127.0.0.1:{next_port()}", "--http", http)
    node = command_line.command("node", *options, "--data", "data", "--snapshot-bytes", "1000000")
    limits = f'ulimit -Sn 128 && ulimit -Hn {FILES_MAX} && exec "$0" "$@"'
    log = command_line.directory / "log"
    with log.open("w") as output:
        process = subprocess.Popen(
            ["sh", "-c", limits, *node],
            cwd=command_line.directory,
            env=command_line.environment,
            stderr=output,
            text=True,
        )
        try:
            yield f"http://{http}", process
        finally:
            process.terminate()
            process.wait(timeout=60)


@pytest.mark.long
async def test_idle_clients_leave_files_for_the_log(command_line: CommandLine) -> None:
    with limited_node(command_line) as (url, process):
        async with Client(url) as client, contextlib.AsyncExitStack() as stack:
            await client.submit("noop", None)
            port = int(url.rpartition(":")[2])
            for _ in range(CLIENTS):
                with contextlib.suppress(ConnectionError):
                    _reader, writer = await asyncio.open_connection("127.0.0.1", port)
                    stack.callback(writer.close)

            for _ in range(10):  # Ten of these tasks fill more than one log file.
                await client.submit("noop", TASK)

            assert resource.prlimit(process.pid, resource.RLIMIT_NOFILE) == (FILES_MAX, FILES_MAX)
            async with aiohttp.ClientSession(url) as http, http.get("/tasks") as refused:
                problem = await refused.json(content_type=None)
        assert process.poll() is None

    assert (refused.status, problem["code"]) == (503, "connections_full")
    log = (command_line.directory / "log").read_text()
    assert log.count("refusing new connections") == 1
