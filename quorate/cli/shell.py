"""Runs an operator's shell command with a time limit.

The command stays in this process's group, so that it can ask for a password on the terminal. Its
processes therefore cannot be killed as a group, and are found through their parents instead.
"""

from __future__ import annotations

import asyncio

from quorate.base.errors import QuorateError
from quorate.base.system.processes import kill_tree


class CommandFailed(QuorateError):
    """The command did not end in time, or its exit status was not 0."""


async def execute(command: str, *, timeout_seconds: float) -> None:
    """Run *command* in a shell. Its output goes to the terminal.

    After a timeout or a cancellation, the shell and the processes below it are killed.

    Raises:
        CommandFailed: the command failed or took too long.
    """
    process = await asyncio.create_subprocess_shell(command)
    try:
        async with asyncio.timeout(timeout_seconds):
            status = await process.wait()
    except TimeoutError:
        raise CommandFailed(
            f"the command was killed after {timeout_seconds:g} s;"
            " anything that it started on another host or as another user may still be running"
        ) from None
    finally:
        if process.returncode is None:
            kill_tree(process.pid)
            await process.wait()
    if status != 0:
        raise CommandFailed(f"the command ended with status {status}")
