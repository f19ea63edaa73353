"""Checks the attempts and backoffs of functions, and the runs that fail because of them.

The checker derives from the commands alone which functions each lease has begun. A function is
*cut off* if its run ends by a timeout, a crash or a lost worker before its outcome is saved.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

from quorate.base.values.events import Event
from quorate.base.values.step_values import FIRST_REPLAY, StepStatus
from quorate.chaos.simulation.invariants.entries import Finding
from quorate.cluster.state_machine.commands import Refused
from quorate.cluster.state_machine.model import RETRYING
from quorate.cluster.state_machine.tasks.commands import Fail
from quorate.cluster.state_machine.workflows.commands import (
    AddSteps,
    NewAttempt,
    NewStep,
    Restart,
    Suspend,
)
from tests.workloads.workflows.invariants.changes import Change, TaskCopy

_COUNTED = "each failed attempt of a function counts once"
_SURVIVES = "a function fails its step, and not its task"
_NO_DELAY = "no backoff of a function delays the other steps"


class AttemptPromises:
    """Follows each open function."""

    def __init__(self) -> None:
        self._begun: defaultdict[int | None, dict[str, NewAttempt]] = defaultdict(dict)  # By lease.
        # The leases under which another step has changed since their newest function began.
        self._missed: set[int | None] = set()
        self._may_wait: dict[str, set[str]] = {}  # By task: the backoffs that may last longer.
        self._backoffs: dict[str, dict[str, int]] = {}  # When each ends, by task and step.
        self._unexplained: set[str] = set()  # The tasks that were cut off outside a known function.
        # The tasks that are retrying because of a function, and whether they must run at once.
        self._retrying: dict[str, bool] = {}

    def check(self, change: Change) -> Iterator[Finding]:
        """Check one change, and update the model. The `_check` methods also do both."""
        command = change.accepted
        for event in change.events:
            yield from self._check_event(change, event)
        if isinstance(change.command, AddSteps) and not isinstance(change.reply, Refused):
            yield from self._check_added(change.command, change)
        elif isinstance(command, Fail) and command.step is not None:
            yield from self._check_failure(command, command.step, change)
        elif isinstance(command, Suspend | Restart):
            self._unexplained.discard(command.task_id)
        yield from self._check_backoffs(change)
        if change.is_settled:
            yield from ((_NO_DELAY, task) for task, is_due in self._retrying.items() if is_due)

    def _check_event(self, change: Change, event: Event) -> Iterator[Finding]:
        task_id, command = event.task_id or "", change.accepted
        old, new = change.before.get(task_id), change.after.get(task_id)
        if new is None or event.status != RETRYING:
            self._retrying.pop(task_id, None)
        elif event.kind == "step" and task_id in self._retrying:
            self._retrying[task_id] = True
        if old is None or new is None or change.is_retried(task_id):
            self._unexplained.discard(task_id)
            return
        if event.kind == "step" and event.step not in self._begun[old.lease_token]:
            self._missed.add(old.lease_token)
        if event.kind not in ("retrying", "failed") or old.spec.replay == FIRST_REPLAY:
            return
        begun = self._begun[event.lease_token]
        if event.error == "timeout" or (isinstance(command, Fail) and command.has_crashed):
            yield from _check_cut_off(old, new, begun)
            if begun:
                self._retrying[task_id] = event.lease_token in self._missed
            else:
                self._unexplained.add(task_id)
        elif not (event.error or "").startswith("the worker was lost"):
            return
        if begun and event.kind == "failed":
            yield _SURVIVES, f"{task_id} failed in {list(begun)}: {event.error}"

    def _check_added(self, command: AddSteps, change: Change) -> Iterator[Finding]:
        old, new = change.before[command.task_id], change.after[command.task_id]
        begun = self._begun[command.lease_token]
        for sent in change.stored:
            step, now = old.steps.get(sent.name), new.steps[sent.name]
            attempt, what = sent.attempt, f"{old.id}: after {sent}, {step} became {now}"
            if attempt is None:  # The step is no attempt, so it ends a function that had begun.
                begun.pop(sent.name, None)
                is_saved = (now.result, now.error) == (sent.result, sent.error)
                if sent.name in old.functions() and not (is_saved and now.position):
                    yield "an outcome ends an open function", what
                continue
            # The number of failed attempts that the step must show afterwards.
            failed = self._unsaved(old, sent, attempt) if step is None else step.failed_attempts
            if step is None or (old.needs_worker(sent.name) and attempt.number > failed):
                if sent.error is not None:
                    begun.pop(sent.name, None)
                    failed = attempt.number if attempt.counts else attempt.number - 1
                    if (now.until_ms or 0) - change.date_ms not in _delays(old, attempt):
                        yield "a function has its own backoff", what
                elif sent.name not in begun:
                    begun[sent.name] = attempt
                    self._missed.discard(command.lease_token)
            elif bool(now.until_ms) != bool(
                step.until_ms
            ):  # A repeat must leave the backoff alone.
                yield _COUNTED, what
            if now.failed_attempts != failed:
                yield _COUNTED, what
        if change.adds_steps:
            self._unexplained.discard(old.id)

    def _unsaved(self, task: TaskCopy, sent: NewStep, attempt: NewAttempt) -> int:
        """How many attempts of a new function count as cut off. It always keeps one."""
        may_have_run = task.id in self._unexplained and not sent.compensates
        return int(may_have_run and _attempts_max(task, attempt) > 1)

    def _check_failure(self, command: Fail, name: str, change: Change) -> Iterator[Finding]:
        old, new = change.before[command.task_id], change.after[command.task_id]
        step, what = new.steps[name], f"{old.id} is {new.status} after {command}"
        if new.status is not RETRYING or new.attempts >= new.spec.policy.max_attempts:
            yield _SURVIVES, what
        if not (command.retry or step.position):
            yield "the failure of a run can end its function", what
        if command.retry and step.failed_attempts != old.steps[name].failed_attempts:
            yield _COUNTED, what
        # It must run at once if the worker did not know all steps, or the function has ended.
        self._retrying[old.id] = command.cursor != old.cursor or new.has_ended(name)

    def _check_backoffs(self, change: Change) -> Iterator[Finding]:
        for task_id in change.before:
            task = change.after.get(task_id)
            for name, end_ms in self._backoffs.pop(task_id, {}).items():
                if task and task.needs_worker(name) and end_ms > change.wall_ms:
                    yield "a backoff never ends early", f"{name} of {task_id}"
        offset_ms = change.date_ms - change.wall_ms
        for task in change.after.values():
            steps = task.functions().values()
            if steps and task.status.is_final:
                yield "the functions of a task end with it", task.id
            if ends := {step.name: step.until_ms - offset_ms for step in steps if step.until_ms}:
                self._backoffs[task.id] = ends
                # A last attempt does not begin in a run on the worker where the others have failed.
                may_wait = task.status == "processing"
                self._may_wait[task.id] = {s.name for s in steps if may_wait and s.failed_attempts}
        for task_id, ends in self._backoffs.items():
            due = {name for name, end_ms in ends.items() if end_ms <= change.wall_ms}
            if change.is_settled and due - self._may_wait[task_id]:
                yield "a backoff ends on time", f"{task_id}: {ends}"


def _check_cut_off(old: TaskCopy, new: TaskCopy, begun: dict[str, NewAttempt]) -> Iterator[Finding]:
    for name, step in old.functions().items():
        now = new.steps[name]
        failed = step.failed_attempts + (1 if name in begun else 0)
        is_last = name in begun and failed >= _attempts_max(old, begun[name])
        # The last attempt fails the step, and is not added to `failed_attempts`.
        expected_count = failed - 1 if is_last else failed
        if (now.status is StepStatus.FAILED) != is_last or now.failed_attempts != expected_count:
            what = f"{old.id} had begun {list(begun)}: {step} became {now}"
            yield "a timeout or a crash counts against the functions that had begun", what


def _attempts_max(task: TaskCopy, attempt: NewAttempt) -> int:
    return attempt.max_attempts or task.spec.policy.max_attempts


def _delays(task: TaskCopy, attempt: NewAttempt) -> range:
    """The milliseconds that may follow a failed attempt. Simulated backoffs double, ± a tenth."""
    if attempt.retry_after_ms is not None:
        return range(attempt.retry_after_ms, attempt.retry_after_ms + 1)
    mean_ms = (attempt.backoff or task.spec.policy.backoff).initial_ms << (attempt.number - 1)
    return range(mean_ms * 9 // 10, mean_ms * 11 // 10 + 1)
