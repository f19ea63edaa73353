"""Checks the order in which urgent workflows, other started work and new tasks start."""

from __future__ import annotations

from collections.abc import Iterator

from quorate.chaos.simulation.invariants.entries import Finding
from quorate.chaos.simulation.workloads.workflows.invariants.changes import Change, TaskCopy
from quorate.cluster.state_machine.model import BLOCKED, PENDING
from quorate.cluster.state_machine.rule_versions import URGENCY_FROM
from quorate.cluster.state_machine.step_values import StepKind
from quorate.cluster.state_machine.tasks.commands import Complete, Fail

_URGENT = {StepKind.SLEEP, StepKind.SIGNAL, StepKind.CANCEL}


class Order:
    """Knows what has woken the workflows, wherever only one cause is possible."""

    def __init__(self) -> None:
        self._urgent: set[str] = set()  # These are pending.
        self._abandoning: set[str] = set()  # The tasks that may have cancelled a child.

    def note(self, change: Change) -> None:
        """Follow a change, after its leases were checked."""
        for old in change.before.values():
            new = change.after.get(old.id)
            if old.cancel_requested or old.status.is_final or any(e.cancel for e in change.stored):
                self._abandoning.add(old.id)
            if new is None or new.status is not PENDING:
                self._urgent.discard(old.id)
            elif old.spec.has_steps and old.status in (BLOCKED, PENDING):
                ended = _ended_kinds(old, new)
                if ended and ended <= _URGENT and change.version >= URGENCY_FROM:
                    self._urgent.add(old.id)

    def check(self, change: Change, task: TaskCopy, other: TaskCopy) -> Iterator[Finding]:
        """Check that *task* may start, although *other* is pending and suits all workers."""
        if not _competes(other, task):
            return
        what = f"{task.id} started before {other.id}"
        if not _is_started(task):
            yield "started work goes first", what
        elif other.id in self._urgent and not task.spec.has_steps:
            yield "a timer, a signal or a cancel overtakes children", what
        elif self._is_woken_by_child(change, task):
            yield "the end of a child overtakes nobody", what

    def _is_woken_by_child(self, change: Change, task: TaskCopy) -> bool:
        old = change.before.get(task.id)
        if old is None or old.status is not BLOCKED or task.id in self._abandoning:
            return False
        is_outcome = isinstance(change.command, Complete | Fail) and not task.cancel_requested
        return is_outcome and _ended_kinds(old, task) == {StepKind.TASK}


def _ended_kinds(old: TaskCopy, new: TaskCopy) -> set[StepKind]:
    return {e.kind for e in new.steps.values() if new.has_ended(e.name) > old.has_ended(e.name)}


def _is_started(task: TaskCopy) -> bool:
    return task.spec.has_steps or task.spec.is_child


def _competes(task: TaskCopy, leased: TaskCopy) -> bool:
    """Whether a pending *task* is started work that could have had the slot of *leased*."""
    if not _is_started(task) or task.is_picky or task.spec.limits or task.extras.key is not None:
        return False
    one, other = task.spec, leased.spec
    return (one.queue, one.priority, one.tenant) == (other.queue, other.priority, other.tenant)
