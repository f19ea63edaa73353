"""Checks what version 3 of replays adds: resumed children and traces.

The checker derives from the steps and the commands alone which children a retry must resume. A
*trace* is a step named with `BEGUN_PREFIX`, which a retry leaves in place of a discarded step.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from typing import NamedTuple

from quorate.base.values.step_values import (
    BEGUN_PREFIX,
    CANCEL,
    CLEANUP,
    OPEN,
    PATCH_PREFIX,
    THIRD_REPLAY,
    TIMER_PREFIX,
    StepKind,
    StepStatus,
    StepView,
)
from quorate.chaos.simulation.invariants.entries import Finding
from quorate.cluster.state_machine.commands import Refused
from quorate.cluster.state_machine.model import FAILED, PROCESSING
from quorate.cluster.state_machine.workflows.commands import AddSteps
from tests.workloads.workflows.invariants.changes import Change, TaskCopy

_NO_PROGRESS = (TIMER_PREFIX, PATCH_PREFIX)
_CUT_OFF = "a lease says whether other code was cut off"


class _Earlier(NamedTuple):
    """A child whose step a retry has discarded."""

    id: str
    inputs: str | None
    may_resume: bool
    must_resume: bool  # If it has steps to lose.
    keeps_id: bool  # Even if a new task takes its place.


class TreePromises:
    """Follows all tasks, and the children that each has had before its retries."""

    def __init__(self) -> None:
        self._tasks: dict[str, TaskCopy] = {}
        self._earlier: defaultdict[str, dict[str, _Earlier]] = defaultdict(dict)
        self._with_results: set[str] = set()  # The tasks that ended with a completed function.
        self._above_erased: set[str] = set()  # The erased tasks, and their ancestors.
        self._resumed: dict[str, set[int | None]] = {}  # The step positions at each resume.
        self._hidden: set[str] = set()  # The children whose end no run of their parent may see.

    def check(self, change: Change) -> Iterator[Finding]:
        """Check one change, and update the model. The `_check` methods also do both."""
        self._tasks.update(change.after)
        for task_id, old in change.before.items():
            if new := change.after.get(task_id):
                yield from _check_cut_off(change, old, new)
                if change.is_retried(task_id):
                    yield from self._check_retry(change, old, new)
                self._note_reopened(change, old, new)
                self._hidden -= {old.steps[name].task_id for name in change.overtaken(task_id)}
        for task_id in change.erased:
            self._above_erased.update(self._lineage(change.before[task_id]))
        if isinstance(change.command, AddSteps) and not isinstance(change.reply, Refused):
            yield from self._check_added(change, change.command)
        for event in change.events:
            if task := change.after.get(event.task_id or ""):
                yield from self._check_event(event.kind, task)
        for task in change.after.values():
            yield from self._check_hidden(task)

    def _note_reopened(self, change: Change, old: TaskCopy, new: TaskCopy) -> None:
        """Forget what no longer holds for a task whose children were retried by themselves."""
        for name in change.reopened(old.id):
            self._earlier[old.id].pop(name, None)
            self._hidden.discard(new.steps[name].task_id or "")
            if old.status.is_final:
                self._resumed.pop(old.id, None)

    def _lineage(self, task: TaskCopy) -> list[str]:
        parent = self._tasks.get(task.extras.parent or "")
        return [task.id] if parent is None else [task.id, *self._lineage(parent)]

    def _check_event(self, kind: str, task: TaskCopy) -> Iterator[Finding]:
        if kind == "submitted":  # An earlier child may have had its id.
            self._hidden.discard(task.id)
        if kind in ("submitted", "restarted"):
            self._earlier.pop(task.id, None)
            self._resumed.pop(task.id, None)
        if kind not in ("failed", "cancelled"):
            return
        steps = task.steps.values()
        self._with_results.discard(task.id)
        has_result = any(step.kind is StepKind.FUNCTION and step.result for step in steps)
        if task.spec.has_steps and has_result:
            self._with_results.add(task.id)
        # A child cannot go on if it has made no progress since its resume, and has again ended
        # after a cancellation or a failed step.
        is_stuck = self._resumed.pop(task.id, None) == _positions(task)
        has_reacted = CANCEL in task.steps or (
            task.status is FAILED and any(step.status is StepStatus.FAILED for step in steps)
        )
        if task.is_stopped or (is_stuck and has_reacted and task.id not in self._above_erased):
            self._hidden.add(task.id)
        if task.is_stopped and task.awaited_tasks():
            yield "a stopped retry lets the other children finish", task.id

    def _check_hidden(self, task: TaskCopy) -> Iterator[Finding]:
        if task.status is not PROCESSING:
            return
        for step in _children(task):
            if step.name in task.lasting:
                continue
            if step.task_id in self._hidden and step.status not in (OPEN, StepStatus.COMPLETED):
                yield "no handler sees that a child cannot go on", f"{step.name} of {task.id}"

    def _check_retry(self, change: Change, old: TaskCopy, new: TaskCopy) -> Iterator[Finding]:
        """Check a task that a `Retry`, a bulk operation or its parent's `AddSteps` has put back."""
        start = change.start_of_new_keys(old.id)
        if change.goes_forward:  # Without its compensations, it is like a plain resume.
            steps = old.steps.items()
            kept = {name: step for name, step in steps if step.compensates in (None, CLEANUP)}
            old = old._replace(steps=kept)
        if isinstance(change.command, AddSteps):
            self._resumed[old.id] = _positions(new)
        self._hidden.discard(old.id)
        if old.spec.replay < THIRD_REPLAY:
            return
        yield from self._check_children(old, new, start)
        yield from _check_traces(old, new, start)
        if start is None:
            yield from _check_kept(old, new)

    def _check_children(
        self, old: TaskCopy, new: TaskCopy, start: StepView | None
    ) -> Iterator[Finding]:
        """Check the children of a retried task, and record those that a later run may resume."""
        earlier = self._earlier[old.id]
        if start is not None:  # The steps no longer show which of these came before it.
            for name, child in earlier.items():
                earlier[name] = child._replace(must_resume=False, keeps_id=False)
        for step in _children(old):
            stays = start is None or step.added < start.added
            stays = stays or (start is not None and old.keeps_key(step, start))
            if step.status is OPEN and stays:
                self._hidden.add(step.task_id or "")
                if step.name not in new.awaited_tasks():
                    yield "a retry waits for a child that is stopping", f"{step.name} of {old.id}"
            if step.status is OPEN or step.name not in new.steps:
                child_id = step.task_id or ""
                earlier[step.name] = _Earlier(child_id, step.inputs, stays, stays, stays)
            if step.name not in new.steps and new.key_of(step.name) == old.key_of(step.name):
                yield "a child that starts anew gets another id", f"{step.name} of {old.id}"

    def _check_added(self, change: Change, command: AddSteps) -> Iterator[Finding]:
        old, new = change.before[command.task_id], change.after[command.task_id]
        for sent in command.steps:
            step, now = old.steps.get(sent.name), new.steps.get(sent.name)
            what = f"{sent.name} of {old.id}"
            if step is None and now and (now.error or "").startswith("tenant_erasing"):
                self._above_erased.update(self._lineage(new))
            if now is None or new.spec.replay < THIRD_REPLAY:
                continue
            if step is None and sent.task is not None and command.proposed_ids:
                sent_id, proposed = command.tasks[sent.task].id, command.proposed_ids[sent.task]
                if now.task_id == sent_id and proposed not in self._tasks:
                    yield "a child gets the id that its worker proposes", what
            was_open_child = step and step.task_id and step.status is OPEN
            if sent.cancel and was_open_child and now.status is not OPEN:
                yield "the step of a cancelled child is open until the child ends", what
            if sent.name in new.lasting or "token may not use" in (now.error or ""):
                continue  # `mending.py` checks these.
            if step is None and now.task_id and sent in change.stored:
                yield from self._check_child(change, new, now, what)

    def _check_child(
        self, change: Change, parent: TaskCopy, step: StepView, what: str
    ) -> Iterator[Finding]:
        earlier = self._earlier[parent.id].pop(step.name, None)
        if earlier is None:
            return
        if step.task_id != earlier.id:
            if earlier.must_resume and earlier.id in self._with_results:
                yield "a retry resumes a child that has saved steps", what
            elif earlier.keeps_id:
                yield "a child keeps its id unless new keys are asked for", what
        elif not earlier.may_resume:
            yield "a child starts anew if the retry says so", what
        elif step.inputs != earlier.inputs and change.is_retried(earlier.id):
            yield "a child with other data is not resumed", what


def _positions(task: TaskCopy) -> set[int | None]:
    return {step.position for step in task.steps.values() if not step.name.startswith(_NO_PROGRESS)}


def _children(task: TaskCopy) -> list[StepView]:
    steps = (step for step in task.steps.values() if not step.name.startswith("dependency:"))
    return [step for step in steps if step.task_id is not None]


def _check_traces(old: TaskCopy, new: TaskCopy, start: StepView | None) -> Iterator[Finding]:
    has_patch = any(name.startswith(PATCH_PREFIX) for name in new.steps)
    functions = [step for step in old.steps.values() if step.kind is StepKind.FUNCTION]
    for step in functions + _children(old):
        name, what = BEGUN_PREFIX + step.name, f"{step.name} of {old.id}"
        if step.name in new.steps or name in old.steps or (start and step.added >= start.added):
            continue
        if has_patch and name not in new.steps and not step.name.startswith(BEGUN_PREFIX):
            yield "a retry leaves a trace of each step if there is a patch", what
        if step.compensates == CLEANUP and name in new.steps and new.steps[name].compensates:
            yield "a retry may go on past a cleanup", what


def _check_kept(old: TaskCopy, new: TaskCopy) -> Iterator[Finding]:
    for name, step in old.steps.items():
        if step.kind is StepKind.FUNCTION and not {name, BEGUN_PREFIX + name} & new.steps.keys():
            yield "a function that keeps its key leaves a trace", f"{name} of {old.id}"


def _check_cut_off(change: Change, old: TaskCopy, new: TaskCopy) -> Iterator[Finding]:
    """Check `doubts_code`: a lease after a cut-off run of other code sets it, a result ends it."""
    kinds = [event.kind for event in change.events if event.task_id == old.id]
    if kinds in (["leased"], ["ready", "leased"]) and not old.status.is_final:
        is_other = new.code_version is None or new.code_version != old.code_version
        if new.doubts_code != (old.doubts_code or (old.was_cut_off and is_other)):
            yield _CUT_OFF, f"{old.id} went from {old.code_version} to {new.code_version}"
    elif isinstance(command := change.accepted, AddSteps) and command.task_id == old.id:
        has_result = any(sent.result and not old.has_ended(sent.name) for sent in command.steps)
        if has_result and new.doubts_code:
            yield _CUT_OFF, f"{old.id} has saved a step since"
