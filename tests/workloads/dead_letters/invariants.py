"""Checks that nothing takes a dead letter or its child away, and that one resume reaches them all.

`disk_quota/invariants.py` checks towards which thresholds they count.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from quorate.base.values.events import Event
from quorate.chaos.simulation.invariants.entries import Finding, Replies
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.model import COMPLETED, FAILED
from quorate.cluster.state_machine.operations.records import OperationKind, Operations
from tests.workloads.dead_letters.clients import QUEUE

DEAD_STAY = "a dead letter is never evicted"
CHILDREN_STAY = "an uncompleted child stays until its workflow completes or is resumed"
RESUMES_WAIT = "a resume waits for space"


class DeadLetterPromises:
    """Follows the tasks of a `Breaker`, which deletes none, by their events."""

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self._dead: set[str] = set()  # The tasks that have ever failed.
        self._done: set[str] = set()  # Those that have completed, or were resumed.

    def after(self, _replies: Replies, events: Sequence[Event]) -> Iterator[Finding]:
        """Check one entry."""
        for event in events:
            if event.queue == QUEUE and event.task_id:
                yield from self._check_event(event, event.task_id)
        for operation in self._machine.state.of(Operations):
            if operation.kind is OperationKind.RESUME and operation.is_cut_short:
                yield RESUMES_WAIT, f"{operation.id} has ended early"

    def _check_event(self, event: Event, task_id: str) -> Iterator[Finding]:
        root = task_id.removesuffix(".c")
        if event.kind == "failed":
            self._dead.add(task_id)
        elif event.status == COMPLETED or (event.kind == "ready" and task_id in self._dead):
            self._done.add(task_id)
        elif event.kind == "removed" and root == task_id and event.status == FAILED:
            yield DEAD_STAY, f"{task_id} is removed: {event.error}"
        elif event.kind == "removed" and root not in self._done:
            yield CHILDREN_STAY, f"{task_id} is removed: {event.error or 'it has expired'}"
