"""The handlers of `workers.py`, which gives each test its own copy, folder and queue."""

import asyncio
import ctypes
import os
import subprocess
import sys
import threading
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

from quorate import Context, task

VERSION = "old"

if os.environ.get("WANTS_SELECTOR"):  # As the manual of psycopg advises.
    asyncio.set_event_loop_policy(asyncio.WindowsSelectorEventLoopPolicy())


def _hold() -> str:
    """Wait in a child and a grandchild, until the file `go` exists."""
    waiting = (
        "import os, time; print('holding in', os.getpid(), flush=True)\n"
        "while not os.path.exists('go'): time.sleep(0.05)"
    )
    starting = f"import subprocess, sys; subprocess.run([sys.executable, '-c', {waiting!r}])"
    subprocess.run([sys.executable, "-c", starting], stdout=sys.stdout, check=True)
    return "done"


@task
def hold() -> str:
    return _hold()


@task(process=True)
def hold_in_process() -> str:
    return _hold()


@task
def wait() -> str:
    sys.stderr.write("waiting for go\n")
    while not Path("go").exists():
        threading.Event().wait(0.05)
    return "done"


@task
def identify() -> tuple[int, str]:
    return os.getpid(), VERSION


@task(process=True)
def shout(context: Context, text: str) -> tuple[str, str, int]:
    sys.stdout.write(f"{text}\n")
    return context.step("upper", _upper, text).result(), sys.prefix, os.getpid()


def _upper(text: str) -> str:
    return text.upper()


@task(process=True)
def crash() -> None:
    os._exit(7)


@task
async def name_loop() -> str:
    return type(asyncio.get_running_loop()).__name__


@task
def keep_gil(seconds: int) -> None:
    ctypes.PyDLL("kernel32").Sleep(seconds * 1_000)


@task
def leave_thread() -> None:
    threading.Thread(target=threading.Event().wait, name="left", daemon=False).start()


@task
def use_children() -> list[object]:
    text = subprocess.check_output([sys.executable, "-c", "print('café')"], text=True)
    with ProcessPoolExecutor(1) as pool:
        return [text, *pool.map(abs, [-1])]


@task(process=True)
def use_children_in_process() -> list[object]:
    return use_children()


@task
def say(text: str) -> str:
    for stream in (sys.stdout, sys.stderr):
        print(text, file=stream, flush=True)
    return "said"


@task(process=True)
def say_in_process(text: str) -> str:
    return say(text)
