"""Checks what bulk actions, deletions and retentions do to the descendants of workflows.

The checker takes the family tree from the events, and the requested actions from the commands. It
reads the state only for the marks of steps, and for the times at which children are removed. A
child *follows* its parent if the deletion of the parent removes the child too.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, cast

from quorate.base.values.events import Event
from quorate.base.values.new_task import NO_EXTRAS
from quorate.base.values.step_values import CANCEL, WARNINGS_MAX
from quorate.chaos.simulation.invariants.entries import Finding, Replies
from quorate.cluster.state_machine.commands import Command, Refused
from quorate.cluster.state_machine.erasing.erasures import EraseTenant
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.memory import quota
from quorate.cluster.state_machine.model import COMPLETED, FINAL
from quorate.cluster.state_machine.operations.commands import ActOnTasks, Started
from quorate.cluster.state_machine.operations.records import OperationKind, Operations
from quorate.cluster.state_machine.queue_patterns import matches
from quorate.cluster.state_machine.records.steps import ABANDONED, WITHDRAWN
from quorate.cluster.state_machine.records.tasks import Task, removal_ms, steps_of
from quorate.cluster.state_machine.tasks.commands import Cancel, DeleteTask, Removed, RemoveDead
from quorate.cluster.state_machine.workflows.commands import AddSteps, Restart
from quorate.cluster.state_machine.workflows.records import Deletions, KeptChildren, Workflows
from tests.workloads.queues.invariants import Exemptions

Queues = tuple[str, ...]

COMPENSATIONS_GO_ON = "no bulk action stops a compensation"
ANCESTORS_FIRST = "a bulk cancel reaches a child through its ancestor"
DESCENDANTS_FOLLOW = "the descendants of a deleted task follow it"
HIDDEN_GO_ON = "a token's deletion cancels no child in another queue"
SPARED_NAMED = "a cancel warns of the compensation that it spares"
CHILDREN_KEPT = "a child is kept for as long as its parent keeps its step"


@dataclass(slots=True, eq=False)
class _TaskRecord:
    """A task that has not been removed."""

    id: str
    queue: str
    submitted: int  # The log index.
    parent: _TaskRecord | None
    retention_ms: int
    compensates: bool
    children: list[_TaskRecord] = field(default_factory=list)
    ended_ms: int | None = None  # Wall time.
    is_cancelling: bool = False
    is_exposed: bool = False  # Whether something other than a bulk action may stop it.
    is_gone: bool = False
    may_follow: Queues = ()  # The queues of the deletions that may have reached its parent.
    must_follow: Queues = ()  # The queues of the deletion that certainly has.

    def lineage(self) -> Iterator[_TaskRecord]:
        """This task, and its ancestors up to the first that has ended or is gone."""
        yield self
        if self.parent and self.parent.ended_ms is None and not self.parent.is_gone:
            yield from self.parent.lineage()


class DescendantPromises(Exemptions):
    """Follows all tasks from entry to entry."""

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self._tasks: dict[str, _TaskRecord] = {}
        self._actions: dict[str, tuple[ActOnTasks, int]] = {}  # Unfinished, each with its start.
        self._deleted_by_id: dict[str, Queues] = {}  # In the current entry.
        self._following: set[str] = set()  # The children that followed in the current entry.
        self._has_erasures = False
        self._was_quiet = False  # Whether earlier entries have left nothing that cancels a task.

    def removes(self, task_id: str) -> bool:
        """Whether the current entry was allowed to remove this task, as a descendant."""
        return task_id in self._following

    def is_child(self, task_id: str) -> bool:
        """Whether a bulk action may leave this task to its ancestors, or skip it for them."""
        record = self._tasks.get(task_id)
        return bool(record and record.parent)

    def after(self, replies: Replies, events: Sequence[Event]) -> Iterator[Finding]:
        """Check one entry."""
        state = self._machine.state
        self._deleted_by_id, self._following = {}, set()
        yield from self._check_hidden(replies, events)
        for command, reply in replies:
            if not isinstance(reply, Refused):
                self._note_command(command, reply)
        for event in events:
            if event.kind == "submitted":
                self._add(event)
            elif record := self._tasks.get(event.task_id or ""):
                yield from self._check_stop(record, event)
                self._note_event(record, event)
        unfinished = [operation.id for operation in state.of(Operations).open.values()]
        self._actions = {name: bulk for name, bulk in self._actions.items() if name in unfinished}
        if not state.of(Deletions).orphans:
            yield from self._check_deletions()
        if events and not state.of(KeptChildren).released:
            yield from self._check_retentions()

    def _check_hidden(self, replies: Replies, events: Sequence[Event]) -> Iterator[Finding]:
        """Judge a deletion by id, if nothing else in its entry may have cancelled a child.

        Call this for every entry, before its commands are noted: it also updates `_was_quiet`.
        """
        state, was_quiet = self._machine.state, self._was_quiet
        self._was_quiet = not (state.of(Workflows).cancellations or state.of(Operations).open)
        commands = [command for command, _ in replies]
        if not was_quiet:
            return
        if any(isinstance(command, Cancel | ActOnTasks | EraseTenant) for command in commands):
            return
        deletions = [command for command, reply in replies if isinstance(reply, Removed)]
        if len(deletions) != 1:
            return
        (deletion,) = deletions
        record = self._tasks.get(deletion.task_id) if isinstance(deletion, DeleteTask) else None
        named_ids = [getattr(other, "task_id", "") for other in commands]
        if record is None or named_ids.count(record.id) > 1:
            return
        queues = cast("DeleteTask", deletion).descendants_in
        stopped = {e.task_id for e in events if e.kind in ("cancel_requested", "cancelled")}
        for child in record.children:
            if child.id in stopped and not (child.is_exposed or matches(queues, child.queue)):
                yield HIDDEN_GO_ON, f"{child.id} is cancelled"

    def _note_command(self, command: Command[Any], reply: Any) -> None:
        record = self._tasks.get(getattr(command, "task_id", ""))
        if isinstance(command, ActOnTasks) and isinstance(reply, Started):
            if not reply.is_duplicate:
                self._begin(command)
        elif isinstance(command, EraseTenant):
            self._has_erasures = True
        elif record is None:
            return
        elif isinstance(command, Cancel | DeleteTask | RemoveDead):
            _expose([record], has_descendants=isinstance(command, Cancel) and command.force)
            if not isinstance(command, Cancel):
                self._deleted_by_id[record.id] = command.descendants_in or ()
        elif isinstance(command, Restart) or (
            isinstance(command, AddSteps) and any(new.cancel for new in command.steps)
        ):
            _expose(record.children)

    def _add(self, event: Event) -> None:
        task = self._machine.state.task(event.task_id or "")
        if task is None:  # It came and went in one entry.
            return
        extras = task.extras or NO_EXTRAS
        parent = self._tasks.get(extras.parent or "")
        steps = self._steps_of(extras.parent)
        step = None if steps is None else steps.by_name.get(extras.step or "")
        retention_ms, compensates = task.spec.policy.retention_ms, bool(step and step.compensates)
        record = _TaskRecord(
            task.id, task.spec.queue, event.index, parent, retention_ms, compensates
        )
        record.is_exposed = bool(extras.depends_on) or step is None
        self._tasks[task.id] = record
        if parent is not None:
            parent.children.append(record)

    def _steps_of(self, task_id: str | None) -> Any:
        task = self._machine.state.task(task_id or "")
        return None if task is None else steps_of(task)

    def _check_stop(self, record: _TaskRecord, event: Event) -> Iterator[Finding]:
        """Check that a bulk action was allowed to cancel or remove this unfinished child."""
        is_stop = event.kind in ("cancel_requested", "cancelled", "removed")
        if not is_stop or record.ended_ms is not None or record.is_cancelling or self._has_erasures:
            return
        deletions = [bulk for bulk, _ in self._actions.values() if bulk.action == "delete"]
        if event.kind == "removed" and any(bulk.descendants_in is None for bulk in deletions):
            return  # Such a deletion takes no descendants, and treats children like other tasks.
        line = list(record.lineage())  # From the task up to its root, which is the last item.
        if len(line) == 1 or any(task.is_exposed for task in line[:-1]):
            return
        parent = line[1]
        # A cancelled task passes the request on to all children but its own compensations.
        is_passed_down = parent.is_cancelling and not record.compensates
        if any(task.compensates for task in line[:-1]) and not is_passed_down:
            yield COMPENSATIONS_GO_ON, f"{record.id} is {event.kind}"
        cancels = [
            (bulk.filter, at) for bulk, at in self._actions.values() if bulk.action == "cancel"
        ]
        if len(cancels) == 1 and event.kind != "removed" and not parent.is_cancelling:
            chosen, began = cancels[0]
            is_by_queue_only = chosen == type(chosen)(queue=chosen.queue)
            is_selected = is_by_queue_only and parent.submitted < began
            if is_selected and chosen.queue in (None, parent.queue):
                yield ANCESTORS_FIRST, f"{record.id} is {event.kind} before its parent"

    def _note_event(self, record: _TaskRecord, event: Event) -> None:
        if event.kind == "removed":
            self._remove(record, event)
        elif event.kind == "cancel_requested":
            record.is_cancelling = True
        elif event.status in FINAL and (record.ended_ms is None or event.kind == "cancelled"):
            record.ended_ms = self._machine.wall_time_ms
            _expose(record.children)
        elif event.status not in FINAL and record.ended_ms is not None:
            # The task was retried.
            task = self._machine.state.task(record.id)
            record.ended_ms = None
            record.is_cancelling = task is None or bool(task.run and task.run.cancel_requested)
            _expose(record.children)
            record.is_exposed |= record.parent is not None

    def _begin(self, command: ActOnTasks) -> None:
        """Record a bulk action. A deletion may remove the orphans that it selects once they end."""
        self._actions[command.operation_id] = command, self._machine.applied_index
        for record in self._tasks.values():
            is_orphan = record.parent is not None and len(list(record.lineage())) == 1
            if is_orphan and command.filter.queue in (None, record.queue):
                record.may_follow += command.descendants_in or ()

    def _remove(self, record: _TaskRecord, event: Event) -> None:
        """Forget a task, and record in its children whether they may or must follow it.

        Each deletion that may have removed the task is a *reason*, given as the queues in which it
        removes descendants. Children must follow only if there is exactly one explanation.
        """
        del self._tasks[record.id]
        record.is_gone = True
        _expose(record.children)
        if event.error is not None:  # It was evicted.
            return
        has_ended = record.ended_ms is not None
        follows = has_ended and matches(record.may_follow, record.queue)
        if follows:
            self._following.add(record.id)
        reasons = {self._deleted_by_id[record.id]} if record.id in self._deleted_by_id else set()
        reasons |= {
            command.descendants_in or ()
            for command, _ in self._actions.values()
            if command.action is OperationKind.DELETE
            if command.filter.queue in (None, record.queue)
        }
        if follows:
            reasons |= {record.must_follow, record.may_follow}
        age_ms = self._machine.wall_time_ms - (record.ended_ms or 0)
        may_have_expired = has_ended and age_ms >= record.retention_ms
        is_certain = len(reasons) == 1 and not (may_have_expired or self._has_erasures)
        for child in record.children:
            child.may_follow += tuple(queue for queues in reasons for queue in queues)
            child.must_follow = next(iter(reasons)) if is_certain else ()

    def _check_deletions(self) -> Iterator[Finding]:
        for record in self._tasks.values():
            if record.ended_ms is not None and matches(record.must_follow, record.queue):
                yield DESCENDANTS_FOLLOW, f"{record.id} has ended, and is left"

    def _check_retentions(self) -> Iterator[Finding]:
        state = self._machine.state
        for record in self._tasks.values():
            if record.parent is None or record.ended_ms is None:
                continue
            task, parent = state.task(record.id), state.task(record.parent.id)
            if task is None or parent is None:
                continue
            expected = max(record.ended_ms + record.retention_ms, _kept_until(parent, task))
            is_owed = _removal(task) == math.inf and _may_owe(task)
            if _removal(task) != expected and not is_owed:
                yield CHILDREN_KEPT, f"{task.id} goes at {_removal(task)}, not at {expected}"


class SparedPromises:
    """Checks that a cancelled workflow has a warning if one of its compensations keeps running."""

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self._had_space = False  # A warning needs free space in the quota.

    def after(self, _replies: Replies, events: Sequence[Event]) -> Iterator[Finding]:
        """Check one entry."""
        state, before = self._machine.state, self._had_space
        has_space = quota.left_for_details(state) > 1 << 20  # Far more than warnings need.
        self._had_space = has_space
        if not (before and has_space):
            return
        for event in events:
            task = state.task(event.task_id or "") if event.kind == "cancel_requested" else None
            steps = task and steps_of(task)
            if not steps or CANCEL not in steps.by_name or len(steps.warnings) == WARNINGS_MAX:
                continue
            is_warned = any("spares" in text for text in steps.warnings)
            for step in steps.open_steps():
                undoes = step.compensates in ("failure", "exception") and step.kind != "sleep"
                # The task's earlier failure, or a person, may have cancelled that child already.
                is_spared = undoes and step.fate not in (ABANDONED, WITHDRAWN)
                if is_spared and step.added < steps.by_name[CANCEL].added and not is_warned:
                    yield SPARED_NAMED, f"{step.name} of {event.task_id}"


def _expose(tasks: list[_TaskRecord], *, has_descendants: bool = False) -> None:
    for task in tasks:
        task.is_exposed = True
        if has_descendants:
            _expose(task.children, has_descendants=True)


def _kept_until(parent: Task, child: Task) -> float:
    """Until when *parent* keeps *child* from being removed, or 0 if it does not."""
    steps = steps_of(parent)
    if steps is None:  # It runs from its start under the id of the former parent.
        return 0
    ids = [step.task_id for step in steps.by_name.values()] + steps.resumable_children()
    is_needed = COMPLETED not in (parent.status, child.status)
    # Simulated children leave out no option but their retention.
    is_kept = child.id in ids and (is_needed or child.spec.plain.left_out)
    return _removal(parent) if is_kept else 0


def _may_owe(task: Task) -> bool:
    """Whether *task* has failed, and has a compensation or a cleanup that has not completed."""
    steps = steps_of(task)
    if steps is None or task.status != "failed":
        return False
    return any(step.compensates and step.status != "completed" for step in steps.by_name.values())


def _removal(task: Task) -> float:
    """When the task's retention ends. Infinity if it is unfinished or has no such time."""
    return (removal_ms(task) or math.inf) if task.status in FINAL else math.inf
