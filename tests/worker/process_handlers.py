"""Handlers that run in processes. They have their own file because the processes import it."""

from __future__ import annotations

import multiprocessing
import os
import signal
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

from quorate.worker.context import Context, GiveUp
from quorate.worker.retry import Retry
from quorate.worker.tasks import task


@task("processes.where", process=True)
def where(_context: Context, _data: object) -> int:
    return os.getpid()


@task("processes.leaks", process=True)
def leaks(_context: Context, size_bytes: int) -> int:
    _leaked.append(b"x" * size_bytes)
    return os.getpid()


_leaked: list[bytes] = []


@task("processes.tell", process=True)
def tell(context: Context, steps: int) -> list[object]:
    for step in range(steps):
        context.progress(step)
    context.checkpoint({"row": steps})
    return [context.task_id, context.type, context.attempt, context.last_checkpoint]


@task("processes.remembered", process=True)
def remembered(context: Context, _data: object) -> None:
    _earlier.append(context)


@task("processes.haunted", process=True)
def haunted(context: Context, _data: object) -> None:
    (earlier,) = _earlier
    earlier.progress("not of this run")
    earlier.checkpoint("not of this run")
    context.progress("of this run")


_earlier: list[Context] = []  # Contexts of earlier runs, which a thread may still use.


@task("processes.broken", process=True)
def broken(_context: Context, message: str) -> None:
    raise ValueError(message)


@task("processes.hopeless", process=True)
def hopeless(_context: Context, message: str) -> None:
    raise GiveUp(message)


@task("processes.ends_early", process=True)
def ends_early(_context: Context, rows: list[int]) -> int:
    return next(iter(rows))


@task("processes.exits", process=True)
def exits(_context: Context, status: int) -> None:
    sys.exit(status)


@task("processes.dies", process=True)
def dies(_context: Context, number: int) -> None:
    os.kill(os.getpid(), number)


@task("processes.dies_as_parent", process=True)
def dies_as_parent(_context: Context, number: int) -> None:
    multiprocessing.get_context("fork").Process(target=time.sleep, args=(600,)).start()
    os.kill(os.getpid(), number)


@task("processes.vanishes", process=True)
def vanishes(_context: Context, status: int) -> None:
    os._exit(status)


@task("processes.unspeakable", process=True)
def unspeakable(_context: Context, _data: object) -> Any:
    return object()


@task("processes.hangs", process=True)
def hangs(_context: Context, path: str) -> None:
    """Hang with a child process and ignore SIGTERM; write both process ids to the file."""
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    child = subprocess.Popen([sys.executable, "-c", "import time; time.sleep(600)"])
    written = Path(path).with_suffix(".new")
    written.write_text(f"{os.getpid()} {child.pid}")
    written.rename(path)
    while True:
        time.sleep(1)


@task("hang", process=True)
def hang(context: Context, _data: object) -> None:
    context.progress("begun")
    time.sleep(60)


class OutOfStock(Exception):
    """An exception as users write them."""

    def __init__(self, article: str) -> None:
        super().__init__(f"no {article} left")
        self.article = article
        self.left = 0


def order(article: str) -> None:
    """Fail for every order."""
    stock: dict[str, int] = {}
    try:
        stock[article] -= 1
    except KeyError as error:
        raise OutOfStock(article) from error


@task("order.process", process=True, max_attempts=1)
def order_in_a_process(_context: Context, article: str) -> None:
    order(article)


@task("processes.infers", process=True)
def infers(_context: Context, is_bad: bool) -> int:
    """Like a model on a GPU, whose first bad input makes all later calls fail."""
    _bad_inputs.extend([True] * is_bad)
    if _bad_inputs:
        raise RuntimeError("device-side assert triggered")
    return os.getpid()


_bad_inputs: list[bool] = []


@task("processes.raises", process=True)
def raises(_context: Context, what: str) -> int:
    if what:
        raise {"error": ValueError(), "final": GiveUp(), "snooze": Retry(counts=False)}[what]
    return os.getpid()
