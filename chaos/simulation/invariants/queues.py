"""Checks queues, idempotency keys, bulk operations and workers while the log is replayed.

The checks record the state machine's replies. Later log entries must be consistent with these
replies. For example, after a reply has confirmed that a queue is paused, no task of that queue may
be leased. The order of effects within one entry is not checked.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from quorate.chaos.checkers.events import KEEPS_STATUS, shows_steps
from quorate.chaos.simulation.invariants.duplicates import DuplicatePromises
from quorate.chaos.simulation.invariants.entries import Answered, Finding, Invariant
from quorate.chaos.simulation.invariants.lost_workers import Losses
from quorate.chaos.simulation.invariants.refused_starts import RefusalPromises
from quorate.chaos.simulation.invariants.type_options import TypePromises
from quorate.chaos.simulation.workloads.catalogue import WORKLOADS
from quorate.chaos.simulation.workloads.descendants.invariants import DescendantPromises
from quorate.chaos.simulation.workloads.erasure.invariants import SKIPS, ErasurePromises
from quorate.cluster.state_machine.events import Event
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.new_task import TaskSpec
from quorate.cluster.state_machine.operations.commands import (
    ActOnTasks,
    PurgeQueue,
    RetryDead,
    Started,
)
from quorate.cluster.state_machine.operations.records import OperationKind, Operations
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.scheduling.commands import (
    Drain,
    Draining,
    Heartbeat,
    PauseChanged,
    Register,
    ResumeNode,
)
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.step_values import CANCEL
from quorate.cluster.state_machine.tasks.commands import DeleteTask, Removed, Retry

WAITING = (TaskStatus.SCHEDULED, TaskStatus.BLOCKED, TaskStatus.PENDING, TaskStatus.RETRYING)
_ENDED = (TaskStatus.FAILED, TaskStatus.CANCELLED, TaskStatus.EXPIRED)
# For each bulk operation, the statuses of the tasks that it must change.
_CHANGED_BY = {
    OperationKind.RETRY: _ENDED,
    OperationKind.CANCEL: WAITING,
    OperationKind.RUN_NOW: (TaskStatus.RETRYING,),
    OperationKind.WAKE: (),  # `workflows/waking.py` checks it.
    OperationKind.RETRY_CHILDREN: (),  # So does `workflows/mending.py`.
    OperationKind.DELETE: (*WAITING, *_ENDED, TaskStatus.COMPLETED),
}
_STARTING = PurgeQueue | RetryDead | ActOnTasks  # The commands that start a bulk operation.
# These kinds of events do not count as a change to the task.
_NO_CHANGE = KEEPS_STATUS | {"ready"}


class _Entry(NamedTuple):
    """What the commands of the current entry change for queues, workers and nodes."""

    resumed: set[str]  # Queues that were paused or resumed.
    heard: set[str]  # Workers that sent a heartbeat or registered, maybe on another node.
    # Nodes that were suspended for being silent, and that the leader has now heard from again.
    back: set[str]
    removed: set[str]  # Tasks removed by id.
    deleted: set[str]  # Those of them that need not be dead letters.

    @classmethod
    def of(cls, answered: Answered) -> _Entry:
        """Collect the changes from the commands and their replies."""
        commands = [command for command, _ in answered]
        removals = [(command, reply) for command, reply in answered if isinstance(reply, Removed)]
        return cls(
            {reply.queue for _, reply in answered if isinstance(reply, PauseChanged)},
            {c.worker_id for c in commands if isinstance(c, Heartbeat | Register)},
            {command.node for command in commands if isinstance(command, ResumeNode)},
            {reply.task_id for _, reply in removals},
            {command.task_id for command, _ in removals if isinstance(command, DeleteTask)},
        )


class _Begun(NamedTuple):
    """A bulk operation in progress."""

    command: PurgeQueue | RetryDead | ActOnTasks
    began: int  # The log index at which the operation began.

    def selects(self, task: _LastSeen, queue: str | None) -> bool:
        """Whether the operation selects this *task* of this *queue*."""
        command, status = self.command, task.status
        if self.has_checked_before(task):
            return False
        if isinstance(command, ActOnTasks):
            if command.action is OperationKind.RETRY and task.spec.is_child:
                return False
            if command.action is OperationKind.CANCEL and task.is_cancelling:
                return False
            wanted = command.filter
            if wanted.is_damaged:
                return False  # No run that uses this filter damages a body.
            is_wanted = wanted.queue in (None, queue) and wanted.status in (None, status)
            if not task.spec.type:  # One entry added and removed the task, so its spec is unknown.
                return is_wanted and status in _CHANGED_BY[command.action]
            is_wanted &= set(wanted.meta) <= set(task.meta)
            is_wanted &= all(f'"{n}": {v},'.encode() in task.payload for n, v in wanted.arguments)
            if wanted.error_group and wanted.error_variant:
                line = wanted.error_group.replace("…", wanted.error_variant)
                is_wanted &= (task.error or "").startswith(f"{line}\n")
            has_text = (wanted.text or "").encode() in task.payload  # No result has the text.
            return is_wanted and has_text and status in _CHANGED_BY[command.action]
        if command.queue not in (None, queue):
            return False
        if isinstance(command, PurgeQueue):
            return status in WAITING and not task.has_steps
        return status == TaskStatus.FAILED and not task.spec.is_child

    def has_checked_before(self, task: _LastSeen) -> bool:
        """Whether *task* ended after the operation's `ended_by`, which excludes the task."""
        bound = None if isinstance(self.command, PurgeQueue) else self.command.ended_by
        return bound is not None and task.arrival > bound

    @property
    def removes(self) -> bool:
        """Whether the operation removes the tasks that it selects."""
        if isinstance(self.command, ActOnTasks):
            return self.command.action is OperationKind.DELETE
        return isinstance(self.command, PurgeQueue)


@dataclass(slots=True)
class _LastSeen:
    """The last known state of a task."""

    submitted: int  # The log index at which the task was submitted.
    moved: int  # The log index at which the task last changed.
    status: str | None
    moved_ms: int  # The wall time at which the task last changed.
    spec: TaskSpec
    payload: bytes = field(repr=False)
    meta: tuple[tuple[str, str], ...] = ()
    has_steps: bool = False
    is_cancelling: bool = False  # Whether it has steps, and was ever asked to cancel.
    arrival: int = 0  # `State.newest_arrival` after the entry in which it last failed.
    error: str | None = None  # The error of its last failure.


class Promises:
    """Checks the invariants of queues, idempotency keys, bulk operations and workers."""

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine  # The caller applies the log entries to this state machine.
        self._paused: set[str] = set()
        self._drained: set[str] = set()
        # Maps each worker of a suspended (silent) node to that node.
        self._silent: dict[str, str] = {}
        self._begun: dict[str, _Begun] = {}
        self._places: dict[str, _LastSeen] = {}
        self._losses = Losses(machine)
        self._duplicates = DuplicatePromises(machine)
        self._invariants: list[Invariant] = [
            *(self._duplicates, TypePromises(machine), RefusalPromises(machine)),
            *(kind(machine) for each in WORKLOADS for kind in each.invariants),
        ]
        # These two know of further reasons to remove a task.
        (self._erasures,) = (x for x in self._invariants if isinstance(x, ErasurePromises))
        (self._descendants,) = (x for x in self._invariants if isinstance(x, DescendantPromises))

    def before(self) -> None:
        """Record the state before the next entry is applied."""
        self._losses.before()
        nodes = {node for node, is_suspended in self._machine.worker_nodes.items() if is_suspended}
        workers = self._machine.state.tables.workers.values() if nodes else ()
        self._silent = {worker.id: worker.node for worker in workers if worker.node in nodes}

    def after(self, index: int, answered: Answered, events: Sequence[Event]) -> Iterator[Finding]:
        """Check the entry at *index*."""
        for command, reply in answered:
            is_new = isinstance(reply, Started) and not reply.is_duplicate
            if is_new and isinstance(command, _STARTING):
                self._begun[command.operation_id] = _Begun(command, index)
        for invariant in self._invariants:
            yield from invariant.after(answered, events)
        entry = _Entry.of(answered)
        self._losses.hear(answered)
        for event in events:
            yield from self._happened(event, entry)
            yield from self._retried(event, answered)
            yield from self._losses.happened(event)
            self._move(index, event)
        yield from self._losses.after()
        yield from self._finished(index)
        for command, reply in answered:
            if isinstance(reply, PauseChanged):
                (self._paused.add if reply.is_paused else self._paused.discard)(reply.queue)
            elif isinstance(reply, Draining) and isinstance(command, Drain):
                self._drained.add(command.worker_id)

    # Leases and removals.

    def _happened(self, event: Event, entry: _Entry) -> Iterator[Finding]:
        is_removal = event.kind == "removed" and event.error is None
        if event.kind == "leased":
            yield from self._leased(event, entry)
        elif is_removal and not self._may_be_removed(event, entry):
            where = self._places.get(event.task_id or "")
            yield "only selected or expired tasks are removed", f"{event.task_id}, {where}"

    def _leased(self, event: Event, entry: _Entry) -> Iterator[Finding]:
        worker = event.worker_id or ""
        if event.queue in self._paused - entry.resumed:
            yield "tasks of a paused queue wait", f"{event.task_id} went to {worker}"
        if worker in self._drained:
            yield "a draining worker gets no new tasks", f"{worker} got {event.task_id}"
        node = self._silent.get(worker)
        if node is not None and node not in entry.back and worker not in entry.heard:
            yield (
                "workers of a silent node get no new tasks",
                f"{worker} on {node} got {event.task_id}",
            )

    def _may_be_removed(self, event: Event, entry: _Entry) -> bool:
        """Whether removing the task was allowed.

        A task may be removed by id, by a bulk operation, or when its retention time is over.
        """
        place = self._places.get(event.task_id or "")
        if place is None:
            return False
        if self._erasures.removes(event.task_id or ""):
            return True
        if self._descendants.has_followed(event.task_id or ""):
            return True
        if event.task_id in entry.deleted and place.status != TaskStatus.PROCESSING:
            return True
        if event.task_id in entry.removed and place.status == TaskStatus.FAILED:
            return True
        age_ms = self._machine.wall_time_ms - place.moved_ms
        if place.status not in WAITING and age_ms >= place.spec.policy.retention_ms:
            return True
        return any(
            begun.removes and begun.selects(place, event.queue) and place.submitted <= begun.began
            for begun in self._begun.values()
        )

    def _move(self, index: int, event: Event) -> None:
        if event.task_id is None:
            return
        if event.kind == "removed":
            self._places.pop(event.task_id, None)
        elif event.kind == "submitted":
            task = self._machine.state.task(event.task_id)
            spec = TaskSpec("", "") if task is None else task.spec.plain
            payload = self._machine.state.answer(State.read, task.payload if task else b"", {})
            meta = task.extras.meta if task and task.extras else ()
            self._places[event.task_id] = _LastSeen(
                index, index, event.status, self._machine.wall_time_ms, spec, payload, meta
            )
        elif event.task_id in self._places:
            place = self._places[event.task_id]
            is_put_back = place.status not in WAITING and event.status in WAITING
            place.status = event.status
            if event.kind == "failed":
                place.arrival, place.error = self._machine.state.newest_arrival, event.error
            place.has_steps |= shows_steps(event)
            place.is_cancelling |= (event.kind, event.error) == ("step", CANCEL)
            if is_put_back or event.kind not in _NO_CHANGE:
                place.moved = index
                place.moved_ms = self._machine.wall_time_ms

    # Bulk operations.

    def _retried(self, event: Event, answered: Answered) -> Iterator[Finding]:
        place = self._places.get(event.task_id or "") if event.kind == "ready" else None
        if place is None or place.status != TaskStatus.FAILED or place.spec.is_child:
            return
        are_earlier = [each.has_checked_before(place) for each in self._begun.values()]
        if are_earlier and all(are_earlier) and not any(isinstance(e, Retry) for e, _ in answered):
            yield "a bulk retry takes no task that has failed since its check", f"{event.task_id}"

    def _finished(self, index: int) -> Iterator[Finding]:
        """Check that each finished bulk operation has changed every task that it selected."""
        operations = self._machine.state.of(Operations)
        for id_, begun in list(self._begun.items()):
            known = operations.find(id_)
            if known is not None and known.finished_ms is None:
                continue
            del self._begun[id_]
            if known is not None and known.is_cancelled:
                continue
            if known is not None and known.is_cut_short and self._machine.state.disk.quotas:
                continue  # Archived tasks are retried only while there is disk space.
            if known is not None and known.digest and known.skipped < self._running(begun):
                yield SKIPS, f"{id_} has counted {known.skipped} of {self._running(begun)}"
            spares_children = known is None or known.skipped > 0 or known.unfinished > 0
            for task_id, place in self._places.items():
                if spares_children and self._descendants.is_child(task_id):
                    continue
                if place.moved < begun.began and begun.selects(place, place.spec.queue):
                    yield (
                        "a bulk operation covers every task it selects",
                        f"{begun.command.op} {id_} ended at {index}, {task_id} is {place.status}",
                    )

    def _running(self, begun: _Begun) -> int:
        """How many tasks have run throughout the deletion of their queue's tasks."""
        command = begun.command
        if not (isinstance(command, ActOnTasks) and begun.removes):
            return 0
        return sum(
            place.moved < begun.began and command.filter == TaskFilter(queue=place.spec.queue)
            for task_id, place in self._places.items()
            if place.status == TaskStatus.PROCESSING and not self._descendants.is_child(task_id)
        )
