"""`--workers`: runs this command again in child processes, and replaces those that die.

This process runs no task. Each worker leads a Unix session, so that only the supervisor gets
Ctrl-C, and so that the worker's watchdog finds its descendants even after its death.
"""

from __future__ import annotations

import asyncio
import logging
import os
import signal
from functools import cache

from quorate.base.system.descendants import kill, suspend_descendants
from quorate.base.system.process_status import children_by_parent, has_parent
from quorate.base.system.processes import reap
from quorate.runtime import systemd
from quorate.runtime.child_process import Child, announce, hold_on_to_parent
from quorate.runtime.event_loop import unless_set
from quorate.runtime.signals import forward_user_signals, stop_signals
from quorate.worker.session.description import TAIL_VARIABLE, new_tail

NUMBER_VARIABLE = "QUORATE_WORKER_NUMBER"  # From 1. The user's code may read it.
RELOADER_VARIABLE = "QUORATE_RELOADER"  # The process id of the parent that watches the files.
PAUSE_SECONDS = 1.0  # Before a replacement. It doubles while the replacements fail to start.
PAUSE_SECONDS_MAX = 30.0
CLOSE_SECONDS = 30.0  # A worker that needs this long after its drain time is killed.
_SUPERVISED_VARIABLE = "QUORATE_SUPERVISED"
_KILLED = 128  # Plus the number of the signal, as in shells.

log = logging.getLogger(__name__)


@cache
def worker_number() -> int | None:
    """The number of this worker, if a supervisor has started it. It then ends with that process.

    It removes the variable, so that no child inherits it. The cache keeps the result.
    """
    if os.environ.pop(_SUPERVISED_VARIABLE, None) is None:
        return None
    hold_on_to_parent()
    return int(os.environ[NUMBER_VARIABLE])


def number_single_worker() -> None:
    """Give a worker without a supervisor its number. Call this before handlers are imported."""
    os.environ.setdefault(NUMBER_VARIABLE, "1")


def has_reloader() -> bool:
    """Whether `reloading.py` has started this process."""
    return RELOADER_VARIABLE in os.environ and has_parent(int(os.environ[RELOADER_VARIABLE]))


def announce_drained() -> None:
    """Tell the supervisor not to replace this worker, because it is meant to end."""
    announce(drained="yes")


def supervise(workers: int, *, drain_seconds: float) -> int:
    """Run the workers until a signal, or until all are drained. Return the exit status."""

    async def run() -> int:
        return await _Supervisor(drain_seconds).run(workers)

    return asyncio.run(run())


class _Supervisor:
    def __init__(self, drain_seconds: float) -> None:
        self._stop_seconds = drain_seconds + CLOSE_SECONDS
        self._stopping, self._second_signal = stop_signals()
        if has_reloader():  # It counts the signals, because this process may get each one twice.
            self._second_signal = asyncio.Event()
        self._children: dict[int, Child] = {}
        self._starting = asyncio.Lock()
        self._status = 0
        self._tail = new_tail()

    async def run(self, workers: int) -> int:
        forward_user_signals(self._signal_all)
        await asyncio.gather(*map(self._keep_running, range(1, workers + 1)))
        return self._status

    async def _keep_running(self, number: int) -> None:
        """Run worker *number*, and replace it until it drains. A failed first start stops all."""
        pause_seconds = PAUSE_SECONDS / 2  # It is doubled before its first use.
        is_first = True
        while not self._stopping.is_set():
            try:
                child = await self._start(number)
            except OSError as error:
                has_started, status = False, 1
                how = f"got no process: {error.strerror}"
            else:
                await unless_set(self._stopping, child.wait())
                if self._stopping.is_set() or child.announcements.get("drained"):
                    await self._stop(child)
                    return
                status = await _wait(child)
                has_started = bool(child.announcements.get("session"))  # It has registered.
                how = _describe(status)
            if is_first and not has_started and status > 0:  # A negative status is a signal.
                log.error("worker %d could not start, and %s: stopping all workers", number, how)
                self._status = status
                self._stopping.set()
                return
            is_first = False
            doubled = min(2 * pause_seconds, PAUSE_SECONDS_MAX)
            pause_seconds = PAUSE_SECONDS if has_started else doubled
            log.warning("worker %d %s: starting it again in %g s", number, how, pause_seconds)
            await unless_set(self._stopping, asyncio.sleep(pause_seconds))

    async def _start(self, number: int) -> Child:
        variables = {_SUPERVISED_VARIABLE: "yes", NUMBER_VARIABLE: str(number)}
        variables[TAIL_VARIABLE] = self._tail
        async with self._starting:  # A worker that is not listed yet would look like an orphan.
            if os.getpid() == 1:
                self._reap_orphans()
            child = self._children[number] = await Child.rerun(f"worker {number}", variables)
        log.info("started worker %d as process %d", number, child.pid)
        return child

    def _reap_orphans(self) -> None:
        """Without an init, this process inherits the processes of dead workers."""
        workers = {child.pid for child in self._children.values()}
        for pid in set(children_by_parent().get(os.getpid(), ())) - workers:
            reap(pid)

    def _signal_all(self, number: int) -> None:
        for child in self._children.values():
            child.signal(number)

    async def _stop(self, child: Child) -> None:
        if self._stopping.is_set():
            systemd.ask_for_time(self._stop_seconds)
        stopping = child.stop(timeout_seconds=self._stop_seconds)
        if not await unless_set(self._second_signal, stopping):
            await child.kill()
        status = await _wait(child)
        if status not in {0, -signal.SIGTERM}:  # That signal ends a worker that still imports.
            log.warning("%s %s", child.name, _describe(status))
            self._status = self._status or (status if status > 0 else _KILLED - status)


async def _wait(child: Child) -> int:
    """Wait, and kill a failed worker's descendants: it has no watchdog at startup or shutdown."""
    if status := await child.wait():
        kill(suspend_descendants([child.pid]))
    return status


def _describe(status: int) -> str:
    return f"was killed by signal {-status}" if status < 0 else f"ended with status {status}"
