"""Checks what the cluster keeps for replays: their version, compensations and warnings."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from quorate.base.values.step_values import (
    BEGUN_PREFIX,
    CANCEL,
    CLEANUP,
    FIRST_REPLAY,
    OPEN,
    WARNINGS_MAX,
    StepKind,
    StepStatus,
    StepView,
)
from quorate.chaos.simulation.invariants.entries import Finding
from quorate.cluster.state_machine.commands import Refused
from quorate.cluster.state_machine.disk.part import SetDiskQuota
from quorate.cluster.state_machine.scheduling.commands import Register
from quorate.cluster.state_machine.tasks.commands import Retry
from quorate.cluster.state_machine.workflows.commands import AddSteps, Restart, Suspend
from tests.workloads.workflows.invariants.changes import Change, TaskCopy

_SPARED = "a cancellation leaves compensations and running functions alone"


class ReplayPromises:
    """Compares each task before and after a change, and follows the versions of workers."""

    def __init__(self) -> None:
        self._versions: Counter[str | None] = Counter()  # The highest of each worker.
        self._has_quota = False  # If so, warnings may be dropped.

    def check(self, change: Change) -> Iterator[Finding]:
        """Check one change."""
        command = change.command
        self._has_quota |= isinstance(command, SetDiskQuota)
        if isinstance(command, Register):
            self._versions |= Counter({command.worker_id: command.replay})  # `|` keeps the maximum.
        elif isinstance(command, AddSteps) and not isinstance(change.reply, Refused):
            yield from self._check_added(command, change)
        yield from self._check_versions(change)
        for task_id, old in change.before.items():
            new = change.after.get(task_id)
            if new and change.is_retried(task_id) and change.goes_forward:
                continue  # `steps.py` checks this.
            if new and change.is_retried(task_id):
                start = command.from_step if isinstance(command, Retry) else None
                yield from _check_retry(old, new, old.start_of_retry(start))
                if start is None:
                    yield from _check_unseen_ends(old, new)
            elif new and CANCEL in new.steps.keys() - old.steps.keys() and not new.status.is_final:
                yield from _check_cancellation(old, new, is_by_timer=command is None)
        if isinstance(done := change.accepted, Suspend):
            seen = change.after[done.task_id].seen
            marks = (change.before[done.task_id].seen, done.seen)
            if seen != max((mark for mark in marks if mark is not None), default=None):
                yield "a task keeps what its handler has seen", f"{seen} after {done}"

    def _check_versions(self, change: Change) -> Iterator[Finding]:
        command = change.accepted
        if isinstance(command, AddSteps | Suspend | Restart):
            old, new = change.before[command.task_id].spec, change.after[command.task_id].spec
            if isinstance(command, Restart):
                token = command.lease_token
                ended = (event for event in change.events if event.lease_token == token)
                # After an upgrade, a worker may use a version before it has registered with it.
                expected = max(old.replay, self._versions[next(ended).worker_id])
            else:
                expected = old.replay if old.has_steps else command.replay
            if new.replay != expected:
                yield "a workflow keeps its version of replays until it restarts", f"{command}"
        for event in change.events:
            task = change.after.get(event.task_id or "") if event.kind == "leased" else None
            if task and task.spec.replay > max(FIRST_REPLAY, self._versions[event.worker_id]):
                yield "a workflow needs a worker with its version of replays", f"{event}"

    def _check_added(self, command: AddSteps, change: Change) -> Iterator[Finding]:
        old, new = change.before[command.task_id], change.after[command.task_id]
        of_keys = [text for text in new.warnings if "has the step_key" in text]  # See `mending.py`.
        expected = tuple(dict.fromkeys((*old.warnings, *of_keys, *command.warnings)))
        # The cluster may append warnings of its own, about a stop or a replaced child.
        has_own = change.is_stop or any("runs in its place" in text for text in new.warnings[-1:])
        kept = new.warnings[: len(expected)] if has_own else new.warnings
        if kept != expected[:WARNINGS_MAX] and not (self._has_quota and kept == old.warnings):
            yield "a task keeps each warning once", f"{old.id} has {new.warnings}"
        for sent in (item for item in change.stored if item.name not in old.steps):
            step = new.steps[sent.name]
            if (step.inputs, step.compensates) != (sent.inputs, sent.compensates):
                yield "an accepted step is stored", f"{old.id}: {step}"
            is_of_resumed = sent.name in old.resumable and sent.name in new.lasting
            is_cancelled = step.status is StepStatus.CANCELLED and not is_of_resumed
            if sent.compensates and not sent.cancel and is_cancelled:
                yield _SPARED, f"{step.name} of {old.id}"


def _check_cancellation(old: TaskCopy, new: TaskCopy, *, is_by_timer: bool) -> Iterator[Finding]:
    """Check which steps a cancellation ends. A timer may have changed a backoff just before."""
    for name, step in old.steps.items():
        if step.status is not OPEN or step.task_id or (is_by_timer and not step.compensates):
            continue
        goes_on = bool(step.compensates) or old.needs_worker(name)
        if goes_on == (new.steps[name].status is StepStatus.CANCELLED):
            yield _SPARED if goes_on else "a cancellation ends backoffs", f"{name} of {old.id}"


def _check_unseen_ends(old: TaskCopy, new: TaskCopy) -> Iterator[Finding]:
    """Check that a retry does not mark a step as seen that ended after all discarded work."""
    last = next((step for step in old.steps.values() if step.position == new.seen), None)
    if last is None or new.seen == old.seen:
        return
    lost = [step for name, step in old.steps.items() if name not in new.steps]
    failures = [step for step in lost if step.status is StepStatus.FAILED or step.name == CANCEL]
    times = [step.created_at_ms for step in lost] + [step.finished_at_ms or 0 for step in failures]
    is_later = failures and all((step.position or 0) < (new.seen or 0) for step in failures)
    if is_later and (last.finished_at_ms or 0) > max(times):
        yield "a retry counts no later end as seen", f"{old.id}: {last}"


def _check_retry(old: TaskCopy, new: TaskCopy, start: StepView | None) -> Iterator[Finding]:
    """Check the steps that a retry has discarded. *start* is its `from` step, if it has one."""
    for name, step in old.steps.items():
        if name in new.steps:
            continue
        what = f"{old.id}: {step}"
        is_undone = start is not None and step.added >= start.added
        undoes = step.compensates not in (None, CLEANUP)
        is_owed = undoes and step.kind is not StepKind.SLEEP and not is_undone
        if is_owed and not name.startswith(BEGUN_PREFIX) and BEGUN_PREFIX + name not in new.steps:
            yield "a retry remembers that a compensation has begun", what
