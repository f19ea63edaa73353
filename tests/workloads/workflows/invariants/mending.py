"""Checks the retry of a single child ("mending"), and which children a retry may resume.

Such a retry must leave the siblings alone. No retry may resume a child that was erased, that ran
without its parent, or that is outside the queues of the caller's token.
"""

from __future__ import annotations

from collections.abc import Iterator

from quorate.base.values.frozen_texts import STOPPED
from quorate.base.values.step_values import (
    BEGUN_PREFIX,
    OPEN,
    THIRD_REPLAY,
    WARNINGS_MAX,
    StepKind,
    StepStatus,
)
from quorate.chaos.simulation.invariants.entries import Finding
from quorate.cluster.state_machine.model import BLOCKED, FAILED, PROCESSING
from quorate.cluster.state_machine.tasks.commands import Cancel, Retry
from quorate.cluster.state_machine.workflows.commands import AddSteps
from tests.workloads.workflows.invariants.changes import Change, TaskCopy

_Step = tuple[str | None, str | None]  # The id of a task, and the name of one of its steps.


class MendingPromises:
    """Follows the steps of erased children, of those that ran alone, and of abandoned ones."""

    def __init__(self) -> None:
        self._tasks: dict[str, TaskCopy] = {}
        self._closed: dict[_Step, str] = {}  # Steps that must get no new child, with the rule.
        self._abandoned: set[str] = set()  # The children that have outlasted their parent.
        self._inputs: dict[_Step, str | None] = {}  # Of discarded functions that keep their key.
        self._visible: dict[str, tuple[str, ...] | None] = {}  # The queues of each last retry.

    def check(self, change: Change) -> Iterator[Finding]:
        """Check one change, and update the model. The `_check` methods also do both."""
        self._tasks.update(change.after)
        if isinstance(change.command, AddSteps) and change.command.has_more and change.is_stop:
            yield "no retry stops while further children follow", change.command.task_id
        for task_id in change.erased:
            self._close(change.before[task_id], "no plain retry revives an erased child")
        if isinstance(change.accepted, Cancel):
            self._abandoned.discard(change.accepted.task_id)  # No resume must run it now.
        for event in change.events:
            if event.kind in ("restarted", "submitted"):  # A child that is gone keeps its id.
                self._forget(event.task_id)
        for task_id, new in change.after.items():
            yield from self._check_keys(change.before.get(task_id, new), new)
            if change.is_retried(task_id):
                yield from self._check_retry(change, new)
            if names := change.reopened(task_id):
                yield from self._check_reopened(change.before[task_id], new, names)
            if new.status.is_final and not change.before.get(task_id, new).status.is_final:
                self._abandoned.update(new.awaited_tasks().values())
            for name in new.awaited_tasks():
                if rule := self._closed.get((task_id, name)):
                    yield rule, f"{name} of {task_id}"

    def _check_keys(self, old: TaskCopy, new: TaskCopy) -> Iterator[Finding]:
        """Check that a function that keeps its key warns if it runs again with other inputs.

        The old inputs are recorded when a retry replaces the function by its `begun:` step.
        """
        for name in [key for key in new.steps if key not in old.steps]:
            if lost := old.steps.get(name.removeprefix(BEGUN_PREFIX)):
                has_key = lost.kind is StepKind.FUNCTION and lost.status is StepStatus.FAILED
                self._inputs[new.id, lost.name] = lost.inputs if has_key else None
            elif BEGUN_PREFIX + name in old.steps and new.steps[name].inputs:
                before = self._inputs.pop((new.id, name), None)
                is_warned = any(f"{name!r} has the step_key" in text for text in new.warnings)
                can_warn = len(new.warnings) < WARNINGS_MAX
                if before not in (None, new.steps[name].inputs) and can_warn and not is_warned:
                    yield "a kept key with other inputs gives a warning", f"{name} of {new.id}"

    def _close(self, child: TaskCopy, rule: str) -> None:
        """Record that the step of *child* breaks *rule* if it waits for a child again."""
        parent = self._tasks.get(child.extras.parent or "")
        step = parent and parent.steps.get(child.extras.step or "")
        if step and step.task_id == child.id:
            self._closed[child.extras.parent, step.name] = rule

    def _forget(self, task_id: str | None) -> None:
        self._closed = {step: rule for step, rule in self._closed.items() if step[0] != task_id}

    def _check_retry(self, change: Change, task: TaskCopy) -> Iterator[Finding]:
        command = change.command
        self._abandoned.discard(task.id)
        self._visible[task.id] = command.visible if isinstance(command, Retry) else None
        if isinstance(command, AddSteps):  # Its parent's run has resumed it.
            visible = self._visible[task.id] = self._visible.get(command.task_id)
            if visible is not None and task.spec.queue not in visible:
                yield "a retry resumes no child outside its token's queues", task.id
        elif isinstance(command, Retry):
            if command.task_id != task.id:
                yield "a child's retry leaves its siblings alone", task.id
            if command.from_step is not None and not change.goes_forward:
                self._forget(task.id)
            # A child that only finishes its cancel needs no parent.
            may_be_alone = command.may_be_alone or (task.cancel_requested and not command.from_step)
            if task.is_alone and not (may_be_alone or change.before[task.id].is_alone):
                yield "a child runs alone only on request", task.id
        if task.is_alone:
            self._close(task, "a parent never learns of a child that ran alone")

    def _check_reopened(self, old: TaskCopy, new: TaskCopy, names: list[str]) -> Iterator[Finding]:
        """Check a task whose steps *names* are open again, because their children were retried."""
        if new.status is PROCESSING and new.lease_token == old.lease_token:
            yield "no run goes on with a failure that was taken back", new.id
        is_revived = (old.status, new.status) == (FAILED, BLOCKED)
        if (old.status.is_final and not is_revived) or old.spec.replay < THIRD_REPLAY:
            yield "only a failed ancestor goes on with its child, after the child's end", new.id
        first = min(old.steps[name].position or 0 for name in names)
        for step in old.steps.values():
            is_later = step.status is OPEN or (step.position or 0) > first
            is_lost = step.status is not StepStatus.COMPLETED and step.name not in old.lasting
            is_lost &= not STOPPED.matches(step.error)  # The next run stops there again.
            if step.task_id in self._abandoned and is_later and is_lost and old.status.is_final:
                yield "no ancestor goes on without the children that it has cancelled", new.id
