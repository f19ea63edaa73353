"""Puts the process of a worker command under the watch of `session/watchdog.py`.

A `Worker` inside another program does not use it.
"""

from __future__ import annotations

import asyncio
import faulthandler
import os
import signal
from pathlib import Path

from quorate.base.errors import ConfigurationError
from quorate.base.system.descendants import descendants_of
from quorate.base.system.files import memory_file
from quorate.base.system.processes import end_descendants_at_exit
from quorate.base.system.signals import handle_last, keep_from_forks
from quorate.base.system.volumes import describe_error
from quorate.logs import wants_json
from quorate.runtime.terminal import escaped
from quorate.worker.processes.process_exit import kill_descendants
from quorate.worker.session import watch_board
from quorate.worker.session.watch_board import TICK_SECONDS, Watch, open_board
from quorate.worker.session.watchdog import open_liveness_file


def create_liveness_file(path: Path) -> str:
    """Return its absolute path, or raise `ConfigurationError`."""
    try:
        os.close(open_liveness_file(str(path)))
    except OSError as error:
        message = f"--liveness-file {path} cannot be used: {describe_error(error)}"
        raise ConfigurationError(message) from None
    return str(path.absolute())


def watch_process(name: str, *, kills_when_frozen: bool, liveness_file: str | None) -> None:
    """Give each later heartbeat process a watchdog. Call this before handlers are imported."""
    faulthandler.enable(2)  # Otherwise a segmentation fault leaves no trace.
    end_descendants_at_exit()
    watch = Watch(
        descriptor=memory_file("quorate-watch"),
        name=escaped(name),
        logs_json=wants_json(),
        kills_when_frozen=kills_when_frozen,
        liveness_file=liveness_file,
        # A script may have started a proxy or `tee`, and then the worker with `exec`.
        spared=list(descendants_of([os.getpid()])),
    )
    open_board(watch)


async def keep_ticking() -> None:
    """Show that the event loop responds, until this is cancelled."""
    while board := watch_board.current:
        board.tick()
        await asyncio.sleep(TICK_SECONDS)


def end_at_next_interrupt() -> None:
    """Let SIGINT end this process at once, with its descendants."""
    if board := watch_board.current:
        # `_end` needs the GIL. If it cannot run, the note in the file alerts the watchdog.
        handle_last(signal.SIGINT, _end, board.watch.descriptor)
        keep_from_forks()


def _end(number: int, _frame: object) -> None:
    signal.signal(number, signal.SIG_DFL)
    kill_descendants()
    os.kill(os.getpid(), number)
    os._exit(128 + number)  # The first process of a container survives that signal.
