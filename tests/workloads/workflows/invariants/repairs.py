"""Checks that no repair repeats or loses work: keys stay, cancels hold, and dependants come back.

`trees.py` checks the ids of children, and `steps.py` which steps and signals a repair leaves.
"""

from __future__ import annotations

from collections.abc import Iterator

from quorate.base.values.rule_versions import UNSEEN_CANCELS_FROM
from quorate.base.values.step_values import (
    CANCEL,
    CLEANUP,
    DEPENDENCY_PREFIX,
    FOURTH_REPLAY,
    StepKind,
    StepStatus,
    StepView,
)
from quorate.chaos.simulation.invariants.entries import Finding
from quorate.cluster.state_machine.archiving.removals import RemoveArchived
from quorate.cluster.state_machine.commands import Refusal, Refused
from quorate.cluster.state_machine.disk.part import SetDiskQuota
from quorate.cluster.state_machine.model import FAILED, FINAL, TaskStatus
from quorate.cluster.state_machine.tasks.commands import Accepted, Cancel, Retry
from quorate.cluster.state_machine.workflows.commands import AddSteps
from tests.workloads.workflows.invariants.changes import Change, TaskCopy

_KEPT_KEYS = "a step keeps its key unless new keys are asked for"
_NEW_KEYS = "a resume that goes back gives new keys"
_HOLDS = "only a resume from a step overrides a cancel"
_REMEMBERED = "a dead letter accepts and remembers a cancel"
_STAYS = "a dead letter that has compensated stays one after a cancel"
_UNSAVED = "unsaved#1"  # Stands for any step that no run has saved.


class KeyPromises:
    """Compares the keys of a workflow's functions before and after each change."""

    def check(self, change: Change) -> Iterator[Finding]:
        """Check one change."""
        for task_id, old in change.before.items():
            new = change.after.get(task_id)
            if new is None or new.restarts != old.restarts or change.is_replaced(task_id):
                continue
            if start := change.start_of_new_keys(task_id):
                yield from _check_new_keys(old, new, start)
            elif new.discarded != old.discarded:
                for name in [*(step.name for step in _functions(old)), _UNSAVED]:
                    if new.key_of(name) != old.key_of(name):
                        yield _KEPT_KEYS, f"{name} of {task_id}"


def _functions(task: TaskCopy) -> list[StepView]:
    return [step for step in task.work() if step.kind is StepKind.FUNCTION]


def _check_new_keys(old: TaskCopy, new: TaskCopy, start: StepView) -> Iterator[Finding]:
    for step in _functions(old):
        if step.name in new.steps:
            continue  # It does not run again.
        must_keep, what = old.keeps_key(step, start), f"{step.name} of {old.id}"
        if must_keep != (new.key_of(step.name) == old.key_of(step.name)):
            yield _KEPT_KEYS if must_keep else _NEW_KEYS, what
    # The workers of earlier versions can renew all keys at once only if no step keeps its key.
    renews_all = old.spec.replay >= FOURTH_REPLAY
    if renews_all and new.key_of(_UNSAVED) == old.key_of(_UNSAVED):
        yield _NEW_KEYS, f"the unsaved steps of {old.id}"


class CancelPromises:
    """Follows the tasks that a person has cancelled by their ids, and their failed children."""

    def __init__(self) -> None:
        self._tasks: dict[str, TaskCopy] = {}
        self._called_off: set[str] = set()
        self._unreached: dict[str, str] = {}  # Failed children, each with its cancelled parent.

    def check(self, change: Change) -> Iterator[Finding]:
        """Check one change, and update the model. The `_check` methods also do both."""
        for task_id, old in change.before.items():
            del self._tasks[task_id]
            if task_id not in change.after or change.is_replaced(task_id):
                self._called_off.discard(task_id)
                yield from _check_removal(change, old)
            elif change.is_retried(task_id):
                yield from self._check_resume(change, old, change.after[task_id])
        self._tasks.update(change.after)
        command = change.command
        if isinstance(command, Cancel) and command.task_id in change.before:
            yield from self._check_cancel(change, command)
        for child_id, parent_id in list(self._unreached.items()):
            child, parent = self._tasks.get(child_id), self._tasks.get(parent_id)
            is_overridden = parent is None or not parent.cancel_requested
            if is_overridden or not child or child.status is not FAILED or child.cancel_requested:
                del self._unreached[child_id]
            elif change.is_passed_on:
                yield "a cancel reaches the failed children", f"{child_id} of {parent_id}"

    def _check_cancel(self, change: Change, command: Cancel) -> Iterator[Finding]:
        old, new = change.before[command.task_id], change.after[command.task_id]
        what = f"{old.id} is {new.status} after {change.reply}"
        if not isinstance(change.reply, Accepted):
            is_refused = isinstance(change.reply, Refused)
            is_final = is_refused and change.reply.refusal is Refusal.NOT_CANCELLABLE
            if old.status is FAILED and is_final:
                yield _REMEMBERED, what
            return
        self._called_off.add(old.id)
        failed = [step for step in old.work() if step.status is StepStatus.FAILED]
        if not (command.force or old.cancel_requested or old.status is TaskStatus.CANCELLED):
            for step in failed:
                if step.task_id and not step.compensates and step.name not in old.lasting:
                    self._unreached[step.task_id] = old.id
        if old.status is not FAILED:
            return
        if command.force or not old.spec.has_steps:
            is_right = new.status is TaskStatus.CANCELLED
        else:  # It stays a dead letter only if it has begun to compensate, or owes a step.
            unfinished = [step for step in old.work() if step.status is not StepStatus.COMPLETED]
            has_begun = any(step.compensates not in (None, CLEANUP) for step in old.steps.values())
            may_stay = has_begun or any(step.compensates for step in unfinished)
            is_right = CANCEL in new.steps and (may_stay or not new.status.is_final)
            has_compensated = any(s.compensates not in (None, CLEANUP) for s in old.work()[-1:])
            if has_compensated and change.rules >= UNSEEN_CANCELS_FROM and new.status is not FAILED:
                yield _STAYS, what
        if not is_right:
            yield _REMEMBERED, what

    def _check_resume(self, change: Change, old: TaskCopy, new: TaskCopy) -> Iterator[Finding]:
        command = change.command
        has_start = isinstance(command, Retry) and command.from_step is not None
        # A task without steps is resumed by its id or by a filter, but not by its parent.
        is_by_parent = isinstance(command, AddSteps)
        if has_start or not (old.spec.has_steps or is_by_parent):
            self._called_off.discard(old.id)
            return
        is_root = old.spec.has_steps and not old.spec.is_child
        is_known = is_root and old.cancel_requested
        if old.id not in self._called_off and not is_known:
            return
        if is_by_parent and old.status is TaskStatus.CANCELLED:
            yield "no resume of its parent runs a cancelled child", old.id
        elif not new.cancel_requested:
            yield _HOLDS, old.id


def _check_removal(change: Change, task: TaskCopy) -> Iterator[Finding]:
    if task.id in change.erased:
        return
    statuses = [task.status, *(event.status for event in change.events if event.task_id == task.id)]
    if task.spec.has_steps and not FINAL.intersection(statuses):
        yield "an unfinished workflow is not deleted", f"{task.id} was {task.status}"


class DependantPromises:
    """Follows the tasks that a dependency has cancelled."""

    def __init__(self) -> None:
        self._tasks: dict[str, TaskCopy] = {}
        self._stranded: dict[str, str] = {}  # Each with that dependency.
        self._due: set[str] = set()  # Those whose dependency has been resumed.
        self._has_quota = False  # If so, there may be no space to keep or resume them.

    def check(self, change: Change) -> Iterator[Finding]:
        """Check one change, and update the model."""
        self._has_quota |= isinstance(change.command, SetDiskQuota)
        if self._has_quota:
            return
        for task_id in change.before:
            self._tasks.pop(task_id, None)
        self._tasks.update(change.after)
        for task_id, dependency_id in list(self._stranded.items()):
            yield from self._follow(change, task_id, dependency_id)
        for task in change.after.values():
            self._note_end(change, task)
        if change.is_passed_on:
            for task_id in sorted(self._due):
                yield "a resume brings back the dependants", f"{task_id} is still cancelled"

    def _follow(self, change: Change, task_id: str, dependency_id: str) -> Iterator[Finding]:
        command, dependency = change.command, self._tasks.get(dependency_id)
        is_removed = task_id not in self._tasks
        if is_removed and dependency and dependency.status is FAILED:
            is_by_timer = command is None and not change.operations
            if not dependency.spec.is_child and (
                is_by_timer or isinstance(command, RemoveArchived)
            ):
                yield "a dependant is kept as long as the dead letter", task_id
        is_called_off = isinstance(command, Cancel) and command.task_id == task_id
        is_lost = dependency is None or change.is_replaced(dependency_id)
        if is_removed or is_called_off or is_lost or change.is_retried(task_id):
            del self._stranded[task_id]
            self._due.discard(task_id)
        elif change.is_retried(dependency_id):
            self._due.add(task_id)

    def _note_end(self, change: Change, task: TaskCopy) -> None:
        has_ended = any(e.kind == "cancelled" and e.task_id == task.id for e in change.events)
        if not has_ended or task.spec.is_child or task.spec.has_steps or task.extras.runs_anyway:
            return
        for name, step in task.steps.items():
            dependency = self._tasks.get(step.task_id or "")
            is_cause = name.startswith(DEPENDENCY_PREFIX) and step.error is not None
            if is_cause and dependency and dependency.status.is_final:
                self._stranded[task.id] = dependency.id
