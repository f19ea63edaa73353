"""An operator's shell command: nothing of it runs on after it was given up."""

from __future__ import annotations

import asyncio
import os
import select
from pathlib import Path

import pytest

from quorate.cli.shell import CommandFailed, execute

pytestmark = pytest.mark.slow


async def test_a_command_that_takes_too_long_is_an_error() -> None:
    with pytest.raises(CommandFailed, match=r"killed after 0\.01 s"):
        await execute("exec tail -f /dev/null", timeout_seconds=0.01)


async def test_the_scripts_that_a_command_started_are_killed_with_it(tmp_path: Path) -> None:
    pipe, never = tmp_path / "pipe", tmp_path / "never"
    os.mkfifo(pipe)
    os.mkfifo(never)
    # The inner shell keeps the pipe open for as long as it runs.
    command = f"sh -c 'exec > {pipe}; echo running; read never < {never}'; true"
    running = asyncio.create_task(execute(command, timeout_seconds=60))

    with await asyncio.to_thread(pipe.open, "rb", buffering=0) as output:
        assert await asyncio.to_thread(output.readline) == b"running\n"
        running.cancel()
        await asyncio.wait([running])
        has_ended = bool(select.select([output], [], [], 10)[0])

    os.close(os.open(never, os.O_RDWR))  # End the inner shell if it has survived.
    assert has_ended
