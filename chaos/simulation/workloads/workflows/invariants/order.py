"""Checks the order in which urgent workflows, other started work and new tasks start."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from quorate.chaos.simulation.invariants.entries import Finding
from quorate.chaos.simulation.workloads.workflows.invariants.changes import Change, TaskCopy
from quorate.cluster.state_machine.model import BLOCKED, PENDING
from quorate.cluster.state_machine.rule_versions import URGENCY_FROM
from quorate.cluster.state_machine.step_values import StepKind
from quorate.cluster.state_machine.tasks.commands import Complete


class Order:
    """Knows what has woken the pending workflows, wherever only one cause is possible."""

    def __init__(self) -> None:
        self._urgent: set[str] = set()
        # For each workflow that a child has woken, the tasks that were pending then.
        self._behind: dict[str, list[TaskCopy]] = {}
        self._abandoning: set[str] = set()  # The tasks that may have cancelled a child.

    def note(self, change: Change, tasks: Mapping[str, TaskCopy]) -> None:
        """Follow a change, after its leases were checked."""
        for old in change.before.values():
            new = change.after.get(old.id)
            self._behind.pop(old.id, None)
            if new is None or new.status is not PENDING:
                self._urgent.discard(old.id)
            if old.cancel_requested or old.status.is_final or any(e.cancel for e in change.stored):
                self._abandoning.add(old.id)
            if new and new.status is PENDING and change.version >= URGENCY_FROM:
                self._note_pending(change, old, new, tasks)

    def _note_pending(
        self, change: Change, old: TaskCopy, new: TaskCopy, tasks: Mapping[str, TaskCopy]
    ) -> None:
        if not old.spec.has_steps or old.status not in (BLOCKED, PENDING):
            return
        ended = {
            e.kind for e in new.steps.values() if new.has_ended(e.name) > old.has_ended(e.name)
        }
        if ended and ended <= {StepKind.SLEEP, StepKind.SIGNAL, StepKind.CANCEL}:
            self._urgent.add(new.id)
        elif (
            ended == {StepKind.TASK}
            and old.status is BLOCKED
            and isinstance(change.command, Complete)
            and new.id not in self._abandoning
        ):
            pending = [each for each in tasks.values() if each.status is PENDING]
            self._behind[new.id] = [each for each in pending if each.id not in change.after]

    def check(self, change: Change, task: TaskCopy, other: TaskCopy) -> Iterator[Finding]:
        """Check that *task* may start, although *other* is pending and suits all workers."""
        if not _competes(other, task):
            return
        what = f"{task.id} started before {other.id}"
        if not _is_started(task):
            yield "started work goes first", what
        elif other.id in self._urgent and not task.spec.has_steps:
            yield "a timer, a signal or a cancel overtakes children", what
        elif any(each is other for each in self._behind.get(task.id, ())):
            events = [each.kind for each in change.events if each.task_id == task.id]
            if events == ["leased"]:
                yield "the end of a child overtakes nobody", what


def _is_started(task: TaskCopy) -> bool:
    return task.spec.has_steps or task.spec.is_child


def _competes(task: TaskCopy, leased: TaskCopy) -> bool:
    """Whether a pending *task* is started work that could have had the slot of *leased*."""
    if not _is_started(task) or task.is_picky or task.spec.limits or task.extras.key is not None:
        return False
    one, other = task.spec, leased.spec
    return (one.queue, one.priority, one.tenant) == (other.queue, other.priority, other.tenant)
