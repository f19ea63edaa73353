"""Checks the order in which urgent workflows, other started work and new tasks start."""

from __future__ import annotations

from collections.abc import Iterator

from quorate.base.values.step_values import StepKind
from quorate.chaos.simulation.invariants.entries import Finding
from quorate.cluster.state_machine.model import BLOCKED, PENDING
from quorate.cluster.state_machine.tasks.commands import Complete, Fail
from tests.workloads.workflows.invariants.changes import Change, TaskCopy

_URGENT = {StepKind.SLEEP, StepKind.SIGNAL, StepKind.CANCEL}


class Order:
    """Tracks urgent workflows: pending ones that only a sleep, a signal or a cancel has woken."""

    def __init__(self) -> None:
        self._urgent: set[str] = set()
        self._abandoning: set[str] = set()  # The tasks that may have cancelled a child.

    def note(self, change: Change) -> None:
        """Follow a change, after its leases were checked."""
        for old in change.before.values():
            new = change.after.get(old.id)
            cancels_step = any(step.cancel for step in change.stored)
            if old.cancel_requested or old.status.is_final or cancels_step:
                self._abandoning.add(old.id)
            if new is None or new.status is not PENDING:
                self._urgent.discard(old.id)
            elif old.spec.has_steps and old.status in (BLOCKED, PENDING):
                ended = _ended_kinds(old, new)
                if ended and ended <= _URGENT:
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
    """The kinds of the steps that have ended in *new*, but not in *old*."""
    ended = (step for step in new.steps.values() if new.has_ended(step.name))
    return {step.kind for step in ended if not old.has_ended(step.name)}


def _is_started(task: TaskCopy) -> bool:
    """Whether *task* is part of work that has begun: a workflow with steps, or a child."""
    return task.spec.has_steps or task.spec.is_child


def _competes(pending: TaskCopy, leased: TaskCopy) -> bool:
    """Whether *pending* is started work that could have had the slot of *leased*."""
    is_restricted = pending.is_picky or pending.spec.limits or pending.extras.key is not None
    return (
        _is_started(pending)
        and not is_restricted
        and pending.spec.queue == leased.spec.queue
        and pending.spec.priority == leased.spec.priority
        and pending.spec.tenant == leased.spec.tenant
    )
