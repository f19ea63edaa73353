"""Checks the tasks that start at most once. It reads only their marks and tokens from the state."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from quorate.base.values.events import Event
from quorate.chaos.checkers.events import ENDS_LEASE
from quorate.chaos.simulation.invariants.entries import Finding, Replies
from quorate.chaos.simulation.workload import Workload
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.scheduling.commands import Heartbeat, Register, Renewed

RULE = "a task with one attempt returns to its queue if, and only if, it has not started"


class StartPromises:
    """Follows the stored starts, and checks each lease that ends without an outcome."""

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self._reporters: set[str] = set()  # The workers that report starts.
        self._unstarted: dict[str, int | None] = {}  # The token of each task that awaits its start.

    def after(self, replies: Replies, events: Sequence[Event]) -> Iterator[Finding]:
        """Check one log entry."""
        for command, reply in replies:
            if isinstance(command, Register) and command.reports_starts:
                self._reporters.add(command.worker_id)
            elif isinstance(command, Heartbeat) and isinstance(reply, Renewed):
                starting = () if command.names_leases else command.lease_tokens
                for task_id, token in list(self._unstarted.items()):
                    if token in starting and token not in reply.lost:
                        del self._unstarted[task_id]
        for event in events:
            task = self._machine.state.task(event.task_id or "")
            if task is None or task.run is None or not task.spec.plain.is_at_most_once:
                continue
            is_cut_off = event.kind == "failed" and "was cut off" in (event.error or "")
            if event.kind == "released" and task.id not in self._unstarted:
                yield RULE, f"{task.id} may start again"
            elif is_cut_off and task.id in self._unstarted:
                yield RULE, f"{task.id} has failed before its start"
            if event.kind == "leased" and event.worker_id in self._reporters:
                self._unstarted[task.id] = task.run.lease_token
            elif event.kind in ENDS_LEASE:
                self._unstarted.pop(task.id, None)


WORKLOAD = Workload(profiles={}, invariants=(StartPromises,))
