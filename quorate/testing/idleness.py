"""Waits until the workers of a test's cluster have run everything that is due.

It only reads the state. Use it on the node's event loop.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Collection

from quorate.base.errors import NotCaughtUp
from quorate.cluster.replica import Replica
from quorate.cluster.state_machine.model import PENDING, PROCESSING, WorkerStatus
from quorate.cluster.state_machine.records.workers import Worker
from quorate.cluster.state_machine.schedules.records import Schedules
from quorate.testing.clock import Clock
from quorate.testing.history import History

RUNS_MAX = 1_000
LONG_RUN_SECONDS = 5.0  # `advance` does not wait for a run that has already taken this long.
LONG_STEP_SECONDS = 30.0  # The same for a workflow or a child, whose end starts further timers.
_POLL_SECONDS = 0.1  # How often to check while nothing is written to the log.

log = logging.getLogger(__name__)


class Idleness:
    """Decides whether the workers with the given *names* have work. Other workers do not count."""

    def __init__(
        self, replica: Replica, clock: Clock, history: History, names: Collection[str]
    ) -> None:
        self._replica = replica
        self._machine = replica.machine
        self._clock = clock
        self._history = history
        self._names = names
        self._idle_index = 0  # The applied index when the workers were last found idle.
        self._skipped: set[str] = set()  # The ids of the tasks that it has not waited for.

    async def wait(self, until: float, *, skips_long_runs: bool) -> int:
        """Wait until there is no work, and return `History.changes`.

        Raises:
            RuntimeError: a task has run `RUNS_MAX` times.
            TimeoutError: there is still work at the loop time *until*.
        """
        # Idleness counts only if it is still there after a tick, or nothing was applied since.
        is_confirmed = self._machine.applied_index == self._idle_index
        while True:
            self._check_runs()
            work = self._work(skips_long_runs=skips_long_runs)
            if work is None and is_confirmed and not self._clock.is_anything_due:
                self._idle_index = self._machine.applied_index
                return self._history.changes
            if asyncio.get_running_loop().time() >= until:
                raise TimeoutError(f"the cluster did not become idle: {work or 'tasks go on'}")
            is_confirmed = work is None
            if is_confirmed:
                await self._clock.tick()
                continue
            with contextlib.suppress(NotCaughtUp):
                index = self._machine.applied_index + 1
                await self._replica.wait_applied(index, timeout_seconds=_POLL_SECONDS)

    def has_lasted(self, changes: int) -> bool:
        """Whether the workers have stayed idle since `wait` returned *changes*."""
        return changes == self._history.changes and self._work(skips_long_runs=True) is None

    def _check_runs(self) -> None:
        for task in self._history.retried():
            # A run in progress may be the last one.
            in_progress = 1 if task.status is PROCESSING else 0
            if self._history.runs[task.id] - in_progress >= RUNS_MAX:
                raise RuntimeError(
                    f"task {task.id} of type {task.spec.type!r} has run {RUNS_MAX:,} times"
                    " and has not ended"
                )

    def _work(self, *, skips_long_runs: bool) -> str | None:
        """Describe some work that is not done yet, or return None if the workers are idle."""
        state = self._machine.state
        if state.of(Schedules).unplanned:
            return "a schedule's next times are not known"
        has_pending = state.tables.tally.by_status[PENDING] > 0
        for worker in state.sessions.values():
            if worker.name not in self._names:
                continue
            if run := self._run_of(worker, skips_long_runs=skips_long_runs):
                return run
            has_overruns = state.flow.overruns.of_worker(worker.number)
            will_ask = worker.status is WorkerStatus.ACTIVE and not has_overruns
            if has_pending and will_ask and not worker.asked:  # It is new, or has stalled.
                return f"{worker.name} has not asked for tasks yet"
            is_held_up = not worker.free_slots or has_overruns
            if has_pending and is_held_up and not skips_long_runs:
                return f"tasks wait while {worker.name} has a handler that does not stop"
        return None

    def _run_of(self, worker: Worker, *, skips_long_runs: bool) -> str | None:
        """Describe a run of *worker* to wait for, if any. Warns once of each run that it skips."""
        tasks = self._machine.state.tables.tasks
        now_ms = self._replica.cluster_now_ms()
        for task in map(tasks.__getitem__, worker.leases.values()):
            leased_at_ms = 0 if task.run is None else task.run.leased_at_ms or 0
            is_of_workflow = task.spec.has_steps or task.spec.is_child
            seconds = LONG_STEP_SECONDS if is_of_workflow else LONG_RUN_SECONDS
            name = f"task {task.id} of type {task.spec.type!r}"
            if not skips_long_runs or leased_at_ms > now_ms - seconds * 1000:
                return f"{name} is running"
            if task.id not in self._skipped:
                self._skipped.add(task.id)
                log.warning("the clock goes on without %s, which has run for %g s", name, seconds)
        return None
