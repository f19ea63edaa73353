"""Checks the maintenance mode, refused types and cancelled operations.

The checker derives from the commands alone what is stopped, and compares the events with that. A
cluster is *held* while it is in maintenance mode.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import dropwhile
from typing import Any

from quorate.base.values.events import Event
from quorate.chaos.simulation.invariants.entries import Finding, Replies
from quorate.cluster.state_machine.archiving.awaited import EndAwaited
from quorate.cluster.state_machine.archiving.removals import RemoveArchived
from quorate.cluster.state_machine.commands import Command, Refusal, Refused, Tick
from quorate.cluster.state_machine.machine import Deadline, StateMachine
from quorate.cluster.state_machine.maintenance.mode import BeginMaintenance, EndMaintenance
from quorate.cluster.state_machine.maintenance.refused_types import AcceptType, RefuseType
from quorate.cluster.state_machine.operations.commands import CancelOperation, Started
from quorate.cluster.state_machine.operations.records import Operation, Operations
from quorate.cluster.state_machine.schedules.commands import PlanSchedules
from quorate.cluster.state_machine.scheduling.commands import BeginTerm
from quorate.cluster.state_machine.tasks.commands import Submit
from quorate.cluster.state_machine.workflows.commands import Signal
from quorate.cluster.state_machine.workflows.kept_children import ReleaseChildren
from quorate.cluster.state_machine.workflows.records import Deletions

NO_LEASES = "no task is leased in maintenance mode"
NO_TIMERS = "no timer runs in maintenance mode"
NO_TICKS = "a held cluster needs no ticks"
NO_PLANS = "the leader plans nothing in maintenance mode"
NO_WORK = "submissions are refused in maintenance mode, and only then"
SESSIONS_KEPT = "no session ends within a lease period after maintenance"
RUNS_KEPT = "timeouts count anew after maintenance"
OPERATIONS_WAIT = "a held or cancelled operation changes no task"
TYPES_REFUSED = "no task of a refused type is created"

# The commands that the leader's planners propose by themselves.
_PLANS = (PlanSchedules, RemoveArchived, EndAwaited, ReleaseChildren)
_TIMER_EVENTS = ("worker_lost", "expired", "key_expired", "key_evicted", "schedule_skipped")


class MaintenancePromises:
    """Follows the mode and the refused types from entry to entry."""

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self._is_on = False
        self._ended_ms: int | None = None  # The cluster time at which the mode last ended.
        self._refused: set[str] = set()
        self._plans: list[type] = []  # The `_PLANS` of this leader since the mode began.
        self._held_progress: dict[str, int] = {}  # By operation: its progress when the mode began.
        self._was_operating = False  # What `_is_operating` returned after the previous entry.

    def after(self, replies: Replies, events: Sequence[Event]) -> Iterator[Finding]:
        """Check one entry, and update the model with it."""
        # An event does not say which command of the entry caused it. So events are checked only
        # against the restrictions that were in force throughout the entry.
        is_held_throughout = self._is_on
        refused_throughout = set(self._refused)
        has_mode_begun = False
        for command, reply in replies:
            yield from self._check_reply(command, reply)  # Against the mode before this command.
            has_mode_begun |= isinstance(command, BeginMaintenance) and not self._is_on
            self._follow(command)
            is_held_throughout &= self._is_on
            refused_throughout &= self._refused
        if is_held_throughout:
            yield from self._check_held(replies, events)
        for event in events:
            yield from self._check_event(event, refused_throughout)
        yield from self._check_operations(replies)

        # The checks above compare with these two values, so they are updated last.
        if has_mode_begun and self._is_on:
            self._held_progress = self._progress_of_held_operations(replies)
        self._was_operating = self._is_operating()

    def _follow(self, command: Command[Any]) -> None:
        match command:
            case BeginMaintenance():
                self._is_on = True
            case EndMaintenance() if self._is_on:
                self._is_on, self._ended_ms = False, self._machine.cluster_time_ms
                self._plans.clear()
                self._held_progress.clear()
            case BeginTerm():
                self._plans.clear()
            case RefuseType(type_):
                self._refused.add(type_)
            case AcceptType(type_):
                self._refused.discard(type_)
            case _ if self._is_on and isinstance(command, _PLANS):
                self._plans.append(type(command))

    def _check_reply(self, command: Command[Any], reply: Any) -> Iterator[Finding]:
        if isinstance(command, Submit | Signal):
            refusal = reply.refusal if isinstance(reply, Refused) else None
            is_refused_by_mode = refusal is Refusal.IN_MAINTENANCE
            # A refused type is reported in either mode, so that reply says nothing about the mode.
            if refusal is not Refusal.TYPE_REFUSED and is_refused_by_mode != self._is_on:
                yield NO_WORK, f"{command.op} got {reply}"
        elif self._is_on and isinstance(command, _PLANS):
            # The leader may have proposed one plan of each kind just before the mode began, so
            # only a second one is a violation. `RemoveArchived` is exempt: a simulated client
            # (`archive/clients.py`) sends old ones again at any time, to imitate a slow leader.
            is_second = type(command) in self._plans
            if is_second and not isinstance(command, RemoveArchived):
                yield NO_PLANS, f"it has proposed {command.op} twice"

    def _check_held(self, replies: Replies, events: Sequence[Event]) -> Iterator[Finding]:
        # Without a client's command or a running operation, only a timer can cause an event.
        is_passive = all(isinstance(command, (Tick, *_PLANS)) for command, _ in replies)
        for event in events:
            if event.kind == "leased":
                yield NO_LEASES, f"{event.task_id} went to {event.worker_id}"
            elif event.kind in _TIMER_EVENTS or (is_passive and not self._was_operating):
                yield NO_TIMERS, f"{event.kind} of {event.task_id or event.worker_id}"
        deadline = self._machine.next_deadline()
        if deadline != Deadline(None, None) and not self._is_operating():
            yield NO_TICKS, f"the leader waits for {deadline}"

    def _check_event(self, event: Event, refused: set[str]) -> Iterator[Finding]:
        state = self._machine.state
        task = state.task(event.task_id or "")
        if task is not None and event.kind == "submitted" and task.spec.type in refused:
            yield TYPES_REFUSED, f"{task.id} has the type {task.spec.type}"
        if self._ended_ms is None:
            return
        since_ms = event.time_ms - self._ended_ms
        if event.kind == "worker_lost" and since_ms < state.lease_ms:
            yield SESSIONS_KEPT, f"{event.worker_id} was lost after {since_ms} ms"
        is_timeout = (event.kind == "overdue" or event.error == "timeout") and event.worker_id
        if task is not None and is_timeout and since_ms < (task.spec.policy.timeout_ms or 0):
            yield RUNS_KEPT, f"{task.id} timed out after {since_ms} ms"

    def _check_operations(self, replies: Replies) -> Iterator[Finding]:
        """Check that held operations make no progress, and that cancelled ones have finished."""
        operations = self._machine.state.of(Operations)
        for name, done in self._held_progress.items():
            operation = operations.find(name)
            if operation is not None and _progress(operation) != done:
                yield OPERATIONS_WAIT, f"{name} went on from {done} to {operation.done} tasks"
        names = [sent.operation_id for sent, _ in replies if isinstance(sent, CancelOperation)]
        for name in names:
            operation = operations.find(name)
            if operation is not None and operation.finished_ms is None:
                yield OPERATIONS_WAIT, f"{name} is unfinished after it was cancelled"

    def _progress_of_held_operations(self, replies: Replies) -> dict[str, int]:
        """The progress of each operation that this entry's `BeginMaintenance` holds, by id.

        Operations that the entry starts after that command are not held.
        """
        since_begin = dropwhile(lambda pair: not isinstance(pair[0], BeginMaintenance), replies)
        not_held = [reply.operation_id for _, reply in since_begin if isinstance(reply, Started)]
        return {
            operation.id: _progress(operation)
            for operation in self._machine.state.of(Operations).open.values()
            if operation.id not in not_held
        }

    def _is_operating(self) -> bool:
        """Whether an operation runs or descendants are being deleted, which the mode allows."""
        state = self._machine.state
        return state.of(Operations).current is not None or bool(state.of(Deletions).orphans)


def _progress(operation: Operation) -> int:
    """How many tasks it has changed, apart from children, whose deletion goes on while held."""
    return operation.done - operation.children
