"""Owns all processes of one run of a program, from before its start to its end.

They are the processes of its session, so one that has called `setsid` is not among them.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import subprocess
from collections.abc import Mapping, Sequence
from typing import Self

from quorate.base.system.children import Process, start_program
from quorate.base.system.clocks import monotonic_seconds
from quorate.base.system.descendants import descendants_of, kill, suspend_descendants, terminate
from quorate.base.system.process_status import status_of
from quorate.worker.outcomes import is_stopped
from quorate.worker.session import watch_board

STOP_SECONDS = 2.0  # How long the processes may clean up after SIGTERM. A run has 3 s to end.
_POLL_SECONDS = 0.05
_WITNESS = ("/bin/sh", "-c", "read line")


class ProgramGroup:
    """A running program. If its `with` block raises, all of its processes are killed.

    An exit status does not show whether a program has caught a signal. So an idle shell, the
    *witness*, runs beside it, and dies of a signal that is sent to all of the worker's processes.
    """

    def __init__(
        self, command: Sequence[str], variables: Mapping[str, str], streams: tuple[int, int, int]
    ) -> None:
        """Start the program. Nothing is awaited, so no cancel can leave it without an owner.

        Raises:
            OSError: it cannot be started.
        """
        self._kill_at: float | None = None  # Set once the processes have got SIGTERM.
        self._witness: Process | None = None
        with contextlib.ExitStack() as stack:
            read_end, self._to_witness = os.pipe()
            stack.callback(os.close, read_end)  # While it is open, a write cannot fail.
            stack.callback(os.close, self._to_witness)
            nowhere = subprocess.DEVNULL
            with contextlib.suppress(FileNotFoundError):  # Windows has no such shell or signal.
                self._witness = start_program(_WITNESS, {}, (read_end, nowhere, nowhere))
            self.leader = start_program(command, variables, streams)
            if board := watch_board.current:  # The watchdog kills them if the worker dies.
                board.programs.add(self.leader.pid)
                stack.callback(board.programs.discard, self.leader.pid)
            self._stack = stack.pop_all()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, raised: type[BaseException] | None, *_details: object) -> None:
        with self._stack:
            if raised is not None:
                self._kill()

    @property
    def is_running(self) -> bool:
        """Whether any of the processes runs. An orphan's exit status may never be collected."""
        if self.leader.returncode is None:
            return True
        statuses = map(status_of, descendants_of([self.leader.pid]))
        return any(status is not None and not status.has_ended for status in statuses)

    async def was_signalled(self) -> bool:
        """Whether another process has sent a stop signal to them. This ends the witness."""
        if self._witness is None:
            return False
        os.write(self._to_witness, b"\n")  # A signal that has been sent takes effect first.
        if not is_stopped(await self._witness.wait()):
            return False
        # Another signal could interrupt their cleanup.
        self._kill_at = self._kill_at or monotonic_seconds() + STOP_SECONDS
        return True

    async def stop(self) -> None:
        """Send SIGTERM to all processes, and kill those that are left after `STOP_SECONDS`.

        If this is cancelled, another call waits for the rest of that time.
        """
        if self._kill_at is None:
            self._kill_at = monotonic_seconds() + STOP_SECONDS
            terminate(self.leader.pid)
        while self.is_running and monotonic_seconds() < self._kill_at:  # noqa: ASYNC110 - No event announces the end of an orphan.
            await asyncio.sleep(_POLL_SECONDS)
        self._kill()
        await self.leader.wait()

    def _kill(self) -> None:
        running = [self.leader.pid] if self.leader.returncode is None else []
        kill([*running, *suspend_descendants([self.leader.pid])])
        if running:  # It may have started another process until it was killed.
            kill(suspend_descendants([self.leader.pid]))
