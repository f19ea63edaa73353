"""A worker process that is stopped by a signal."""

from __future__ import annotations

import asyncio
import os
import sys

import pytest

from quorate.client.client import Client
from quorate.client.handles import Handle
from quorate.testing import MemoryCluster
from tests.conftest import CommandLine
from tests.waiting import wait_until

pytestmark = pytest.mark.faults

END_SECONDS = 30.0


async def until_processing(handle: Handle[object]) -> None:
    async def processing() -> bool:
        return await handle.status() == "processing"

    await wait_until(processing, what="the task to be leased")


PRINTING = """
import asyncio, os
from quorate import task

@task("print_later")
async def print_later(context):
    while os.fstat(1).st_rdev != os.stat(os.devnull).st_rdev:
        await asyncio.sleep(0.05)
    print("nobody reads this", flush=True)
"""


async def test_a_worker_whose_terminal_is_closed_ends_what_it_runs_and_leaves(
    quorate_cluster: MemoryCluster, command_line: CommandLine
) -> None:
    url = quorate_cluster.url
    (command_line.directory / "printing.py").write_text(PRINTING)
    terminal, end = os.openpty()
    # The terminal controls the worker's session, as in a shell. Closing it sends SIGHUP.
    program = "import fcntl, os, sys, termios; fcntl.ioctl(0, termios.TIOCSCTTY, 0)"
    program += "; os.execv(sys.argv[1], sys.argv[1:])"
    command = command_line.command("worker", "printing", "--url", url)
    worker = await asyncio.create_subprocess_exec(
        *(sys.executable, "-c", program, *command),
        cwd=command_line.directory,
        env=command_line.environment,
        stdin=end,
        stdout=end,
        stderr=end,
        start_new_session=True,
    )
    os.close(end)
    async with Client(url) as client:
        handle = await client.submit("print_later", None)
        await until_processing(handle)

        os.close(terminal)
        ended = await handle.ended(timeout=END_SECONDS)
        status = await asyncio.wait_for(worker.wait(), END_SECONDS)

        assert (ended["status"], ended["deliveries"], status) == ("completed", 1, 0)
        assert await client.workers() == []
