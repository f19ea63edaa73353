"""Checks how the cluster treats workers that stop sending heartbeats, and their tasks.

The checker uses the events of the log to track each worker's tasks and last heartbeat. From the
state machine it reads only the clock and the lease settings. `suspects.py` checks the rules for
tasks that may have killed a worker.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence

from quorate.base.values.events import Event
from quorate.chaos.checkers.events import ENDS_LEASE
from quorate.chaos.simulation.invariants.entries import Finding, Invariant, Replies
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.scheduling.commands import (
    Drain,
    Draining,
    Heartbeat,
    Offer,
    Register,
)
from quorate.cluster.state_machine.tasks.commands import Accepted, Complete, Fail, Report
from quorate.cluster.state_machine.workflows.commands import AddSteps, Restart, Suspend
from tests.workloads.lost_workers.suspects import Suspicions


class LossPromises:
    """Shows each entry of the log to `Losses`."""

    def __init__(self, machine: StateMachine, _invariants: Sequence[Invariant]) -> None:
        self._losses = Losses(machine)

    def before(self) -> None:
        """Record the state before the next entry is applied."""
        self._losses.before()

    def after(self, _index: int, replies: Replies, events: Sequence[Event]) -> Iterator[Finding]:
        """Check the entry that was just applied."""
        self._losses.note_commands(replies)
        for event in events:
            yield from self._losses.check_event(event)
        yield from self._losses.after()


class Losses:
    """Tracks which tasks each worker has, and which tasks may have killed a worker (suspects).

    For each entry, call `before`, apply the entry, and then call `note_commands`, `check_event` for
    each event, and `after`.
    """

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        # For each worker, its tasks and the cluster time at which it got each of them.
        self._held: dict[str, dict[str, int]] = defaultdict(dict)
        self._holder: dict[str, str] = {}  # Task -> worker.
        self._heard: dict[str, int] = {}  # Worker -> cluster time of its last heartbeat.
        self._suspicions = Suspicions(machine)
        self._timers_run_ms = 0  # Timers have run up to this cluster time.

    def before(self) -> None:
        """Record the cluster time before the next entry is applied."""
        self._timers_run_ms = self._machine.cluster_time_ms
        self._suspicions.before()

    def note_commands(self, replies: Replies) -> None:
        """Record the workers' commands in a log entry. Each one counts as a heartbeat."""
        for command, reply in replies:
            worker = None
            if isinstance(command, Register):
                self._suspicions.registered(command)
            if isinstance(command, Drain) and command.is_stopping and isinstance(reply, Draining):
                self._suspicions.stopping.add(command.worker_id)
            if isinstance(command, AddSteps) and isinstance(reply, Accepted):
                self._suspicions.stepped(command, reply)
            if isinstance(command, Report) and isinstance(reply, Accepted):
                self._suspicions.reported(command, reply)
            if isinstance(command, Register | Heartbeat | Offer):
                worker = command.worker_id
            elif isinstance(command, Complete | Fail | Report | AddSteps | Suspend | Restart):
                worker = self._holder.get(command.task_id)
            if worker is not None:
                self._heard[worker] = self._machine.cluster_time_ms

    def check_event(self, event: Event) -> Iterator[Finding]:
        """Check one event, and update the workers' tasks and the suspects."""
        worker, task = event.worker_id or "", event.task_id or ""
        yield from self._suspicions.check_event(event, list(self._held[worker]))
        if event.kind == "leased":
            yield from self._leased(worker, task)
            self._held[worker][task] = event.time_ms
            self._holder[task] = worker
        elif event.kind == "worker_lost":
            yield from self._lost(worker, event.time_ms)
        elif event.kind in ENDS_LEASE:
            self._held[self._holder.pop(task, "")].pop(task, None)

    def after(self) -> Iterator[Finding]:
        """Check the state after an entry."""
        yield from self._suspicions.after()

    def _leased(self, worker: str, task: str) -> Iterator[Finding]:
        state = self._machine.state
        due_ms = max(self._heard.get(worker, 0) + state.lease_ms, state.grace_until_ms)
        if due_ms <= self._timers_run_ms:
            yield (
                "a silent worker gets no new tasks",
                f"{worker} got {task}, but its heartbeat was due at {due_ms} ms",
            )

    def _lost(self, worker: str, now_ms: int) -> Iterator[Finding]:
        for task, since_ms in self._held[worker].items():
            if since_ms + self._machine.state.lease_ms > now_ms:
                yield (
                    "a worker keeps a task for a whole lease",
                    f"{worker} had {task} for only {now_ms - since_ms} ms",
                )
