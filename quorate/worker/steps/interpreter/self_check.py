"""Checks whether this Python's internals are as the other modules of this folder expect.

If they were not, a workflow could skip a compensation without any error. No time passes here.
"""

from __future__ import annotations

import asyncio
import contextvars
import platform
from asyncio import sleep  # A user's test may replace `asyncio.sleep`.

from quorate.client.current_run import current_run
from quorate.worker.context import Context
from quorate.worker.steps.interpreter import blocks
from quorate.worker.steps.interpreter.activity import Activity
from quorate.worker.steps.versions import NEWEST

_LONG_SECONDS = 3_600


async def refusal() -> str | None:
    """Why no workflow may run on this Python and the running event loop, or None if they may."""
    for part, check in (("bytecode", _reads_blocks), ("event loop", _sees_activity)):
        try:
            if await asyncio.Task(check(), context=contextvars.Context()):
                continue
            detail = ""
        except Exception as error:  # noqa: BLE001 - Unknown internals may fail in any way.
            detail = f" ({error!r})"
        python = f"{platform.python_implementation()} {platform.python_version()}"
        return (
            f"this worker cannot run workflows, because the {part} of {python} does not work as"
            f" Quorate expects{detail}: upgrade Quorate, or use a Python that it supports"
        )
    return None


async def _reads_blocks() -> bool:
    """Whether `blocks` tells a `try`, an `except` and a `finally` block apart."""
    task = asyncio.current_task()
    seen: list[tuple[bool, bool]] = []  # For each block: whether it handles, and whether it cleans.

    async def record() -> None:
        frames = [] if task is None else list(blocks.of_task(task))
        seen.append((bool(blocks.handling(frames)), bool(blocks.cleaning(frames))))

    try:
        await record()
        raise LookupError  # noqa: TRY301 - The blocks below are under test.
    except LookupError:
        await record()
    finally:
        await record()
    return seen == [(False, False), (True, False), (False, True)]


async def _sees_activity() -> bool:
    """Whether `Activity` sees the tasks, the timers and the callbacks of a run."""

    async def sleep_in_timeouts() -> None:
        async with asyncio.timeout(-1), asyncio.timeout(_LONG_SECONDS):
            await sleep(_LONG_SECONDS)

    current_run.set(run := Context())
    activity = Activity(asyncio.get_running_loop(), run, NEWEST, is_late=False)
    try:
        inner = asyncio.Task(sleep_in_timeouts())
        outer = asyncio.Task(asyncio.wait([inner], timeout=_LONG_SECONDS))
        try:
            await sleep(0)
            tasks, sleeps = list(activity.tasks), [timer.is_sleep for timer in activity.timers]
        finally:
            before = activity.callbacks
            inner.cancel()
            has_counted = activity.callbacks > before
            await asyncio.gather(inner, outer, return_exceptions=True)
    finally:
        activity.close()
    # The timers are the two timeouts, the sleep, and the timeout of `asyncio.wait`.
    return has_counted and tasks == [inner, outer] and sleeps == [False, False, True, False]
