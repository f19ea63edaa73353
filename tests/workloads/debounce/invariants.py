"""Checks debounced tasks.

The id of each submission ends with its number in the true order of edits. So the checker compares
neither times nor versions, and does not read what the state machine remembers of a key.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from quorate.base.values import payloads
from quorate.base.values.events import Event
from quorate.base.values.new_task import Debounce, NewTask
from quorate.chaos.checkers.events import ENDS_LEASE
from quorate.chaos.simulation.invariants.entries import Finding, Replies
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.model import FINAL
from quorate.cluster.state_machine.tasks.commands import Submit, Submitted

NEWEST = "a debounced task has the newest data of its key"
ONE_TASK = "a burst has one task"
UNCHANGED = "a debounced task keeps its data once it was leased"
ON_TIME = "a debounced task is due after the last submission, or after its longest wait"
APART = "the runs of a debounced key do not overlap"
FORWARD = "old data of a debounced key never runs after newer data"
FUTURE = "a debounced submission from the future is refused"

FAR_FUTURE_US = 1 << 60


@dataclass(slots=True)
class _Edit:
    """The newest submission whose reply named a task, and when that task must be due."""

    new: NewTask
    number: int
    first_ms: int
    due_ms: int


class DebouncePromises:
    """Follows the debounced keys from entry to entry."""

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self._edits: dict[str, _Edit] = {}  # By task.
        self._leased: set[str] = set()
        # These are by debounce key.
        self._newest: dict[str, int] = {}  # The number of the newest accepted edit.
        self._newest_run: dict[str, int] = {}  # The number of the edit that was leased last.
        self._waiting: dict[str, str] = {}  # The task that has not started yet.
        self._running: dict[str, str] = {}  # The task that is leased.

    def after(self, replies: Replies, events: Sequence[Event]) -> Iterator[Finding]:
        """Check one entry."""
        task_ids = []
        for command, reply in replies:
            if isinstance(command, Submit) and isinstance(reply, Submitted):
                for new, submitted in zip(command.tasks, reply.tasks, strict=True):
                    if new.extras is not None and new.extras.debounce is not None:
                        task_ids.append(submitted.task_id)
                        yield from self._check_edit(new, new.extras.debounce, submitted.task_id)
        for event in events:
            if event.task_id is not None and event.task_id in self._edits:
                yield from self._check_event(event, event.task_id)
        for task_id in task_ids:
            yield from self._compare(task_id)

    def _check_edit(self, new: NewTask, debounce: Debounce, task_id: str) -> Iterator[Finding]:
        """Check an accepted edit. If it is the newest of its key, record what its task must be."""
        key, _, number = new.id.rpartition("-")
        if debounce.made_us == FAR_FUTURE_US:
            yield FUTURE, f"{new.id} was accepted"
        if int(number) > self._newest.get(key, 0):
            self._newest[key] = int(number)
            now_ms = self._machine.wall_time_ms
            first_ms = self._edits[task_id].first_ms if task_id in self._edits else now_ms
            # Without a longest wait, `now_ms` serves as one that is never reached.
            due_ms = min(now_ms + debounce.wait_ms, first_ms + (debounce.max_ms or now_ms))
            self._edits[task_id] = _Edit(new, int(number), first_ms, due_ms)

    def _check_event(self, event: Event, task_id: str) -> Iterator[Finding]:
        key = task_id.rpartition("-")[0]
        if event.kind == "submitted" and self._waiting.setdefault(key, task_id) != task_id:
            yield ONE_TASK, f"{task_id} was added while {self._waiting[key]} waits"
        if event.kind == "debounced" and task_id in self._leased:
            yield UNCHANGED, f"{task_id} has got new data"
        if event.kind == "leased":
            yield from self._check_start(key, task_id)
        if event.kind in ENDS_LEASE and self._running.get(key) == task_id:
            del self._running[key]
        is_over = event.kind in ("leased", "removed") or event.status in FINAL
        if is_over and self._waiting.get(key) == task_id:
            del self._waiting[key]

    def _check_start(self, key: str, task_id: str) -> Iterator[Finding]:
        number = self._edits[task_id].number
        if self._running.setdefault(key, task_id) != task_id:
            yield APART, f"{task_id} runs beside {self._running[key]}"
        if number < self._newest_run.get(key, 0):
            yield FORWARD, f"{task_id} runs edit {number} after {self._newest_run[key]}"
        self._newest_run[key] = number
        self._leased.add(task_id)

    def _compare(self, task_id: str) -> Iterator[Finding]:
        task, edit = self._machine.state.task(task_id), self._edits.get(task_id)
        if edit is None:
            yield NEWEST, f"{task_id} was added for an old edit"
        elif task is not None and not payloads.is_same(task.payload, edit.new.payload):
            yield NEWEST, f"{task_id} lacks the data of {edit.new.id}"
        elif task is not None and task.run_at_ms != edit.due_ms:
            yield ON_TIME, f"{task_id} is due at {task.run_at_ms} instead of {edit.due_ms}"
