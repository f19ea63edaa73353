"""`--reload`: runs this command again as a child process, and restarts it when the code changes.

The child shares the terminal, so a debugger works in it. This process imports no handlers.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import signal
import sys
from collections.abc import Iterable

from quorate.runtime.child_process import PARENT_VARIABLE, hold_on_to_parent
from quorate.runtime.source_changes import SourceChanges, watched

_VARIABLE = "QUORATE_RELOADER"  # The process id of the parent that watches the files.

log = logging.getLogger(__name__)


def run_reloading(modules: Iterable[str] = ()) -> int | None:
    """Run this command in child processes until a signal, and return the exit status.

    In such a child it returns None at once, and the caller runs the worker. The working directory
    is watched, and so are the packages of *modules*.
    """
    if os.environ.get(_VARIABLE) == str(os.getppid()):
        hold_on_to_parent()
        return None
    return asyncio.run(_Reloader().run(modules))


class _Reloader:
    def __init__(self) -> None:
        self._child: asyncio.subprocess.Process | None = None
        self._asked_to_stop = asyncio.Event()

    async def run(self, modules: Iterable[str]) -> int:
        for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
            if signal.getsignal(number) is not signal.SIG_IGN:
                asyncio.get_running_loop().add_signal_handler(number, self._stop, number)
        async with watched(modules) as changes:
            log.info("watching %s for changes", ", ".join(map(str, changes.directories)))
            while not self._asked_to_stop.is_set():
                changes.take()
                if (status := await self._run_child(changes)) is not None:
                    return status
        return 0

    async def _run_child(self, changes: SourceChanges) -> int | None:
        """Run a worker until a file changes. If this command must end, return its status."""
        own = str(os.getpid())
        child = self._child = await asyncio.create_subprocess_exec(
            sys.executable,
            *sys.orig_argv[1:],
            env=os.environ | {_VARIABLE: own, PARENT_VARIABLE: own},
        )
        if self._asked_to_stop.is_set():
            self._signal(signal.SIGTERM)
        ended = asyncio.create_task(child.wait())
        changed = asyncio.create_task(changes.next())
        stopped = asyncio.create_task(self._asked_to_stop.wait())
        try:
            await asyncio.wait((ended, changed, stopped), return_when=asyncio.FIRST_COMPLETED)
            if stopped.done() or child.returncode == 0:  # The cluster may have drained the worker.
                return max(0, await ended)
            if not changed.done():
                log.error("the worker has ended; it starts again when a file changes")
                await asyncio.wait((changed, stopped), return_when=asyncio.FIRST_COMPLETED)
            if changed.done():
                self._signal(signal.SIGTERM)
                log.info("%s changed: restarting the worker", changed.result())
            return None
        finally:
            await ended
            changed.cancel()
            stopped.cancel()

    def _stop(self, number: signal.Signals) -> None:
        self._asked_to_stop.set()
        # The terminal sends Ctrl-C to the child too. A second signal would end it without a drain.
        if number is not signal.SIGINT or not _is_in_foreground():
            self._signal(number)

    def _signal(self, number: signal.Signals) -> None:
        if self._child is not None and self._child.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                self._child.send_signal(number)


def _is_in_foreground() -> bool:
    """Whether this process gets the Ctrl-C of a terminal."""
    for descriptor in (0, 1, 2):
        with contextlib.suppress(OSError):
            return os.tcgetpgrp(descriptor) == os.getpgrp()
    return False
