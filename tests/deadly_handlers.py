"""Handlers for `quorate worker`: one kills its worker, one cannot be stopped, one is harmless."""

from __future__ import annotations

import asyncio
import os
import signal
import time
from pathlib import Path
from typing import Any

from quorate import Context, task


@task("deadly")
async def deadly(context: Context) -> None:
    """Kill the whole worker, as a fault in a C library or too little memory would."""
    del context
    os.kill(os.getpid(), signal.SIGKILL)


@task("harmless")
async def harmless(context: Context, seconds: float) -> str:
    """Work for a moment."""
    del context
    await asyncio.sleep(seconds)
    return "done"


@task("stubborn")
def stubborn(context: Context, data: dict[str, Any]) -> None:
    """Work on a thread, which a timeout cannot stop, and note the beginning and the end."""
    del context
    with Path(data["diary"]).open("a", buffering=1) as diary:
        diary.write("began\n")
        time.sleep(data["seconds"])
        diary.write("ended\n")
