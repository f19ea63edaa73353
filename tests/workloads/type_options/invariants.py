"""Checks that tasks get the options of their type.

Also checks that a task does not use up an attempt when a worker fails to start it.

Like those of queues, the checks compare each log entry with the state machine's earlier replies.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Any

from quorate.base.values.events import Event
from quorate.base.values.new_task import NewTask, TaskSpec
from quorate.chaos.simulation.invariants.entries import Finding, Replies
from quorate.cluster.state_machine.commands import Refusal, Refused
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.schedules.commands import PutSchedule, ScheduleChanged
from quorate.cluster.state_machine.scheduling.commands import SetTypeOptions
from quorate.cluster.state_machine.tasks.commands import Accepted, Fail, Submit

_QUEUE_LEFT_OUT = 1  # This bit of `TaskSpec.left_out` says that no queue was given.
_TRIES = 16  # A task may fail permanently once workers have failed to start it this many times.


class TypePromises:
    """Tracks each type's options, the submitted tasks, and each task's failed starts."""

    def __init__(self) -> None:
        self._queues: dict[str, str | None] = {}  # Queue of each type.
        # Submitted tasks by id, without the fields that may differ in a repeated submission.
        self._submitted: dict[str, NewTask] = {}
        self._unstarted: Counter[str] = Counter()

    def after(self, replies: Replies, events: Sequence[Event]) -> Iterator[Finding]:
        """Check one entry."""
        queues = {event.task_id: event.queue for event in events if event.kind == "submitted"}
        changes = (event for event in events if event.kind == "schedule_changed")
        for command, reply in replies:
            if isinstance(command, SetTypeOptions):
                self._queues |= dict.fromkeys(command.types)  # Types without options lose theirs.
                self._queues |= {options.type: options.queue for options in command.options}
            elif isinstance(command, Submit):
                yield from self._submit(command, reply, queues)
            elif isinstance(command, Fail) and isinstance(reply, Accepted):
                yield from self._fail(command, reply)
            elif (
                isinstance(command, PutSchedule)
                and isinstance(reply, ScheduleChanged)
                and not reply.is_duplicate
            ):
                yield from self._put(command, next(changes))

    def _put(self, command: PutSchedule, event: Event) -> Iterator[Finding]:
        """Check that the event of a schedule has the queue that its tasks get."""
        expected = self._queue_of(command.definition.spec)
        if event.queue != expected:
            yield (
                "a schedule's events have the queue of its tasks",
                f"an event of {command.name} has the queue {event.queue} instead of {expected}",
            )

    def _queue_of(self, spec: TaskSpec) -> str:
        is_left_out = spec.left_out & _QUEUE_LEFT_OUT
        return (self._queues.get(spec.type) if is_left_out else None) or spec.queue

    def _submit(
        self, command: Submit, reply: Any, queues: dict[str | None, str | None]
    ) -> Iterator[Finding]:
        """Check that a repeated submission is not refused, and that tasks get the right queue.

        A task that was submitted without a queue must be in the queue that is set for its type.
        """
        if isinstance(reply, Refused):
            if reply.refusal is Refusal.ID_CONFLICT and not self._is_conflict(command):
                yield "resubmitting the same body returns the same task", reply.detail
            return
        for new in command.tasks:
            self._submitted.setdefault(new.id, _body(new))
            expected = self._queue_of(new.spec)
            if queues.get(new.id, expected) != expected:
                yield (
                    "only omitted options are taken from the task type",
                    f"{new.id} is in queue {queues[new.id]} instead of {expected}",
                )

    def _is_conflict(self, command: Submit) -> bool:
        return any(self._submitted.get(new.id, _body(new)) != _body(new) for new in command.tasks)

    def _fail(self, command: Fail, reply: Accepted) -> Iterator[Finding]:
        """Check that a task does not use up an attempt when a worker fails to start it."""
        if reply.is_duplicate:
            return
        if command.started:
            del self._unstarted[command.task_id]
            return
        self._unstarted[command.task_id] += 1
        tries = self._unstarted[command.task_id]
        if reply.status is TaskStatus.FAILED and tries < _TRIES:
            yield (
                "a run that never started is not an attempt",
                f"{command.task_id} failed after only {tries} runs that never started",
            )


def _body(new: NewTask) -> NewTask:
    return new._replace(extras=None, idempotency=None)
