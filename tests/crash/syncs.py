"""Makes the syncs of a running process fail or take long, with strace."""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
import signal

from tests.crash.conftest import skip_out_loud


def failing_sync(pid, *, after):
    """Make the process's fdatasync call number *after*, counted from now, fail with EIO."""
    return _injected(pid, f"error=EIO:when={after}")


def slow_syncs(pid, *, seconds):
    """Make each fdatasync call of the process take *seconds* longer."""
    return _injected(pid, f"delay_exit={round(seconds * 1_000_000)}")


@contextlib.asynccontextmanager
async def _injected(pid, fault):
    if shutil.which("strace") is None:
        skip_out_loud("strace is not installed")
    strace = await asyncio.create_subprocess_exec(
        *("strace", "-f", "-p", str(pid), "-o", os.devnull, "-e", "trace=fdatasync"),
        *("-e", f"inject=fdatasync:{fault}"),
        stderr=asyncio.subprocess.PIPE,
    )
    try:
        said = (await strace.stderr.readline()).decode()
        if "attached" not in said:
            await strace.wait()
            skip_out_loud(f"strace cannot attach: {said.strip()}")
        yield
    finally:
        if strace.returncode is None:
            strace.send_signal(signal.SIGTERM)
        await strace.communicate()
