"""Checks the maintenance mode, refused types and cancelled operations.

The checker derives from the commands alone what is stopped, and compares the events with that. A
cluster is *held* while it is in maintenance mode.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import dropwhile
from typing import Any

from quorate.chaos.simulation.invariants.entries import Finding, Replies
from quorate.cluster.state_machine.archiving.awaited import EndAwaited
from quorate.cluster.state_machine.archiving.removals import RemoveArchived
from quorate.cluster.state_machine.commands import Command, Refusal, Refused, Tick
from quorate.cluster.state_machine.events import Event
from quorate.cluster.state_machine.machine import Deadline, StateMachine
from quorate.cluster.state_machine.maintenance.mode import BeginMaintenance, EndMaintenance
from quorate.cluster.state_machine.maintenance.refused_types import AcceptType, RefuseType
from quorate.cluster.state_machine.operations.commands import CancelOperation, Started
from quorate.cluster.state_machine.operations.records import Operations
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

_PLANS = (PlanSchedules, RemoveArchived, EndAwaited, ReleaseChildren)
_OF_TIMERS = ("worker_lost", "expired", "key_expired", "key_evicted", "schedule_skipped")


class MaintenancePromises:
    """Follows the mode and the refused types from entry to entry."""

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self._is_on = False
        self._ended_ms: int | None = None  # The cluster time at which the mode last ended.
        self._refused: set[str] = set()
        self._plans: list[type] = []  # The `_PLANS` of this leader since the mode began.
        self._stopped: dict[str, int] = {}  # How many tasks each held operation had changed.
        self._was_operating = False

    def after(self, replies: Replies, events: Sequence[Event]) -> Iterator[Finding]:
        """Check one entry. What its commands change counts from the next entry on."""
        was_on, was_refused, began = self._is_on, set(self._refused), False
        for command, reply in replies:
            yield from self._check_reply(command, reply)
            began |= isinstance(command, BeginMaintenance) and not self._is_on
            self._follow(command)
            was_on &= self._is_on
            was_refused &= self._refused
        if was_on:
            yield from self._check_held(replies, events)
        for event in events:
            yield from self._check_event(event, was_refused)
        yield from self._check_operations(replies, began=began)

    def _follow(self, command: Command[Any]) -> None:
        match command:
            case BeginMaintenance():
                self._is_on = True
            case EndMaintenance() if self._is_on:
                self._is_on, self._ended_ms = False, self._machine.cluster_time_ms
                self._plans.clear()
                self._stopped.clear()
            case BeginTerm():
                self._plans.clear()
            case RefuseType(type_):
                self._refused.add(type_)
            case AcceptType(type_):
                self._refused.discard(type_)

    def _check_reply(self, command: Command[Any], reply: Any) -> Iterator[Finding]:
        if isinstance(command, Submit | Signal):
            refusal = reply.refusal if isinstance(reply, Refused) else None
            is_held = refusal is Refusal.IN_MAINTENANCE
            if refusal is not Refusal.TYPE_REFUSED and is_held != self._is_on:
                yield NO_WORK, f"{command.op} got {reply}"
        elif self._is_on and isinstance(command, _PLANS):
            # One may have been on its way. A client repeats old removals, as a slow leader might.
            if type(command) in self._plans and not isinstance(command, RemoveArchived):
                yield NO_PLANS, f"it has proposed {command.op} twice"
            self._plans.append(type(command))

    def _check_held(self, replies: Replies, events: Sequence[Event]) -> Iterator[Finding]:
        is_passive = all(isinstance(command, (Tick, *_PLANS)) for command, _ in replies)
        for event in events:
            if event.kind == "leased":
                yield NO_LEASES, f"{event.task_id} went to {event.worker_id}"
            elif event.kind in _OF_TIMERS or (is_passive and not self._was_operating):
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
        is_timeout = event.error == "timeout" and event.worker_id is not None
        if task is not None and is_timeout and since_ms < (task.spec.policy.timeout_ms or 0):
            yield RUNS_KEPT, f"{task.id} timed out after {since_ms} ms"

    def _check_operations(self, replies: Replies, *, began: bool) -> Iterator[Finding]:
        operations = self._machine.state.of(Operations)
        for name, done in self._stopped.items():
            operation = operations.find(name)
            if operation is not None and operation.done - operation.children != done:
                yield OPERATIONS_WAIT, f"{name} went on from {done} to {operation.done} tasks"
        names = [sent.operation_id for sent, _ in replies if isinstance(sent, CancelOperation)]
        for name in names:
            operation = operations.find(name)
            if operation is not None and operation.finished_ms is None:
                yield OPERATIONS_WAIT, f"{name} is unfinished after it was cancelled"
        if began and self._is_on:
            later = dropwhile(lambda pair: not isinstance(pair[0], BeginMaintenance), replies)
            newer = [reply.operation_id for _, reply in later if isinstance(reply, Started)]
            self._stopped = {
                operation.id: operation.done - operation.children
                for operation in operations.open.values()
                if operation.id not in newer
            }
        self._was_operating = self._is_operating()

    def _is_operating(self) -> bool:
        """Whether an operation runs or descendants are being deleted, which the mode allows."""
        state = self._machine.state
        return state.of(Operations).current is not None or bool(state.of(Deletions).orphans)
