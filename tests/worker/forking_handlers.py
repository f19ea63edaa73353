"""Handlers that do what ordinary programs do: fork, print, leak memory."""

from __future__ import annotations

import asyncio
import multiprocessing
import signal
import subprocess
import time

from quorate import Context, StepFailed, task

fork = multiprocessing.get_context("fork")  # This is Python's default on Linux up to 3.13.


@task("everyday.pool")
def pool(_context: Context, numbers: list[int]) -> list[int]:
    # At the end of this block, the pool sends SIGTERM to its processes.
    with fork.Pool(2) as processes:
        return processes.map(abs, numbers)


@task("everyday.has_default_signals")
def has_default_signals(_context: Context) -> bool:
    with fork.Pool(1) as processes:
        return processes.apply(_has_default_signals)


def _has_default_signals() -> bool:
    return (
        signal.getsignal(signal.SIGTERM) is signal.SIG_DFL
        and signal.getsignal(signal.SIGINT) is signal.default_int_handler
        and signal.set_wakeup_fd(-1) == -1
    )


@task("everyday.works", process=True)
def works(context: Context, seconds: float) -> str:
    context.progress("begun")
    time.sleep(seconds)
    return "done"


@task("everyday.runs_program")
def runs_program(context: Context, seconds: float) -> None:
    context.progress("begun")
    subprocess.run(["sleep", str(seconds)], check=True)


@task("everyday.runs_program_in_process", process=True)
def runs_program_in_process(context: Context, seconds: float) -> None:
    context.progress("begun")
    try:
        subprocess.run(["sleep", str(seconds)], check=True)
    except subprocess.CalledProcessError as error:
        raise RuntimeError("the program failed") from error


def sleep_in_program(context: Context, seconds: float) -> None:
    context.progress("begun")
    subprocess.run(["sleep", str(seconds)], check=True)


@task("everyday.runs_program_in_step")
def runs_program_in_step(context: Context, seconds: float) -> None:
    try:
        context.step("convert", sleep_in_program, context, seconds).result()
    except StepFailed:
        context.step("refund", int).result()
        raise


@task("everyday.runs_program_in_group")
async def runs_program_in_group(context: Context, seconds: float) -> None:
    async with asyncio.TaskGroup() as group:
        group.create_task(asyncio.to_thread(sleep_in_program, context, seconds))


@task("everyday.runs_program_that_catches_signals")
def runs_program_that_catches_signals(context: Context, seconds: float) -> None:
    """It exits as ffmpeg does."""
    script = f"trap 'exit 255' TERM; echo; sleep {seconds} > /dev/null & wait"
    with subprocess.Popen(["sh", "-c", script], stdout=subprocess.PIPE) as program:
        program.stdout.readline()
        context.progress("begun")
        raise subprocess.CalledProcessError(program.wait(), script)


@task("everyday.chatters")
def chatters(context: Context) -> None:
    context.progress("begun")
    while True:
        print("x" * 1000)


@task("everyday.prints")
def prints(context: Context, line: str) -> None:
    print(line)
    context.cancelled.wait(60)


@task("everyday.prints_in_process", process=True)
def prints_in_process(_context: Context, line: str) -> None:
    print(line)
    time.sleep(60)
