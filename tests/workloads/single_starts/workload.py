"""Checks the tasks that start at most once. It reads only their marks and tokens from the state."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from quorate.base.values.events import Event
from quorate.base.values.rule_versions import CUT_OFF_FROM
from quorate.chaos.checkers.events import ENDS_LEASE
from quorate.chaos.simulation.invariants.entries import Finding, Replies
from quorate.chaos.simulation.workload import Workload
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.schedules.commands import RunSchedule
from quorate.cluster.state_machine.scheduling.commands import Heartbeat, Register, Renewed
from quorate.cluster.state_machine.tasks.commands import Retry

RULE = "a task with one attempt returns to its queue if, and only if, it has not started"
NAMED = "no filter resumes a task that was cut off"


class StartPromises:
    """Follows the stored starts, and checks each lease that ends without an outcome."""

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self._reporters: set[str] = set()  # The workers that report starts.
        self._unstarted: dict[str, int | None] = {}  # The token of each task that awaits its start.
        self._cut_off: set[int] = set()  # The numbers of such dead letters.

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
            needs_id = not task.spec.is_child and self._machine.version >= CUT_OFF_FROM
            yield from self._check_resume(
                replies, event, task.number, is_cut_off=is_cut_off and needs_id
            )
            if event.kind == "released" and task.id not in self._unstarted:
                yield RULE, f"{task.id} may start again"
            elif is_cut_off and task.id in self._unstarted:
                yield RULE, f"{task.id} has failed before its start"
            if event.kind == "leased" and event.worker_id in self._reporters:
                self._unstarted[task.id] = task.run.lease_token
            elif event.kind in ENDS_LEASE:
                self._unstarted.pop(task.id, None)

    def _check_resume(
        self, replies: Replies, event: Event, number: int, *, is_cut_off: bool
    ) -> Iterator[Finding]:
        if is_cut_off:
            self._cut_off.add(number)
        elif event.kind in ("ready", "blocked") and number in self._cut_off:
            self._cut_off.remove(number)
            if not any(isinstance(command, Retry | RunSchedule) for command, _ in replies):
                yield NAMED, f"{event.task_id}"


WORKLOAD = Workload(profiles={}, invariants=(StartPromises,))
