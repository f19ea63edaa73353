"""Handlers that copy their text to every place that a run can write to."""

import contextlib
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from quorate import Context, GiveUp, Retry, StepFailed, task
from quorate.client.errors import RequestRefused


@task("echo")
async def echo(text: str) -> str:
    return f"{text}-result"


@task("fail", max_attempts=1)
async def fail(text: str) -> None:
    raise GiveUp(f"{text}-error")


@task("pause")
async def pause(text: str) -> None:
    raise Retry(f"{text}-retry", after=3_600, pause="api")


@task("spread")
def spread(context: Context, text: str) -> str:
    context.progress(f"{text}-progress")
    context.emit(f"{text}-output" * 100)
    context.log.warning("%s-log", text)
    workflow.submit(f"{text}-derived")
    with ThreadPoolExecutor() as pool:
        pool.submit(echo.submit, f"{text}-pool").result()
    return f"{text}-large " * 100_000


@task("workflow")
async def workflow(context: Context, text: str) -> None:
    await context.step(f"{text}-step", lambda: f"{text}-saved")
    await context.step("echo", echo, f"{text}-child")
    with contextlib.suppress(StepFailed):
        await context.step("fail", fail, text)
    await context.signal("never")


@task("busy")
def busy(context: Context, text: str) -> str:
    """Submit tasks until the run is cancelled, and a few more."""
    late = 0
    while late < 5:
        late += context.is_cancelled
        context.checkpoint(f"{text}-checkpoint")
        with contextlib.suppress(RequestRefused):
            echo.submit(f"{text}-late")
        time.sleep(0.05)
    return text


@task("long")
def long(text: str, until_file: str) -> None:
    """Ignore a cancellation until a file exists, and then submit the text."""
    while not Path(until_file).exists():
        time.sleep(0.05)
    with ThreadPoolExecutor() as pool, contextlib.suppress(RequestRefused):
        pool.submit(echo.submit, text)
        echo.submit(text)
