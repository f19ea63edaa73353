"""Acts for a worker that cannot act itself, because it is frozen or has died.

It never waits for a node, so it has its own thread in the heartbeat process.

A worker is *frozen* if a run is past its timeout, and the event loop has not responded for a whole
lease. Meanwhile, the watchdog holds a shared lock on the liveness file. Unlike a file's content, a
lock ends with its process, and any number of workers can hold it.
"""

from __future__ import annotations

import contextlib
import json
import os
import time
from collections.abc import Collection
from datetime import UTC, datetime
from typing import Protocol

from quorate.base.system.clocks import monotonic_seconds
from quorate.base.system.descendants import kill, suspend_descendants
from quorate.base.system.files import lock, write_unless_full
from quorate.base.system.process_status import has_parent, is_suspended
from quorate.worker.session.watch_board import TICK_SECONDS, TimedRun, WatchBoard

SILENT_SECONDS_MIN = 3 * TICK_SECONDS  # A lease may be shorter than a tick.
_STANDARD_ERROR = 2


class Heartbeats(Protocol):
    """What the heartbeats of a worker know."""

    lease_seconds: float
    lost: Collection[int]  # The leases that the last response calls lost or overdue.

    def tokens(self) -> list[int]:
        """The leases that the worker holds."""


def open_liveness_file(path: str) -> int:
    """Create the file if necessary, and return a descriptor that can be locked."""
    return os.open(path, os.O_RDONLY | os.O_CREAT, 0o666)


class Watchdog:
    """Watches the parent of this process."""

    def __init__(self, board: WatchBoard, heartbeats: Heartbeats, worker_pid: int) -> None:
        self._board = board
        self._watch = board.watch
        self._heartbeats = heartbeats
        self._worker_pid = worker_pid
        self._ticks = 0
        # Counted instead of measured, so that the time in which the host sleeps is left out.
        self._silent_seconds = 0.0
        self._is_frozen = False
        self._locked: int | None = None  # The liveness file's descriptor, while it is open.

    def run(self) -> None:
        """Watch until the worker has died or must be killed. Then kill its descendants.

        A worker that ends normally kills this process first.
        """
        must_end = False
        while self._has_worker and not must_end:
            has_signal = self._board.has_second_signal  # The worker gets a tick to end by itself.
            time.sleep(TICK_SECONDS)
            self._check()
            must_end = has_signal or (self._is_frozen and self._watch.kills_when_frozen)
        roots = self._board.roots(self._worker_pid)
        descendants = suspend_descendants(roots, spared=self._watch.spared)
        # The worker is the first root, so that no handler continues after its subprocess.
        first = roots if self._has_worker else [pid for (pid,) in self._board.programs]
        kill([*first, *descendants])

    @property
    def _has_worker(self) -> bool:
        return has_parent(self._worker_pid)

    def _check(self) -> None:
        """Decide whether the worker is frozen. Call it once a tick, because it counts the ticks."""
        before, self._ticks = self._ticks, self._board.ticks
        is_silent = self._ticks == before and not is_suspended(self._worker_pid)
        self._silent_seconds = self._silent_seconds + TICK_SECONDS if is_silent else 0.0
        run = self._overdue_run()
        if run is not None and not self._is_frozen:
            self._log_frozen(run)
        self._is_frozen = run is not None
        self._show_liveness()

    def _overdue_run(self) -> TimedRun | None:
        """Return a run that is past its timeout, if the loop has been silent for long enough."""
        if self._silent_seconds < max(self._heartbeats.lease_seconds, SILENT_SECONDS_MIN):
            return None
        tokens = set(self._heartbeats.tokens())  # Another worker may share the process.
        for run in map(TimedRun._make, self._board.timed_runs):
            # Each step of a workflow restarts its timeout, but a silent loop saves no step.
            is_certain = (
                run.token in self._heartbeats.lost or self._silent_seconds > run.timeout_seconds
            )
            if is_certain and run.token in tokens and run.deadline < monotonic_seconds():
                return run
        return None

    def _show_liveness(self) -> None:
        if self._is_frozen and self._watch.liveness_file:
            with contextlib.suppress(OSError):  # A probe has the lock. The next check tries again.
                if self._locked is None:
                    self._locked = open_liveness_file(self._watch.liveness_file)
                lock(self._locked, is_shared=True)
        elif self._locked is not None:
            os.close(self._locked)
            self._locked = None

    def _log_frozen(self, run: TimedRun) -> None:
        """Write a line as `quorate/logs.py` does, which is too large for this process."""
        watch = self._watch
        effect = "killing it" if watch.kills_when_frozen else "--restart-when-blocked would end it"
        message = (
            f"the worker is frozen: it has not responded for {self._silent_seconds:g} s, and"
            f" {run.description.decode()} is past its timeout of {run.timeout_seconds:g} s;"
            f" {effect}"
        )
        now = datetime.now(UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
        line = f"{now} ERROR {watch.name} {__name__} {message}"
        if watch.logs_json:
            row = {"time": now, "level": "error", "process": watch.name, "logger": __name__}
            line = json.dumps(row | {"message": message})
        # A full pipe may be what has frozen the worker.
        encoded = f"{line}\n".encode(errors="replace")
        write_unless_full(_STANDARD_ERROR, encoded, timeout_seconds=TICK_SECONDS)
