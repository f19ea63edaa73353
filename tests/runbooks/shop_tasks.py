"""Handlers for the chart's workers, which get this file from a ConfigMap."""

import asyncio
import ctypes
import socket

from quorate import task


@task("report", queue="reports")
async def report(seconds: float) -> str:
    await asyncio.sleep(seconds)
    return socket.gethostname()


@task("freeze", timeout=1, max_attempts=1)
def freeze() -> None:
    while True:
        ctypes.PyDLL(None).sleep(3_600)  # It keeps the GIL.
