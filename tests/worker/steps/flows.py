"""Workflows with plain handlers, which run on threads and in processes."""

from __future__ import annotations

import asyncio
import os
import signal
from concurrent.futures import ThreadPoolExecutor
from contextvars import ContextVar
from pathlib import Path
from threading import Event, get_ident

from quorate import Context, GiveUp, StepFailed, task
from tests.worker.steps.trail import note, noted

# A replay may run on another thread, so the thread cannot be an input of a step.
THREAD: ContextVar[int] = ContextVar("thread")


@task("double")
async def double(number: int) -> int:
    return 2 * number


async def triple(number: int) -> int:
    return 3 * number


@task("everything", process=True)
def everything(context: Context, trail: str) -> list:
    try:
        context.step("boot", note, trail, "boot").result()
        numbers = context.all(
            [context.step("n", double, 1), context.step("n", triple, 1), context.step("n", abs, -4)]
        ).result()
        winner = context.first(context.signal("go", str), context.sleep("late", 60)).result()
        THREAD.set(get_ident())
        is_own_thread = context.step("use", lambda: get_ident() == THREAD.get()).result()
        return [numbers, winner.result(), is_own_thread]
    finally:
        context.step("stop", note, trail, "stop").result()


@task("saga", process=True)
def saga(context: Context, trail: str, how: str) -> None:
    def charge():
        note(trail, "charge")
        if how == "hangs":
            context.cancelled.wait(30)
        elif how == "declined":
            raise GiveUp("declined") if noted(trail).count("charge") == 2 else OSError("offline")

    try:
        context.step("charge", charge).result()
        context.sleep("rest", 60).result()
    except (StepFailed, asyncio.CancelledError):
        context.step("undo", double, 0).result()
        context.step("release", lambda: note(trail, f"release:{context.is_cancelled}")).result()
        raise


@task("counter", process=True)
def counter(context: Context) -> list:
    keys = [
        *(context.last_checkpoint or []),
        context.step("key", lambda: context.step_key).result(),
    ]
    if len(keys) < 3:
        context.restart(keys)
    return [len(set(keys)), *context.all(context.dependencies).result()]


@task("threads", process=True)
def threads(context: Context) -> list:
    def branch(name):
        context.sleep(f"rest {name}", 60).result()
        return context.step(f"upper {name}", name.upper).result()

    with ThreadPoolExecutor(2) as pool:
        return list(pool.map(branch, "ab"))


@task("mistyped")
def mistyped() -> int:
    return "many"


@task("mistyped_in_process", process=True)
def mistyped_in_process() -> int:
    return "many"


@task("troubled", process=True, max_attempts=2)
def troubled(context: Context, trail: str, how: str) -> None:
    def charge():
        note(trail, "charge")
        note(f"{trail}.pids", str(os.getpid()))
        if how == "dies":
            os.kill(os.getpid(), signal.SIGKILL)
        Event().wait()

    def release():
        is_alive = any(Path(f"/proc/{pid}").exists() for pid in noted(f"{trail}.pids"))
        note(trail, "overlap" if is_alive else "release")

    context.step("reserve", int).result()
    try:
        step = context.step("charge", charge)
        (step.using(timeout=0.2) if how == "is slow" else step).result()
    except (StepFailed, asyncio.CancelledError):
        context.step("release", release).result()
        raise


@task("flows.renamed", process=True, renamed_steps={"pay": "charge"})
def renamed_in_process(context):
    before = context.patched("before").result()
    charged = context.step("charge", lambda: "new").result()
    context.signal("go").result()
    return [charged, before, context.patched("after").result()]


@task("flows.submitting", process=True)
def submitting_in_process(context):
    context.step("first", int).result()
    double.submit(1)
    context.sleep("rest", 0).result()
