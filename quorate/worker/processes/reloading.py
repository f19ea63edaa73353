"""`--reload`: runs this command again as a child process, and restarts it when the code changes.

The child shares the terminal, so a debugger works in it. This process imports no handlers.
A signal to the process group reaches the child twice, so only this process counts the signals.
"""

from __future__ import annotations

import asyncio
import logging
import os
import signal
import sys
from collections.abc import Iterable

from quorate.base.system import signals
from quorate.base.system.children import Process, start_python
from quorate.base.system.descendants import kill_with_descendants
from quorate.runtime.child_process import PARENT_VARIABLE, hold_on_to_parent
from quorate.runtime.event_loop import unless_set
from quorate.runtime.signals import forward_user_signals, stop_signals
from quorate.runtime.source_changes import SourceChanges, watched
from quorate.worker.processes.supervisor import RELOADER_VARIABLE, has_reloader

log = logging.getLogger(__name__)


def run_reloading(modules: Iterable[str] = ()) -> int | None:
    """Run this command in child processes until a signal, and return the exit status.

    In such a child it returns None at once, and the caller runs the worker. The working directory
    is watched, and so are the packages of *modules*.
    """
    if has_reloader():
        hold_on_to_parent()
        return None

    async def run() -> int:
        return await _Reloader().run(modules)

    return asyncio.run(run())


class _Reloader:
    def __init__(self) -> None:
        self._child: Process | None = None
        self._first_signal, self._second_signal = stop_signals()

    async def run(self, modules: Iterable[str]) -> int:
        forward_user_signals(self._signal)
        async with watched(modules) as changes:
            log.info("watching %s for changes", ", ".join(map(str, changes.directories)))
            while not self._first_signal.is_set():
                changes.take()  # Discard the changes so far: the new worker loads them anyway.
                if (status := await self._run_child(changes)) is not None:
                    return status
        return 0

    async def _run_child(self, changes: SourceChanges) -> int | None:
        """Run a worker until a file changes. If this command must end, return its status."""
        pid = str(os.getpid())
        child = self._child = await start_python(
            sys.orig_argv[1:],
            variables={RELOADER_VARIABLE: pid, PARENT_VARIABLE: pid},
            is_isolated=False,
        )
        ended = asyncio.create_task(child.wait())
        changed = asyncio.create_task(changes.next())
        stopped = asyncio.create_task(self._first_signal.wait())
        try:
            await asyncio.wait((ended, changed, stopped), return_when=asyncio.FIRST_COMPLETED)
            if stopped.done() or child.returncode == 0:  # The cluster may have drained the worker.
                return max(0, await self._stop(child))  # An end by a signal counts as success.
            if not changed.done():
                log.error("the worker has ended; it starts again when a file changes")
                await asyncio.wait((changed, stopped), return_when=asyncio.FIRST_COMPLETED)
            if changed.done():
                log.info("%s changed: restarting the worker", changed.result())
                await self._stop(child)
            return None
        finally:
            await ended
            changed.cancel()
            stopped.cancel()

    async def _stop(self, child: Process) -> int:
        self._signal(signal.SIGTERM)
        await unless_set(self._second_signal, child.wait())
        if child.returncode is None:
            kill_with_descendants(child.pid)
        return await child.wait()

    def _signal(self, number: int) -> None:
        if self._child is not None and self._child.returncode is None:
            signals.send(self._child.pid, number)
