"""`--reload`: runs this command again as a child process, and restarts it when the code changes.

The child shares the terminal, so a debugger works in it. This process imports no handlers.
"""

from __future__ import annotations

import asyncio
import logging
import os
import signal
import sys
from collections.abc import Iterable
from functools import partial

from quorate.cluster.system import signals
from quorate.cluster.system.children import Process, start_python
from quorate.cluster.system.process_status import has_parent
from quorate.runtime.child_process import PARENT_VARIABLE, hold_on_to_parent
from quorate.runtime.source_changes import SourceChanges, watched

_VARIABLE = "QUORATE_RELOADER"  # The process id of the parent that watches the files.

log = logging.getLogger(__name__)


def run_reloading(modules: Iterable[str] = ()) -> int | None:
    """Run this command in child processes until a signal, and return the exit status.

    In such a child it returns None at once, and the caller runs the worker. The working directory
    is watched, and so are the packages of *modules*.
    """
    if _VARIABLE in os.environ and has_parent(int(os.environ[_VARIABLE])):
        hold_on_to_parent()
        return None
    return asyncio.run(_Reloader().run(modules))


class _Reloader:
    def __init__(self) -> None:
        self._child: Process | None = None
        self._asked_to_stop = asyncio.Event()

    async def run(self, modules: Iterable[str]) -> int:
        for number in signals.ENDING_SIGNALS:
            if signal.getsignal(number) is not signal.SIG_IGN:
                signals.handle(asyncio.get_running_loop(), number, partial(self._stop, number))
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
        child = self._child = await start_python(
            sys.orig_argv[1:], variables={_VARIABLE: own, PARENT_VARIABLE: own}, is_isolated=False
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
        if number is not signal.SIGINT or not signals.is_in_foreground():
            self._signal(number)

    def _signal(self, number: signal.Signals) -> None:
        if self._child is not None and self._child.returncode is None:
            signals.send(self._child.pid, number)
