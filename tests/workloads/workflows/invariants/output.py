"""Checks the output of tasks across replays, retries and restarts, against a plain list of values.

It assumes that output stays below its limit, that workers send all values, and that these differ.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass

from quorate.chaos.simulation.invariants.entries import Finding
from quorate.cluster.state_machine.disk.part import SetDiskQuota
from quorate.cluster.state_machine.output.commands import Emit
from tests.workloads.workflows.invariants.changes import Change, TaskCopy
from tests.workloads.workflows.programs import WORKFLOW


@dataclass(slots=True)
class _Value:
    content: bytes
    step: str | None  # None if the handler itself has emitted it.
    follows: set[int]  # The positions of the steps that had ended.
    is_outdated: bool = False  # Whether a retry has discarded one of those steps.
    is_settled: bool = False  # Whether the task has restarted since.
    is_copy: bool = False  # Whether a child has forwarded it.
    is_replaced: bool = False  # Whether that child has lost it in the current log entry.

    def stays(self, task: TaskCopy) -> bool:
        """Whether a new run of *task* keeps the value."""
        if not task.spec.has_steps:
            return False
        if self.is_settled:
            return True
        if self.is_copy and (self.step in task.steps or self.step in task.resumable):
            return True
        if self.step is None:
            return not self.is_outdated
        return task.has_ended(self.step)


class OutputPromises:
    """Follows the values that each workflow must have."""

    def __init__(self) -> None:
        self._values: defaultdict[str, list[_Value]] = defaultdict(list)
        self._received: Counter[int] = Counter()  # By lease token.
        self._has_quota = False
        self._trimmed: set[str] = set()  # The tasks that have lost values to a full disk.

    def check(self, change: Change) -> Iterator[Finding]:
        """Check one change."""
        self._has_quota |= isinstance(change.command, SetDiskQuota)
        workflows = [task for task in change.after.values() if task.spec.type == WORKFLOW]
        if isinstance(change.accepted, Emit):
            self._receive(change, change.accepted)
        for task in workflows:
            self._follow(change, task)
        for task in workflows:
            if change.is_last:
                values = self._values[task.id]
                values[:] = [value for value in values if not value.is_replaced]
            if self._has_quota and task.output.missed:
                self._trimmed.add(task.id)
            if task.id not in self._trimmed:
                yield from self._compare(task)

    def _receive(self, change: Change, command: Emit) -> None:
        task = change.after[command.task_id]
        names = command.steps or (None,) * len(command.values)
        known_count = self._received[command.lease_token] - command.offset
        new = list(zip(command.values, names, strict=True))[known_count:]
        self._received[command.lease_token] += len(new)
        self._values[task.id] += [_Value(content, step, _positions(task)) for content, step in new]
        for parent, step in _receivers(change, task):
            self._values[parent] += [_Value(data, step, set(), is_copy=True) for data, _ in new]

    def _follow(self, change: Change, task: TaskCopy) -> None:
        """Update the expected values of *task* and its ancestors with a change."""
        values = self._values[task.id]
        kinds = {event.kind for event in change.events if event.task_id == task.id}
        if "submitted" in kinds or (change.is_retried(task.id) and not task.spec.has_steps):
            values.clear()
        for value in values:
            value.is_settled |= "restarted" in kinds
            value.is_outdated |= not value.follows <= _positions(task)
        old = change.before.get(task.id, task)
        # The steps that got a new child instead of resuming the old one, whose values must go.
        anew = {
            name
            for name, child in task.awaited_tasks().items()
            if name in old.resumable and name not in old.steps
            if change.is_replaced(child) or child in change.after.keys() - change.before.keys()
        }
        unsettled = (value for value in values if not value.is_settled)
        replaced = {value.content for value in unsettled if value.step in anew}
        for task_id in (task.id, *(parent for parent, _ in _receivers(change, task))):
            for value in self._values[task_id]:
                value.is_replaced |= value.content in replaced
        if "leased" in kinds:
            lost = {value.content for value in values if not value.stays(task)}
            values[:] = [value for value in values if value.content not in lost]
            for parent, _ in _receivers(change, task):
                for value in self._values[parent]:
                    value.is_replaced |= value.content in lost

    def _compare(self, task: TaskCopy) -> Iterator[Finding]:
        values, page = self._values[task.id], task.output
        expected = tuple(value.content for value in values)
        if page.values != expected:
            what = f"{task.id} has {page.values} instead of {expected}"
            yield "a new run replaces exactly the values that it emits again", what
        steps = [value.step for value in values]
        stored_steps = [source.step for source in page.sources] or [None] * len(values)
        if stored_steps != steps:
            yield "each value names its step", f"{task.id} has {page.sources} instead of {steps}"
        by_handler = sum(value.step is None and not value.is_settled for value in values)
        if page.sources and task.emitted not in (None, by_handler):
            what = f"{task.id} skips {task.emitted} instead of {by_handler}"
            yield "a replay skips the handler's own values that are stored", what
        if not task.lease_token:
            return
        for earlier, following in task.readers:
            kept = 0 if following.is_restarted else len(earlier.values) - following.rewound
            if (*earlier.values[:kept], *following.values) != expected:
                what = f"{task.id} answers {following} after {earlier}"
                yield "a reader ends up with the values that count", what


def _receivers(change: Change, task: TaskCopy) -> Iterator[tuple[str, str]]:
    """The ancestors that get the output of *task*, each with its step."""
    parent = change.after.get(task.extras.parent or "")
    if task.extras.forwards_output and parent is not None and parent.status != "completed":
        for step in parent.steps.values():
            if step.task_id == task.id and step.status == "open":
                yield parent.id, step.name
                yield from _receivers(change, parent)


def _positions(task: TaskCopy) -> set[int]:
    return {step.position for step in task.steps.values() if step.position is not None}
