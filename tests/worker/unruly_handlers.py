"""Handlers that freeze their worker or start processes. They write the ids of these into files."""

import asyncio
import ctypes
import multiprocessing
import os
import subprocess
import sys
from pathlib import Path

from quorate import task

# The id is that of a grandchild. No variable shows where it comes from.
SCRIPT = "env -i sleep 600 & echo $! > {}; wait; touch continued"


@task("pid")
def pid():
    return os.getpid()


@task("pid_if_imported")
def pid_if_imported(module):
    return module in sys.modules and os.getpid()


@task("wait")
def wait(pipe):
    return Path(pipe).read_text()


@task("freeze")
def freeze(pipe):
    """Hold the GIL from when the test opens the named pipe until it closes it."""
    with Path(pipe).open() as opened:
        Path("frozen").write_text(f"{os.getpid()}\n")
        ctypes.PyDLL(None).read(opened.fileno(), ctypes.create_string_buffer(1), 1)


@task("touch")
def touch(file):
    Path(file).touch()


@task("plain")
def plain(file):
    subprocess.run(["sh", "-c", SCRIPT.format(file)], check=False)
    Path("continued").touch()


@task("in_process", process=True)
def in_process(file):
    _run_script(file)


@task("in_own_group", process=True)
def in_own_group(file):
    """As the program `timeout` does."""
    subprocess.run(["sh", "-c", SCRIPT.format(file)], process_group=0, check=False)


@task("impatient", process=True)
def impatient(file):
    """Leaves what `subprocess.run` leaves at its timeout: the child of a shell that is gone."""
    subprocess.run(["sh", "-c", SCRIPT.format(file).partition("; wait")[0]], check=True)
    raise subprocess.TimeoutExpired("sh", 1)


@task("awaiting")
async def awaiting(file):
    await asyncio.to_thread(_run_script, file)


@task("forking")
def forking(file):
    process = multiprocessing.Process(target=_run_script, args=(file,))
    process.start()
    process.join()


@task("pooling")
def pooling(file):
    with multiprocessing.Pool(2) as pool:
        pool.map(abs, range(1_000), chunksize=1)  # Now the idle process holds the queue's lock.
        pool.apply(_run_script, (file,))


@task("background")
def background(has_session):
    return subprocess.Popen(["sleep", "600"], start_new_session=has_session).pid


@task("orphans")
def orphans(count):
    return subprocess.call(["sh", "-c", "true & " * count + "exit 3"])


def _run_script(file):
    subprocess.run(["sh", "-c", SCRIPT.format(file)], check=False)
