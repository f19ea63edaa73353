"""Checks when and how open steps end, and when blocked tasks wake.

The end of a task may reach its dependants in the next entry whose work budget allows it.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from quorate.base.values.step_values import CANCEL, DEPENDENCY_PREFIX, OPEN, StepStatus
from quorate.chaos.simulation.invariants.entries import Finding
from quorate.cluster.state_machine.model import BLOCKED, FINAL
from quorate.cluster.state_machine.workflows.commands import AddSteps, Suspend
from tests.workloads.workflows.invariants.changes import Change, TaskCopy

_Step = tuple[str, str]  # The id of a task, and the name of one of its steps.
_STATUS_AFTER = {
    "completed": StepStatus.COMPLETED,
    "failed": StepStatus.FAILED,
    "expired": StepStatus.FAILED,
    "cancelled": StepStatus.CANCELLED,
    "removed": StepStatus.CANCELLED,
}


class _Ending(NamedTuple):
    """How a step must end, because its child or dependency has ended."""

    status: StepStatus
    result: bytes | None
    log_index: int

    @property
    def outcome(self) -> tuple[StepStatus, bytes | None]:
        return self.status, self.result


class WaitPromises:
    """Follows each open step, and what each blocked task waits for."""

    def __init__(self) -> None:
        self._sleeps: dict[_Step, tuple[int, bool]] = {}  # The end, and whether that is a date.
        self._awaited: dict[_Step, str] = {}  # The child or dependency.
        self._owed: dict[_Step, _Ending] = {}  # How each open step must end soon.
        self._ended: dict[str, _Ending] = {}  # The tasks that are over now.
        # A dependency may change while the leader looks it up. Any of these outcomes is right.
        self._possible: dict[_Step, set[tuple[StepStatus, bytes | None]]] = {}
        # The steps that wait for a child that had ended. A cancel may still change that end.
        self._late: set[_Step] = set()
        self._removed: set[str] = set()
        self._until: dict[str, Sequence[Sequence[str]]] = {}  # As in `Suspend`, by blocked task.
        # The runs that were asked to cancel, and may have suspended before they knew.
        self._cancelled_leases: set[int | None] = set()

    def check(self, change: Change) -> Iterator[Finding]:
        """Check one change, and update the model. Each call uses what the earlier ones noted."""
        yield from self._check_sleeps(change)
        self._note_endings(change)
        yield from self._check_endings(change)
        self._note_lookups(change)
        self._note_waits(change)
        for task in change.after.values():
            yield from self._check_wait(change, task)
            yield from _check_dependencies(task)

    def _check_sleeps(self, change: Change) -> Iterator[Finding]:
        """Record new sleeps, check all open ones, and forget those that have ended."""
        command = change.accepted
        if isinstance(command, AddSteps):
            for new in change.stored:
                end_ms = new.until_ms if new.sleep_ms is None else change.wall_ms + new.sleep_ms
                if end_ms is not None and new.name not in change.before[command.task_id].steps:
                    self._sleeps[command.task_id, new.name] = end_ms, new.sleep_ms is None
        for (task_id, name), (end_ms, is_date) in list(self._sleeps.items()):
            left_ms = end_ms - (change.date_ms if is_date else change.wall_ms)
            status = _status(change, task_id, name)
            what = f"{name} of {task_id}: {left_ms} ms left"
            if status is not OPEN:
                del self._sleeps[task_id, name]
            if status is StepStatus.COMPLETED and left_ms > 0:
                yield "a sleep never ends early", what
            elif status is OPEN and left_ms <= 0 and change.is_settled:
                yield "a sleep ends on time", what
            elif status is OPEN and task_id in change.after and _is_called_off(change, task_id):
                task = change.after[task_id]
                if task.status.is_final or not task.steps[name].compensates:
                    yield "cancelling a task cancels its sleeps", what

    def _note_endings(self, change: Change) -> None:
        for event in change.events:
            task_id = event.task_id or ""
            if event.kind not in _STATUS_AFTER and event.status in FINAL:
                continue
            for step in [step for step in self._late if self._awaited[step] == task_id]:
                self._owed.pop(step, None)
            if event.kind not in _STATUS_AFTER:
                self._ended.pop(task_id, None)
                continue
            task = change.after.get(task_id)
            result = task.result if task and event.kind == "completed" else None
            ending = _Ending(_STATUS_AFTER[event.kind], result, change.log_index)
            self._ended[task_id] = ending
            if event.kind == "removed":
                self._removed.add(task_id)
            for step, other in self._awaited.items():
                if other == task_id:
                    self._owed.setdefault(step, ending)
                    self._possible.get(step, set()).add(ending.outcome)

    def _check_endings(self, change: Change) -> Iterator[Finding]:
        """Check the steps that wait for a task, and then record the new ones."""
        for step, other in list(self._awaited.items()):
            task_id, name = step
            status, owed = _status(change, *step), self._owed.get(step)
            if status is OPEN:
                is_due = change.is_settled and step not in change.unread
                is_due &= change.is_passed_on or step not in self._late
                if owed and is_due and owed.log_index < change.log_index:
                    yield "a step ends when its task ends", f"{name} of {task_id} waits for {other}"
                continue
            del self._awaited[step]
            self._late.discard(step)
            self._owed.pop(step, None)
            possible = self._possible.pop(step, set()) | ({owed.outcome} if owed else set())
            if status is None or (status is StepStatus.CANCELLED and _gives_up(change, *step)):
                continue
            ended = change.after[task_id].steps[name]
            if possible and (ended.error or "").startswith("cluster_full"):
                continue  # There was no space for the outcome.
            if (status, ended.result) not in possible:
                yield "a step ends as its task did", f"{name} of {task_id} is {status}, not {owed}"
        for task in change.after.values():
            for name, other in task.awaited_tasks().items():
                is_new_child = not ((task.id, name) in self._awaited or ":" in name)
                if is_new_child and other in self._ended:
                    self._late.add((task.id, name))
                self._awaited[task.id, name] = other
                if other in self._ended:
                    self._owed.setdefault((task.id, name), self._ended[other])

    def _note_lookups(self, change: Change) -> None:
        """Collect the outcomes that the leader may find for dependencies that it looks up."""
        for step in change.unread & self._awaited.keys():
            other, possible = self._awaited[step], self._possible.setdefault(step, set())
            if owed := self._owed.pop(step, None):
                possible.add(owed.outcome)
            if other in self._removed:
                possible.add((StepStatus.CANCELLED, None))
            if other in self._ended:
                self._owed[step] = self._ended[other]

    def _note_waits(self, change: Change) -> None:
        command = change.command
        for event in change.events:
            task = change.after.get(event.task_id or "")
            if event.kind == "cancel_requested" and event.lease_token is not None:
                self._cancelled_leases.add(event.lease_token)
            if task is None or event.status != BLOCKED or event.kind in ("step", "output"):
                continue
            if event.kind == "woken":
                self._until.pop(task.id, None)  # `waking.py` checks the reason.
            elif event.lease_token in self._cancelled_leases:
                self._until.pop(task.id, None)  # Whether `until` counts depends on what it knew.
            elif event.kind == "blocked" and isinstance(command, Suspend):
                self._until[task.id] = command.until
            elif event.kind == "blocked" and task.spec.has_steps:  # It waits for children.
                self._until[task.id] = [list(task.awaited_tasks())]
            else:  # It has dependencies, or was asked to cancel.
                names = [name for name in task.awaited_tasks() if not task.steps[name].compensates]
                self._until[task.id] = [names]
        for task_id in self._until.keys() & change.after.keys():
            if names := change.reopened(task_id) or change.overtaken(task_id):
                self._until[task_id] = [[*all_of, *names] for all_of in self._until[task_id]]

    def _check_wait(self, change: Change, task: TaskCopy) -> Iterator[Finding]:
        until = self._until.get(task.id)
        if until is None:
            return
        old = change.before.get(task.id, task)
        ended = {name for name in old.steps if name not in task.steps}  # A lease discards some.
        is_over = any(
            all(name in ended or task.has_ended(name) for name in all_of) for all_of in until
        )
        is_over |= any(task.needs_worker(name) for names in until for name in names)
        if task.status is BLOCKED:
            if is_over:
                yield "a task wakes when its wait is over", f"{task.id} waits for {until}"
            return
        del self._until[task.id]
        if not (is_over or task.status.is_final or _is_called_off(change, task.id)):
            yield "a task is blocked until its wait is over", f"{task.id} woke before {until}"


def _check_dependencies(task: TaskCopy) -> Iterator[Finding]:
    if task.status.is_final:
        return
    for other in task.extras.depends_on:
        step = task.steps.get(DEPENDENCY_PREFIX + other)
        if step is None or (step.status is OPEN and task.status is not BLOCKED):
            yield "a dependant waits for its dependencies", f"{task.id} is {task.status}: {step}"
        elif step.status not in (OPEN, StepStatus.COMPLETED) and not task.extras.runs_anyway:
            yield "a dependant is cancelled if it cannot run", f"{task.id} is {task.status}: {step}"


def _status(change: Change, task_id: str, name: str) -> StepStatus | None:
    """The status of a step that was open before *change*; None if it is gone."""
    task = change.after.get(task_id)
    if task is None:
        return None if task_id in change.before else OPEN
    return task.steps[name].status if name in task.steps else None


def _is_called_off(change: Change, task_id: str) -> bool:
    """Whether the task has ended, or this change has asked it to cancel."""
    old, new = change.before.get(task_id), change.after[task_id]
    return new.status.is_final or (CANCEL in new.steps and not (old and CANCEL in old.steps))


def _gives_up(change: Change, task_id: str, name: str) -> bool:
    """Whether the task itself has stopped waiting for a child or a dependency."""
    if name.startswith(DEPENDENCY_PREFIX):
        return _is_called_off(change, task_id)
    command = change.command
    return isinstance(command, AddSteps) and any(
        new.cancel and new.name == name for new in command.steps
    )
