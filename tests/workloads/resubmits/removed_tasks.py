"""Checks that `quorate resubmit` would leave out each task that has completed and was removed."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from quorate.base.values.events import Event
from quorate.chaos.simulation.invariants.entries import Finding, Replies
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.tasks.forgetting import FindForgotten, MissingTask

NOT_RUN_AGAIN = "a task that has completed and was removed is not resubmitted"


class RemovalPromises:
    """Asks about each removed task as if a backup had been made just before it completed."""

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self._completed: dict[str, MissingTask] = {}

    def after(self, _replies: Replies, events: Sequence[Event]) -> Iterator[Finding]:
        """Check one entry."""
        for event in events:
            if event.kind == "completed":
                self._note(event.task_id or "")
            elif event.kind == "removed":
                yield from self._check(event.task_id or "")

    def _note(self, task_id: str) -> None:
        task = self._machine.state.task(task_id)
        if task is not None and not task.spec.is_child:  # A child is never resubmitted alone.
            now_ms, retention_ms = self._machine.wall_time_ms, task.spec.policy.retention_ms
            self._completed[task_id] = MissingTask(task_id, now_ms, retention_ms)

    def _check(self, task_id: str) -> Iterator[Finding]:
        missing = self._completed.pop(task_id, None)
        if missing is None:
            return
        if not self._machine.answer(FindForgotten((missing,), has_dates=False)):
            yield NOT_RUN_AGAIN, f"{task_id} would run again"
