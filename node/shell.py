"""Runs an operator's shell command with a time limit.

The command stays in this process's group, so that it can ask for a password on the terminal. Its
processes therefore cannot be killed as a group, and are found through their parents instead.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import subprocess
from collections import defaultdict

from quorate.cluster.errors import QuorateError

_LIST_PROCESSES = ("ps", "-A", "-o", "pid=", "-o", "ppid=")  # These options are part of POSIX.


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
            _kill_tree(process.pid)
            await process.wait()
    if status != 0:
        raise CommandFailed(f"the command ended with status {status}")


def _kill_tree(root: int) -> None:
    """Kill parents before their children, so that no script continues with its next command."""
    children = _children()
    left = [root]
    while left:
        pid = left.pop()
        left += children.pop(pid, ())
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.kill(pid, signal.SIGKILL)


def _children() -> dict[int, list[int]]:
    """Map each process id to the ids of its children. The map is empty if the host has no `ps`."""
    children: dict[int, list[int]] = defaultdict(list)
    with contextlib.suppress(OSError):
        listed = subprocess.run(_LIST_PROCESSES, capture_output=True, text=True, check=False)  # noqa: S603 - A fixed command.
        for line in listed.stdout.splitlines():
            pid, parent = map(int, line.split())
            children[parent].append(pid)
    return children
