"""Checks the rules for tasks that lose their workers.

A *loss* is a worker that was lost while it ran the task. After repeated losses the task is a
*suspect*, and each further loss halves the number of suspects that may share its worker. In the
end the task is *on trial*: it runs alone at first, on a worker that is reserved for it.

The checker counts losses from the events of the log. No event says which tasks are on trial or
which workers are reserved, so it reads these two facts from the state machine.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from math import ceil, inf

from quorate.base.values.constants import SLOTS_MAX
from quorate.base.values.events import Event
from quorate.chaos.checkers.events import ENDS_LEASE
from quorate.chaos.simulation.invariants.entries import Finding
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.model import FINAL
from quorate.cluster.state_machine.records.tasks import TaskRun, batch_of
from quorate.cluster.state_machine.scheduling.commands import Register
from quorate.cluster.state_machine.tasks.commands import Accepted, Report
from quorate.cluster.state_machine.workflows.commands import AddSteps

MINUTE_MS = 60_000
CRASHES_MAX = 3
LOSSES_MAX = 100
SUSPECTED_FROM = 2  # The count of losses that makes a task a suspect.
SUSPECTED_IN_PROCESSES_FROM = 5  # The same, if the worker runs its handlers in child processes.
_LOST = "worker lost"
_BLAMED = "the worker was lost"
# After these errors, a task's losses are still in a row: no worker has reported on it.
_NO_REPORT = ("not delivered", "worker left", _LOST)


def slot_of(machine: StateMachine, task_id: str) -> int | str:
    """Identify the worker slot of a leased task. The tasks of one batch share a slot."""
    task = machine.state.task(task_id)
    item = None if task is None else batch_of(task)
    return task_id if item is None else item.first_token


@dataclass(slots=True)
class _Losses:
    """The workers that one task has lost in a row."""

    count: int = 0
    alone: int = 0  # The lost workers that had no other task.
    unexplained: int = 0  # Those lost during its trial, beside tasks that have lost none since.
    suspects_max: float = inf  # An upper bound of how many suspects may share its worker.
    beside: str | None = None  # The task on trial that was on its last lost worker.
    alone_until_ms: int = 0  # If its newest run is a trial, no other task joins before this time.
    is_suspected: bool = False  # Whether the rules allow the cluster to suspect it.

    @property
    def is_guilty(self) -> bool:
        return max(self.alone, self.unexplained) >= CRASHES_MAX or self.count >= LOSSES_MAX


class Suspicions:
    """Tracks the losses of each task, and checks how the cluster narrows down the culprit.

    For each entry, `Losses` calls `before`, records the commands, and then calls `check_event` for
    each event, and `after`. The checks also update the counts, so this order matters.
    """

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self._losses: defaultdict[str, _Losses] = defaultdict(_Losses)
        self._workers: dict[str, Register] = {}
        # For each worker, when it last got a task, or else when it joined.
        self._served_ms: dict[str, int] = {}
        self._slots: dict[str, int | str] = {}  # By task. The tasks of a batch share a slot.
        self._on_trial: set[str] = set()  # The tasks that ran on trial before this entry.
        self.stopping: set[str] = set()  # The workers that were told to stop.
        self._returned: list[str] = []  # The tasks of the workers that this entry has lost.
        self._added: set[tuple[str, str | None]] = set()  # This entry's new steps, by task.
        self._checkpoints: dict[str, bytes] = {}  # The newest digest of each unfinished task.

    def registered(self, command: Register) -> None:
        """Record how a worker describes itself."""
        self._workers.setdefault(command.worker_id, command)
        self._served_ms.setdefault(command.worker_id, self._machine.cluster_time_ms)

    def stepped(self, command: AddSteps, reply: Accepted) -> None:
        """Record new steps, which show that the task advances."""
        if not reply.is_duplicate:
            names = [new.name for new in command.steps if not (new.cancel or new.attempt)]
            self._added |= {(command.task_id, name) for name in names}

    def reported(self, command: Report, reply: Accepted) -> None:
        """Record a checkpoint. One with another value shows that the task advances."""
        digest, task = command.checkpoint_digest, command.task_id
        if digest not in (None, self._checkpoints.get(task)) and not reply.is_duplicate:
            self._checkpoints[task] = digest or b""
            self._advanced(task)

    def _advanced(self, task: str) -> None:
        if task in self._losses:
            self._losses[task].alone = self._losses[task].unexplained = 0

    def before(self) -> None:
        """Record the state before the next entry is applied."""
        self._added.clear()
        self._on_trial = {task for _, task, _ in self._trials()}

    def check_event(self, event: Event, held: list[str]) -> Iterator[Finding]:
        """Check one event. *held* are the tasks that its worker had before, the oldest first."""
        worker, task = event.worker_id or "", event.task_id or ""
        if event.kind in (*FINAL, "restarted", "removed"):
            self._checkpoints.pop(task, None)
        if event.kind == "leased":
            self._slots[task] = slot_of(self._machine, task)
            yield from self._leased(worker, task, held)
        elif event.kind == "worker_lost":
            self._lost(worker, held)
        elif event.kind == "step" and (task, event.step) in self._added:
            self._advanced(task)
        elif event.kind == "step" and event.status == "processing" and task in self._returned:
            if self._losses[task].is_guilty:  # Its functions have failed instead of the task.
                del self._losses[task]
        elif event.kind == "blocked" and event.worker_id is None:
            return  # A retried task waits for its dependencies. If it is a suspect, it stays one.
        elif event.kind in ENDS_LEASE:
            yield from self._ended(event, task)

    def after(self) -> Iterator[Finding]:
        """Check the state after an entry."""
        returned, self._returned = self._returned, []
        for task_id in returned:
            task = self._machine.state.task(task_id)
            run = task.run if task and task.run else TaskRun()
            losses = self._losses[task_id]
            if run.is_suspect and run.suspects_max < SLOTS_MAX and not losses.is_suspected:
                yield (
                    "a task is suspected only after repeated losses",
                    f"{task_id} is a suspect after {losses.count} lost workers",
                )
        for worker, task_id, since_ms in self._trials():
            is_reserved = self._machine.state.tables.workers[worker].is_reserved
            if is_reserved and since_ms + MINUTE_MS <= self._machine.cluster_time_ms:
                yield (
                    "a task runs alone for a minute at most",
                    f"{worker} has been reserved for {task_id} since {since_ms} ms",
                )

    def _trials(self) -> Iterator[tuple[str, str, int]]:
        """Yield the worker, the task and the start time of each trial that is running."""
        tables = self._machine.state.tables
        for session in self._machine.state.sessions.values():
            for task in session.leases.values():
                run = tables.tasks[task].run or TaskRun()
                if run.is_suspect and not run.suspects_max:  # A limit of 0 marks a trial.
                    yield session.id, task, run.leased_at_ms or 0

    def _leased(self, worker: str, task: str, held: list[str]) -> Iterator[Finding]:
        now_ms = self._machine.cluster_time_ms
        limits = [self._losses[id_].suspects_max for id_ in (task, *held) if id_ in self._losses]
        limits = [limit for limit in limits if limit < inf]
        if limits and len(limits) > min(limits):
            yield (
                "each loss halves the suspects that run together",
                f"{worker} got {task} while it also had {', '.join(held)}",
            )
        tried = self._on_trial.intersection(held)
        if any(now_ms < self._losses[id_].alone_until_ms for id_ in tried):
            yield (
                "a task on trial runs alone at first",
                f"{worker} got {task} while it also had {', '.join(held)}",
            )
        if task in self._losses:
            # If the task is on trial, the worker was reserved after it had got its last task.
            self._losses[task].alone_until_ms = self._served_ms[worker] + MINUTE_MS
        self._served_ms[worker] = now_ms

    def _lost(self, worker: str, held: list[str]) -> None:
        """Count the loss of *worker* against those of its tasks that were running."""
        session = self._workers[worker]
        slots = {task: self._slots.get(task, task) for task in held}
        used = list(dict.fromkeys(slots.values()))[: session.slots]  # The others were prefetched.
        running = [task for task in held if slots[task] in used and not self._starts_once(task)]
        self._returned += held
        if worker in self.stopping:
            return
        for task in running:
            losses = self._losses[task]
            losses.count += 1
            # This task has lost another worker, so it may explain that of the task on trial.
            if losses.beside is not None and losses.beside in self._losses:
                self._losses[losses.beside].unexplained = 0
            losses.beside = None
        if session.has_child_processes:
            running = [t for t in running if self._losses[t].count >= SUSPECTED_IN_PROCESSES_FROM]
        for task in running:
            losses = self._losses[task]
            if len(held) == 1:
                losses.alone += 1
            if losses.count >= SUSPECTED_FROM:
                losses.is_suspected = True
                losses.suspects_max = ceil(min(losses.suspects_max, len(running)) / 2)
            if task in self._on_trial and len(held) > 1:
                losses.unexplained += 1
                for other in (id_ for id_ in held if id_ != task):
                    self._losses[other].beside = task
                    self._losses[other].is_suspected = True

    def _starts_once(self, task_id: str) -> bool:
        task = self._machine.state.task(task_id)
        return task is not None and task.spec.plain.is_at_most_once

    def _ended(self, event: Event, task: str) -> Iterator[Finding]:
        error = event.error or ""
        losses = self._losses.get(task) or _Losses()
        is_guilty = losses.is_guilty
        is_blamed = event.kind == "failed" and error.startswith(_BLAMED)
        if is_blamed and not is_guilty:
            yield "only a task that kills its workers fails for it", f"{task} failed: {losses}"
        if event.kind == "released" and error == _LOST and is_guilty:
            yield "a task that kills its workers finally fails", f"{task} runs again: {losses}"
        if is_blamed or error == "timeout":
            # The count starts again, but a suspect stays one.
            is_suspected = is_blamed or losses.is_suspected
            self._losses[task] = _Losses(
                suspects_max=losses.suspects_max, is_suspected=is_suspected
            )
        elif error not in _NO_REPORT:
            self._losses.pop(task, None)
