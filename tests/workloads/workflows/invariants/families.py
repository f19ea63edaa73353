"""Checks the rules for a task and its descendants: keys, retention and size."""

from __future__ import annotations

from collections.abc import Iterator

from quorate.base.values.events import Event
from quorate.base.values.step_values import StepStatus
from quorate.chaos.simulation.invariants.entries import Finding
from quorate.cluster.state_machine.archiving.removals import RemoveArchived
from quorate.cluster.state_machine.model import FAILED
from quorate.cluster.state_machine.operations.commands import ActOnTasks
from tests.workloads.workflows.invariants.changes import Change, TaskCopy

_BODY_BYTES_MAX = 512  # What a body counts for at most, beside a 64th of its size.


class FamilyPromises:
    """Follows all tasks, and the keys of each child's ancestors."""

    def __init__(self) -> None:
        self._tasks: dict[str, TaskCopy] = {}
        # For each unfinished child: the ancestor that has each queue and key.
        self._keys: dict[str, dict[tuple[str, str | None], str]] = {}
        self._failed: set[str] = set()  # The children that have failed.
        self._deletable: set[str] = set()  # The tasks that a bulk deletion may have selected.

    def check(self, change: Change) -> Iterator[Finding]:
        """Check one change."""
        for task_id in change.before:
            del self._tasks[task_id]
        self._tasks.update(change.after)
        if isinstance(change.accepted, ActOnTasks) and change.accepted.action == "delete":
            self._deletable.update(self._tasks)
        for event in change.events:
            task_id = event.task_id or ""
            if task := change.after.get(task_id) or change.before.get(task_id):
                yield from self._check_key(event, task)
                yield from self._check_end(change, event, task)
        for task in change.after.values():
            yield from _check_size(task)

    def _check_key(self, event: Event, task: TaskCopy) -> Iterator[Finding]:
        """Track the ancestors' keys of each unfinished child, and check a lease against them."""
        if event.kind == "submitted" and task.extras.parent is not None:
            parent = self._tasks[task.extras.parent]
            parent_key = {(parent.spec.queue, parent.extras.key): parent.id}
            self._keys[task.id] = self._keys.get(parent.id, {}) | parent_key
        elif event.kind in ("completed", "failed", "cancelled", "expired", "removed"):
            self._keys.pop(task.id, None)
        elif event.kind == "leased" and task.extras.key is not None:
            for child, keys in self._keys.items():
                if keys.get((task.spec.queue, task.extras.key), task.id) != task.id:
                    yield "a key is held until all descendants end", f"{task.id} beside {child}"

    def _check_end(self, change: Change, event: Event, task: TaskCopy) -> Iterator[Finding]:
        """Track the failed tasks, and check why a task has failed or was removed."""
        was_cancelled = change.before.get(task.id, task).status == "cancelled"
        if event.kind in ("ready", "blocked") and was_cancelled:
            # Its end has released the children, and a retry does not take that back.
            self._failed -= {step.task_id for step in task.steps.values()}
        elif event.kind == "failed":
            self._failed.add(task.id)
            is_aborted = getattr(change.command, "task_id", None) != task.id
            is_full = (event.error or "").startswith("cluster_full")
            if is_aborted and task.spec.has_steps and is_full:
                yield "a full cluster skips no compensation", task.id
        elif event.kind == "removed" and event.error is None:
            is_by_timer = change.command is None and task.id not in self._deletable
            has_expired = is_by_timer or isinstance(change.command, RemoveArchived)
            if has_expired and self._is_needed(task):
                yield "a failed child stays while its workflow needs it", task.id

    def _is_needed(self, task: TaskCopy) -> bool:
        """Whether *task* is a failed child of an unfinished task, a dead letter or such a child."""
        parent = self._tasks.get(task.extras.parent or "")
        step = parent and parent.steps.get(task.extras.step or "")
        if not (parent and step and task.id in self._failed):
            return False
        if (step.task_id, step.status) != (task.id, StepStatus.FAILED):
            return False
        is_dead = parent.status is FAILED and not parent.spec.is_child
        return is_dead or not parent.status.is_final or self._is_needed(parent)


def _check_size(task: TaskCopy) -> Iterator[Finding]:
    """Check what the steps count for against an upper bound. Signals count in full."""
    most = 0
    for step in task.steps.values():
        sizes = step.result_bytes or len(step.result or b""), len(step.exception or b"")
        divisor = 1 if step.kind == "signal" else 64
        most += sum(min(size, _BODY_BYTES_MAX) + size // divisor for size in sizes)
        most += len(step.name) + len(step.error or "")
    if task.steps_bytes > most:
        yield "stored results count with a part of their size", f"{task.id}: {task.steps_bytes}"
