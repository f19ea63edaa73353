"""A worker process that is stopped by a signal."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager

import pytest

from quorate.client.client import Client
from quorate.client.handles import Handle
from quorate.node.local.cluster import LocalCluster
from tests.conftest import CommandLine
from tests.waiting import wait_until

END_SECONDS = 30.0

StartCluster = Callable[..., Awaitable[LocalCluster]]


@pytest.fixture
async def url(start_cluster: StartCluster) -> str:
    return (await start_cluster(nodes=1, workers=0)).urls[0]


@contextmanager
def worker_process(url: str, *options: str) -> Iterator[subprocess.Popen[bytes]]:
    command = [sys.executable, "-P", "-m", "quorate", "worker", "--url", url, *options]
    with subprocess.Popen(command) as worker:
        try:
            yield worker
        finally:
            worker.kill()


async def until_processing(handle: Handle[object]) -> None:
    async def processing() -> bool:
        return await handle.status() == "processing"

    await wait_until(processing, what="the task to be leased")


@pytest.mark.faults
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT, signal.SIGHUP])
async def test_a_worker_asked_to_stop_ends_what_it_runs_and_leaves(
    url: str, number: signal.Signals
) -> None:
    async with Client(url) as client:
        handle = await client.submit("sleep", 1)
        with worker_process(url) as worker:
            await until_processing(handle)

            worker.send_signal(number)
            ended = await handle.ended(timeout=END_SECONDS)
            status = worker.wait(timeout=END_SECONDS)

        assert (ended["status"], ended["deliveries"], status) == ("completed", 1, 0)
        assert await client.workers() == []


PRINTING = """
import asyncio, os
from quorate import task

@task("print_later")
async def print_later(context):
    while os.fstat(1).st_rdev != os.stat(os.devnull).st_rdev:
        await asyncio.sleep(0.05)
    print("nobody reads this", flush=True)
"""


@pytest.mark.faults
async def test_a_worker_whose_terminal_is_closed_ends_what_it_runs_and_leaves(
    url: str, command_line: CommandLine
) -> None:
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


@pytest.mark.faults
async def test_a_worker_hands_back_what_does_not_end_within_the_drain_time(url: str) -> None:
    async with Client(url) as client:
        handle = await client.submit("sleep", 600)
        with worker_process(url, "--drain-seconds", "0.2") as worker:
            await until_processing(handle)

            worker.terminate()
            status = worker.wait(timeout=END_SECONDS)

        handed_back = await handle.task()
        assert (handed_back["status"], handed_back["attempts"], status) == ("pending", 0, 0)


@pytest.mark.faults
async def test_a_second_ctrl_c_ends_a_worker_at_once(url: str) -> None:
    async with Client(url) as client:
        handle = await client.submit("sleep", 600)
        with worker_process(url, "--drain-seconds", "600") as worker:
            await until_processing(handle)
            worker.terminate()

            async def draining() -> bool:
                worker.send_signal(signal.SIGINT)  # The first ones count as the same request.
                return worker.poll() is not None

            await wait_until(draining, what="the worker to end", timeout_seconds=END_SECONDS)

        assert worker.returncode == -signal.SIGINT
