"""Checks queues, bulk operations and workers while the log is replayed.

The checks record the state machine's replies. Later log entries must be consistent with these
replies. For example, after a reply has confirmed that a queue is paused, no task of that queue may
be leased. The order of effects within one entry is not checked.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from quorate.base.values.events import Event
from quorate.base.values.new_task import TaskSpec
from quorate.base.values.step_values import CANCEL
from quorate.chaos.checkers.events import KEEPS_STATUS, shows_steps
from quorate.chaos.simulation.invariants.entries import Finding, Invariant, Replies
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.operations.commands import ActOnTasks, PurgeQueue, Started
from quorate.cluster.state_machine.operations.records import OperationKind, Operations
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.schedules.commands import RunSchedule
from quorate.cluster.state_machine.scheduling.commands import (
    Drain,
    Draining,
    Heartbeat,
    PauseChanged,
    Register,
    ResumeNode,
)
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks.commands import (
    Accepted,
    Cancel,
    DeleteTask,
    Removed,
    Retry,
)

SKIPS = "a deletion counts the running tasks that it skips"

WAITING = (TaskStatus.SCHEDULED, TaskStatus.BLOCKED, TaskStatus.PENDING, TaskStatus.RETRYING)
_ENDED = (TaskStatus.FAILED, TaskStatus.CANCELLED, TaskStatus.EXPIRED)
# For each bulk operation, the statuses of the tasks that it must change.
_CHANGED_BY = {
    OperationKind.RESUME: _ENDED,
    OperationKind.CANCEL_FAILED: (TaskStatus.FAILED,),
    OperationKind.CANCEL: WAITING,
    OperationKind.RUN_NOW: (TaskStatus.RETRYING,),
    OperationKind.WAKE: (),  # `workflows/waking.py` checks it.
    OperationKind.RETRY_CHILDREN: (),  # So does `workflows/mending.py`.
    OperationKind.DELETE: (*WAITING, *_ENDED, TaskStatus.COMPLETED),
}
_STARTING = PurgeQueue | ActOnTasks  # The commands that start a bulk operation.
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
    def of(cls, replies: Replies) -> _Entry:
        """Collect the changes from the commands and their replies."""
        commands = [command for command, _ in replies]
        removals = [(command, reply) for command, reply in replies if isinstance(reply, Removed)]
        return cls(
            resumed={reply.queue for _, reply in replies if isinstance(reply, PauseChanged)},
            heard={c.worker_id for c in commands if isinstance(c, Heartbeat | Register)},
            back={command.node for command in commands if isinstance(command, ResumeNode)},
            removed={reply.task_id for _, reply in removals},
            deleted={command.task_id for command, _ in removals if isinstance(command, DeleteTask)},
        )


class _Begun(NamedTuple):
    """A bulk operation in progress."""

    command: PurgeQueue | ActOnTasks
    began: int  # The log index at which the operation began.

    def selects(self, task: _LastSeen, queue: str | None) -> bool:
        """Whether the operation selects this *task* of this *queue*."""
        command, status = self.command, task.status
        if self.excludes(task):
            return False
        if isinstance(command, ActOnTasks):
            return _filter_selects(command, task, queue)
        return command.queue in (None, queue) and status in WAITING and not task.has_steps

    def excludes(self, task: _LastSeen) -> bool:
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
    key: str | None = None  # Its ordering key.
    has_steps: bool = False
    is_cancelling: bool = False  # Whether it has steps, and was ever asked to cancel.
    arrival: int = 0  # `State.newest_arrival` after the entry in which it last failed.
    error: str | None = None  # The error of its last failure.


def _filter_selects(command: ActOnTasks, task: _LastSeen, queue: str | None) -> bool:
    """Whether *task* of *queue* matches the filter of *command*, and its action must change it."""
    is_repair = command.action in (OperationKind.RESUME, OperationKind.CANCEL_FAILED)
    if is_repair and (task.spec.is_child or task.has_steps or task.spec.schedule):
        return False  # Their steps, their ancestors or other runs decide.
    if command.action is OperationKind.CANCEL and task.is_cancelling:
        return False
    criteria, status = command.filter, task.status
    if criteria.is_damaged:
        return False  # No run that uses this filter damages a body.
    matches = criteria.queue in (None, queue) and criteria.status in (None, status)
    if not task.spec.type:  # One entry added and removed the task, so its spec is unknown.
        return matches and status in _CHANGED_BY[command.action]
    matches &= set(criteria.meta) <= set(task.meta)
    matches &= all(f'"{n}": {v},'.encode() in task.payload for n, v in criteria.arguments)
    if (error := criteria.error) and error.group and error.code:
        # A group's name has "…" in place of the part of the error that varies.
        line = error.group.replace("…", error.code)
        matches &= (task.error or "").startswith(f"{line}\n")
    has_text = (criteria.text or "").encode() in task.payload  # No result has the text.
    return matches and has_text and status in _CHANGED_BY[command.action]


class Exemptions:
    """The base of an invariant whose feature is an exception to the rules of `QueuePromises`."""

    def removes(self, _task_id: str, /) -> bool:
        """Whether the feature allows the current entry to remove this task."""
        return False

    def is_child(self, _task_id: str, /) -> bool:
        """Whether a bulk action may leave this task to its ancestors, or skip it for them."""
        return False


class QueuePromises:
    """Checks the invariants of queues, bulk operations and workers."""

    def __init__(self, machine: StateMachine, invariants: Sequence[Invariant]) -> None:
        self._machine = machine  # The caller applies the log entries to this state machine.
        self._paused: set[str] = set()
        self._drained: set[str] = set()
        # Maps each worker of a suspended (silent) node to that node.
        self._silent: dict[str, str] = {}
        self._begun: dict[str, _Begun] = {}
        self._tasks: dict[str, _LastSeen] = {}
        self._exemptions = [each for each in invariants if isinstance(each, Exemptions)]

    def before(self) -> None:
        """Record the state before the next entry is applied."""
        nodes = {node for node, is_suspended in self._machine.worker_nodes.items() if is_suspended}
        workers = self._machine.state.tables.workers.values() if nodes else ()
        self._silent = {worker.id: worker.node for worker in workers if worker.node in nodes}

    def after(self, index: int, replies: Replies, events: Sequence[Event]) -> Iterator[Finding]:
        """Check the entry at *index*, and record its effects for the checks of later entries."""
        for command, reply in replies:
            is_new = isinstance(reply, Started) and not reply.is_duplicate
            if is_new and isinstance(command, _STARTING):
                self._begun[command.operation_id] = _Begun(command, index)
        entry = _Entry.of(replies)
        for event in events:
            yield from self._check_event(event, entry)
            yield from self._check_retry(event, replies)
            self._note_event(index, event)
        yield from self._check_finished(index)
        for command, reply in replies:
            if isinstance(reply, PauseChanged):
                if reply.is_paused:
                    self._paused.add(reply.queue)
                else:
                    self._paused.discard(reply.queue)
            elif isinstance(reply, Draining) and isinstance(command, Drain):
                self._drained.add(command.worker_id)
            elif isinstance(reply, Accepted) and isinstance(command, Cancel):
                self._note_cancel(command)

    # Leases and removals.

    def _check_event(self, event: Event, entry: _Entry) -> Iterator[Finding]:
        is_removal = event.kind == "removed" and event.error is None
        if event.kind == "leased":
            yield from self._check_lease(event, entry)
        elif is_removal and not self._may_be_removed(event, entry):
            where = self._tasks.get(event.task_id or "")
            yield "only selected or expired tasks are removed", f"{event.task_id}, {where}"

    def _check_lease(self, event: Event, entry: _Entry) -> Iterator[Finding]:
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
        seen = self._tasks.get(event.task_id or "")
        if seen is None:
            return False
        if any(each.removes(event.task_id or "") for each in self._exemptions):
            return True
        if event.task_id in entry.deleted and seen.status != TaskStatus.PROCESSING:
            return True
        if event.task_id in entry.removed and seen.status == TaskStatus.FAILED:
            return True
        age_ms = self._machine.wall_time_ms - seen.moved_ms
        if seen.status not in WAITING and age_ms >= seen.spec.policy.retention_ms:
            return True
        return any(
            begun.removes and begun.selects(seen, event.queue) and seen.submitted <= begun.began
            for begun in self._begun.values()
        )

    def _note_event(self, index: int, event: Event) -> None:
        if event.task_id is None:
            return
        if event.kind == "removed":
            self._tasks.pop(event.task_id, None)
        elif event.kind == "submitted":
            task = self._machine.state.task(event.task_id)
            spec = TaskSpec("", "") if task is None else task.spec.plain
            payload = self._machine.state.answer(State.read, task.payload if task else b"", {})
            meta = task.extras.meta if task and task.extras else ()
            self._tasks[event.task_id] = _LastSeen(
                submitted=index,
                moved=index,
                status=event.status,
                moved_ms=self._machine.wall_time_ms,
                spec=spec,
                payload=payload,
                meta=meta,
                key=task.extras.key if task and task.extras else None,
            )
        elif event.task_id in self._tasks:
            seen = self._tasks[event.task_id]
            is_put_back = seen.status not in WAITING and event.status in WAITING
            seen.status = event.status
            if event.kind == "failed":
                seen.arrival, seen.error = self._machine.state.newest_arrival, event.error
            seen.has_steps |= shows_steps(event)
            seen.is_cancelling |= (event.kind, event.step) == ("step", CANCEL)
            # A dead workflow that is cancelled waits again, so that it can compensate.
            is_revived = (event.kind, event.status) == ("cancel_requested", TaskStatus.FAILED)
            seen.is_cancelling |= is_revived and seen.has_steps
            if is_put_back or event.kind not in _NO_CHANGE:
                seen.moved = index
                seen.moved_ms = self._machine.wall_time_ms

    def _note_cancel(self, command: Cancel) -> None:
        """A forced cancel holds through a resume, although no event shows its step."""
        if command.force and (seen := self._tasks.get(command.task_id)):
            seen.is_cancelling |= seen.has_steps

    # Bulk operations.

    def _check_retry(self, event: Event, replies: Replies) -> Iterator[Finding]:
        seen = self._tasks.get(event.task_id or "") if event.kind == "ready" else None
        if seen is None or seen.status != TaskStatus.FAILED or seen.spec.is_child:
            return
        excluded = [begun.excludes(seen) for begun in self._begun.values()]
        is_by_id = any(isinstance(command, Retry | RunSchedule | Cancel) for command, _ in replies)
        if excluded and all(excluded) and not is_by_id:
            yield "a bulk retry takes no task that has failed since its check", f"{event.task_id}"

    def _check_finished(self, index: int) -> Iterator[Finding]:
        """Forget each finished bulk operation, and check that it changed all tasks it selected."""
        operations = self._machine.state.of(Operations)
        for id_, begun in list(self._begun.items()):
            record = operations.find(id_)
            if record is not None and record.finished_ms is None:
                continue
            del self._begun[id_]
            if record is not None and record.is_cancelled:
                continue
            if record is not None and record.is_cut_short and self._machine.state.disk.quotas:
                continue  # Archived tasks are retried only while there is disk space.
            if record is not None and record.digest and record.skipped < self._running(begun):
                yield SKIPS, f"{id_} has counted {record.skipped} of {self._running(begun)}"
            spares_children = record is None or record.skipped > 0 or record.unfinished > 0
            has_overtaken = record is not None and record.overtaken > 0
            for task_id, seen in self._tasks.items():
                if (spares_children or has_overtaken) and self._is_child(task_id):
                    continue
                if record is not None and record.cut_off and seen.spec.is_at_most_once:
                    continue
                if has_overtaken and seen.key is not None:
                    continue  # The later task of its key may have gone since.
                if seen.has_steps and seen.status in WAITING and begun.removes:
                    continue  # Under the newest rules, it must be cancelled first.
                if seen.moved < begun.began and begun.selects(seen, seen.spec.queue):
                    yield (
                        "a bulk operation covers every task it selects",
                        f"{begun.command.op} {id_} ended at {index}, {task_id} is {seen.status}",
                    )

    def _running(self, begun: _Begun) -> int:
        """How many tasks have run throughout the deletion of their queue's tasks."""
        command = begun.command
        if not (isinstance(command, ActOnTasks) and begun.removes):
            return 0
        return sum(
            seen.moved < begun.began and command.filter == TaskFilter(queue=seen.spec.queue)
            for task_id, seen in self._tasks.items()
            if seen.status == TaskStatus.PROCESSING and not self._is_child(task_id)
        )

    def _is_child(self, task_id: str) -> bool:
        return any(each.is_child(task_id) for each in self._exemptions)
