"""Checks how the cluster treats workers that stop sending heartbeats, and their tasks.

The checker uses the events of the log to track each worker's tasks and last heartbeat. From the
state machine it reads only the clock, the lease settings and the version. It has the rules of
version 3 for suspects (tasks that may have killed a worker); `suspects.py` has the later ones.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

from quorate.chaos.checkers.events import ENDS_LEASE
from quorate.chaos.simulation.invariants.entries import Finding, Replies
from quorate.chaos.simulation.invariants.suspects import HALVING_FROM, Suspicions
from quorate.cluster.state_machine.events import Event
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.model import DELIVERIES_KILLED_MAX
from quorate.cluster.state_machine.scheduling.commands import (
    Drain,
    Draining,
    Heartbeat,
    Offer,
    Register,
)
from quorate.cluster.state_machine.tasks.commands import Accepted, Complete, Fail, Report
from quorate.cluster.state_machine.workflows.commands import AddSteps, Restart, Suspend

IN_FORCE_FROM = 3  # These checks apply to this version of the state machine and later ones.
_LOST = "worker lost"
# If a task fails because too many workers were lost while running it, its error begins with one of
# these strings. The second string was used before version 3 of the state machine.
_BLAMED = ("the worker was lost", "its worker was lost")
# These errors are not reported by a worker, so they do not prove that the worker survived the task.
# A task that is suspected of killing workers therefore stays suspected.
_CLEARS_NOBODY = ("timeout", "not delivered", "worker left", _LOST)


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
        # For each task, how many workers were lost while they ran only this task.
        self._suspects: dict[str, int] = {}
        self._heard: dict[str, int] = {}  # Worker -> cluster time of its last heartbeat.
        self._slots: dict[str, int] = {}  # By worker.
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
                self._slots[command.worker_id] = command.slots
                self._suspicions.registered(command)
            if isinstance(command, Drain) and command.is_stopping and isinstance(reply, Draining):
                self._suspicions.stopping.add(command.worker_id)
            if isinstance(command, AddSteps) and isinstance(reply, Accepted):
                self._suspicions.stepped(command, reply)
            if isinstance(command, Register | Heartbeat | Offer):
                worker = command.worker_id
            elif isinstance(command, Complete | Fail | Report | AddSteps | Suspend | Restart):
                worker = self._holder.get(command.task_id)
            if worker is not None:
                self._heard[worker] = self._machine.cluster_time_ms

    def check_event(self, event: Event) -> Iterator[Finding]:
        """Check one event, and update the workers' tasks and the suspects."""
        is_in_force = self._machine.version >= IN_FORCE_FROM
        worker, task = event.worker_id or "", event.task_id or ""
        if self._machine.version >= HALVING_FROM:
            self._suspects.clear()  # From this version on, `Suspicions` tracks the suspects.
            yield from self._suspicions.check_event(event, list(self._held[worker]))
        if event.kind == "leased":
            if is_in_force:
                yield from self._leased(worker, task)
            self._held[worker][task] = event.time_ms
            self._holder[task] = worker
        elif event.kind == "worker_lost" and is_in_force:
            yield from self._lost(worker, event.time_ms)
        elif event.kind == "ready" and task in self._suspects:
            self._suspects[task] = 0
        elif event.kind == "removed":
            self._suspects.pop(task, None)  # A client may submit a new task with this id.
        elif event.kind in ENDS_LEASE:
            if self._machine.version == IN_FORCE_FROM:
                yield from self._ended(event, task)
            self._held[self._holder.pop(task, "")].pop(task, None)

    def after(self) -> Iterator[Finding]:
        """Check the state after an entry."""
        if self._machine.version >= HALVING_FROM:
            yield from self._suspicions.after()

    def _leased(self, worker: str, task: str) -> Iterator[Finding]:
        held = self._held[worker]
        suspects = [task_id for task_id in (task, *held) if task_id in self._suspects]
        if held and suspects:
            yield (
                "a suspected task runs alone",
                f"{worker} got {task} while it also had {', '.join(held)}",
            )
        state = self._machine.state
        due_ms = max(self._heard.get(worker, 0) + state.lease_ms, state.grace_until_ms)
        if due_ms <= self._timers_run_ms:
            yield (
                "a silent worker gets no new tasks",
                f"{worker} got {task}, but its heartbeat was due at {due_ms} ms",
            )

    def _lost(self, worker: str, now_ms: int) -> Iterator[Finding]:
        held = self._held[worker]
        for task, since_ms in held.items():
            if since_ms + self._machine.state.lease_ms > now_ms:
                yield (
                    "a worker keeps a task for a whole lease",
                    f"{worker} had {task} for only {now_ms - since_ms} ms",
                )
        # Tasks in excess of the worker's slots were prefetched but not running, so they cannot have
        # killed the worker.
        for task in list(held)[: self._slots.get(worker)]:
            self._suspects.setdefault(task, 0)
            if len(held) == 1:
                self._suspects[task] += 1

    def _ended(self, event: Event, task: str) -> Iterator[Finding]:
        error = event.error or ""
        losses = self._suspects.get(task, 0)
        if event.kind == "failed" and error.startswith(_BLAMED):
            if losses < DELIVERIES_KILLED_MAX:
                yield (
                    "a task is blamed for a lost worker only if it ran alone",
                    f"{task} failed after {losses} workers were lost while it ran alone",
                )
            return
        if event.kind == "released" and error == _LOST and losses >= DELIVERIES_KILLED_MAX:
            yield (
                "a task that kills its workers finally fails",
                f"{losses} workers were lost while {task} ran alone",
            )
        if error not in _CLEARS_NOBODY:
            self._suspects.pop(task, None)
