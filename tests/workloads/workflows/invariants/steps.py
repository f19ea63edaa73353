"""Checks which steps a task has: what workers and signals add, and what is discarded."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator
from operator import attrgetter

from quorate.base.values.step_values import (
    BEGUN_PREFIX,
    CANCEL,
    CLEANUP,
    DEPENDENCY_PREFIX,
    FIRST_REPLAY,
    OPEN,
    SIGNAL_PREFIX,
    THIRD_REPLAY,
    TIMER_PREFIX,
    StepKind,
    StepStatus,
    StepView,
    signal_step,
)
from quorate.chaos.simulation.invariants.entries import Finding
from quorate.cluster.state_machine.commands import Refusal, Refused
from quorate.cluster.state_machine.model import FAILED
from quorate.cluster.state_machine.tasks.commands import Fail, Retry
from quorate.cluster.state_machine.workflows.commands import AddSteps, Restart, Signal
from tests.workloads.workflows.invariants.changes import Change, TaskCopy

_outcome = attrgetter("kind", "status", "position", "result", "error", "task_id")


class StepPromises:
    """Compares the steps of each task before and after a change."""

    def __init__(self) -> None:
        self._signal_ids: defaultdict[str, set[tuple[str, str | None]]] = defaultdict(set)
        # The data of the signals that a resume has discarded. They identify these signals.
        self._discarded: set[tuple[str, bytes | None]] = set()
        # For each task, the position of the last step to which its handler may have reacted.
        self._handled: dict[str, int] = {}
        # The tasks and names of signals that a retry has kept. They may still count as later.
        self._reused: set[tuple[str, str]] = set()
        # The leases during which their task was asked to cancel.
        self._cancelled_leases: set[int | None] = set()

    def check(self, change: Change) -> Iterator[Finding]:
        """Check one change, and update the model. The `_check` methods also do both."""
        command = change.command
        kinds = {(event.task_id, event.kind) for event in change.events}
        for task_id, old in change.before.items():
            new, overtaken = change.after.get(task_id), change.overtaken(task_id)
            yield from self._check_cancel(change, task_id, overtaken)
            if new is None or change.is_replaced(task_id):
                self._signal_ids.pop(task_id, None)
                self._handled.pop(task_id, None)
            elif isinstance(command, Restart) and (task_id, "restarted") in kinds:
                yield from _check_restart(command, old, new)
            elif names := change.reopened(task_id):
                yield from self._check_reopened(old, new, names)
            elif change.is_retried(task_id) and change.goes_forward:
                yield from self._check_retried_signals(change, old, new)
                yield from _check_forward_resume(old, new)
            elif change.is_retried(task_id):
                start = command.from_step if isinstance(command, Retry) else None
                yield from self._check_retried_signals(change, old, new)
                yield from self._check_retry(old, new, old.start_of_retry(start))
            elif isinstance(failure := change.accepted, Fail) and failure.task_id == task_id:
                yield from self._check_failure(failure, old, new, overtaken)
            else:
                yield from _check_kept(old, new, [n for n in old.steps if n not in overtaken])
        requests = (event for event in change.events if event.kind == "cancel_requested")
        self._cancelled_leases |= {event.lease_token for event in requests}
        if isinstance(command, AddSteps) and not isinstance(change.reply, Refused):
            yield from self._check_added(command, change)
        elif isinstance(command, Signal) and command.task_id in change.before:
            yield from self._check_signal(command, change)

    def _check_cancel(
        self, change: Change, task_id: str, overtaken: list[str]
    ) -> Iterator[Finding]:
        """Check that a cancel replaces exactly the failures to which no handler has reacted."""
        old, new = change.before[task_id], change.after.get(task_id)
        if new is None:
            return
        handled = self._handled.get(task_id, 0)
        for name in overtaken:
            step, what = old.steps[name], f"{name} of {task_id}"
            if (step.position or 0) <= handled:
                yield "a cancel leaves the failures to which the handler has reacted", what
            elif CANCEL not in new.steps and step.task_id not in change.after:
                yield "an ended step never changes", what
        if not change.is_woken_by_cancel(task_id):
            return
        cancel = new.steps.get(CANCEL)
        for name, step in new.steps.items():
            is_unhandled = cancel and handled < (step.position or 0) < (cancel.position or 0)
            is_own = not (step.compensates or name.startswith(DEPENDENCY_PREFIX))
            if step.status is StepStatus.FAILED and is_unhandled and is_own:
                yield "a cancel replaces the failures of a dead letter", f"{name} of {task_id}"

    def _check_reopened(self, old: TaskCopy, new: TaskCopy, names: list[str]) -> Iterator[Finding]:
        """Check a task whose steps *names* are open again, because their children were retried."""
        first = min(old.steps[name].position or 0 for name in names)
        if first <= self._handled.get(old.id, 0):
            yield "a retry never resumes behind a compensation", f"{names} of {old.id}"
        for name, step in old.steps.items():
            is_loser = step.status is StepStatus.CANCELLED and step.task_id is None
            if name not in names and not (is_loser and (step.position or 0) > first):
                yield from _check_kept(old, new, [name])
            elif name not in names and name in new.steps:
                yield "a retry discards the steps that must run again", f"{name} of {old.id}"

    def _check_added(self, command: AddSteps, change: Change) -> Iterator[Finding]:
        old, new = change.before[command.task_id], change.after[command.task_id]
        what = f"{old.id} with lease {command.lease_token}"
        if old.lease_token != command.lease_token:
            yield "only the current lease adds steps", what
        added = [sent for sent in change.stored if sent.name not in old.steps]
        # Whether the task was asked to cancel before the handler knew it.
        _epoch, known_changes = command.cursor or (0, 0)
        is_unaware = command.lease_token in self._cancelled_leases and (
            CANCEL not in old.steps or known_changes < old.steps[CANCEL].added
        )
        # From version 3 of replays, the step of a cancelled child is open until the child ends.
        stopping = new.awaited_tasks() if new.spec.replay >= THIRD_REPLAY else {}
        for sent in change.stored:
            must_end = sent.cancel and sent.name not in stopping
            if sent.name not in new.steps or (must_end and not new.has_ended(sent.name)):
                yield "an accepted step is stored", f"{what}: {sent}"
        for sent in added:
            step = new.steps[sent.name]
            if step.kind is StepKind.FUNCTION:
                if (step.result, step.error) != (sent.result, sent.error):
                    yield "an accepted step is stored", f"{what}: {step}"
            elif is_unaware and not sent.compensates and step.status is not StepStatus.CANCELLED:
                yield "a run that missed its cancellation starts nothing", f"{what}: {step.name}"
        children = {
            task_id
            for task_id, task in change.after.items()
            if task_id not in change.before
            or change.is_retried(task_id)
            or change.is_replaced(task_id)
            if task.extras.parent == old.id
        }
        # An earlier child that is still being cancelled is resumed only after its end.
        postponed = new.resumable & new.awaited_tasks().keys()
        started = {sent.name for sent in added} - new.lasting - postponed
        if children != {new.steps[name].task_id for name in started} - {None}:
            yield "a step creates exactly one child", f"{what} created {sorted(children)}"
        if new.attempts and any(sent.attempt is None for sent in added):
            yield "attempts count anew after a step", what
        if added and not command.continues:
            self._note_handled(command, old, new, is_unaware=is_unaware)

    def _note_handled(
        self, command: AddSteps, old: TaskCopy, new: TaskCopy, *, is_unaware: bool
    ) -> None:
        """Record which ended steps the handler may have reacted to by adding steps."""
        if not is_unaware:
            self._handled[old.id] = max((s.position or 0 for s in old.steps.values()), default=0)
        elif command.replay != FIRST_REPLAY:
            before_cancel = (new.steps[CANCEL].position or 0) - 1
            self._handled[old.id] = max(self._handled.get(old.id, 0), before_cancel)

    def _check_failure(
        self, command: Fail, old: TaskCopy, new: TaskCopy, overtaken: list[str]
    ) -> Iterator[Finding]:
        """Check that a failed run keeps all steps. If its handler raised, unhandled timers go."""
        is_stopped = command.is_cancelled and old.cancel_requested
        has_raised = command.started and not (command.step or command.has_crashed or is_stopped)
        for name, step in old.steps.items():
            is_unhandled = (step.position or 0) > self._handled.get(old.id, 0)
            if not (has_raised and is_unhandled and name.startswith(TIMER_PREFIX)):
                yield from _check_kept(old, new, [] if name in overtaken else [name])
            elif name in new.steps:
                yield "a handler that raises gets its timeouts anew", f"{name} of {old.id}"

    def _check_signal(self, command: Signal, change: Change) -> Iterator[Finding]:
        old, new = change.before[command.task_id], change.after[command.task_id]
        ids, what = self._signal_ids[old.id], f"{command.signal_id} for {old.id}: {change.reply}"
        added = {step.name: step.result for _, step in _signals(new) if step.name not in old.steps}
        refusal = change.reply.refusal if isinstance(change.reply, Refused) else None
        if refusal is Refusal.IN_MAINTENANCE and not added:
            return
        is_open = old.status is FAILED
        named_id = command.name, command.signal_id
        if named_id in ids and (old.id, command.payload) in self._discarded:
            if added or refusal is not Refusal.SIGNAL_DISCARDED:
                yield "the id of a discarded signal is refused", what
        elif named_id in ids:
            if added or isinstance(change.reply, Refused):
                yield "a repeated signal is acknowledged, and stored once", what
        elif old.status.is_final and not is_open:
            if added or not isinstance(change.reply, Refused):
                yield "an ended task takes no signals", what
        elif refusal is Refusal.CLUSTER_FULL:
            if added:
                yield "a refused signal is not stored", what
        else:
            ids.add(named_id)
            count = sum(name == command.name for name, _ in _signals(old))
            if added != {signal_step(command.name, count + 1): command.payload}:
                yield "a signal is stored after the earlier ones of its name", what

    def _check_retried_signals(
        self, change: Change, old: TaskCopy, new: TaskCopy
    ) -> Iterator[Finding]:
        command, start = change.command, None
        if isinstance(command, Retry) and command.discards_signals:
            start = old.start_of_retry(command.from_step)
        for name, step in _signals(old):
            if step.name not in new.steps:
                self._discarded.add((old.id, step.result))
            if start is not None and step.added >= start.added:
                if step.name in new.steps:
                    yield "a retry can discard the later signals", f"{step.name} of {old.id}"
            elif start is None or (old.id, name) not in self._reused:
                yield from _check_kept(old, new, [step.name])
        self._reused.update((old.id, name) for name, _ in _signals(new))

    def _check_retry(
        self, old: TaskCopy, new: TaskCopy, start: StepView | None
    ) -> Iterator[Finding]:
        """Check which steps a retry keeps. It must discard those from *start* on (`later`)."""
        handled = self._handled.get(old.id, 0)
        if start is not None:
            yield from _check_way_back(old, start, handled)
        later = {name for name, step in old.steps.items() if start and step.added >= start.added}
        if start is not None:
            later.add(BEGUN_PREFIX + start.name)
        if CANCEL in old.steps and (CANCEL in later or (start and CANCEL not in new.steps)):
            handled = min(handled, old.steps[CANCEL].position or 0)
        # A later child that has not completed may keep its id, and so its lasting outcome.
        renewed = {start.name} if start else later
        for name, step in old.steps.items():
            what = f"{name} of {old.id}, {step.status}"
            is_dependency = name.startswith(DEPENDENCY_PREFIX)
            is_success = step.status is StepStatus.COMPLETED and name != CANCEL
            now = new.steps.get(name)
            is_kept = now is not None and now.position == step.position
            if step.kind is StepKind.SIGNAL or name == CANCEL:
                continue  # `repairs.py` checks the cancel.
            if is_success and (name not in later or is_dependency):
                yield from _check_kept(old, new, [name])
            elif name not in later and step.position is not None and step.position <= handled:
                if not is_kept:
                    yield "a retry never resumes behind a compensation", what
            elif is_kept and name not in new.resumable and name not in new.lasting - renewed:
                yield "a retry discards the steps that must run again", what
            elif is_dependency and now is None:
                yield "a retry waits again for its dependencies", what
        if old.spec.has_steps and new.checkpoint != old.checkpoint:
            yield "a retry keeps the checkpoint", old.id


def _check_way_back(old: TaskCopy, start: StepView, handled: int) -> Iterator[Finding]:
    undoing = [step for step in old.work() if step.compensates not in (None, CLEANUP)]
    if start.compensates not in (None, CLEANUP) or not undoing or undoing[-1] != old.work()[-1]:
        return
    last = undoing[-1]
    is_owed = last.status is not StepStatus.COMPLETED and last.name not in old.lasting
    if is_owed and (last.position or 0) > handled:
        yield "a resume does not go back during a compensation", f"{last.name} of {old.id}"


def _check_forward_resume(old: TaskCopy, new: TaskCopy) -> Iterator[Finding]:
    for name, step in old.steps.items():
        what = f"{name} of {old.id}"
        is_completed = step.status is StepStatus.COMPLETED
        is_trace = name.startswith(BEGUN_PREFIX)
        if step.compensates in (None, CLEANUP):
            if is_completed and name != CANCEL:
                yield from _check_kept(old, new, [name])
        elif is_completed and step.kind is not StepKind.SLEEP and not is_trace:
            yield "a resume does not go forward after a compensation", what
        elif name in new.steps:
            yield "a resume that goes forward gives up the compensations", what


def _check_kept(old: TaskCopy, new: TaskCopy, names: list[str]) -> Iterator[Finding]:
    for name in names:
        step, now = old.steps[name], new.steps.get(name)
        if now is None and (name in new.resumable or name in old.resumable):
            continue  # `trees.py` checks these.
        if now is None:
            yield "a step stays until it must be discarded", f"{old.id} has lost {name}"
        elif now.task_id != step.task_id:
            yield "a step creates exactly one child", f"{old.id}: {step} became {now}"
        elif step.status is not OPEN and _outcome(now) != _outcome(step):
            yield "an ended step never changes", f"{old.id}: {step} became {now}"


def _check_restart(command: Restart, old: TaskCopy, new: TaskCopy) -> Iterator[Finding]:
    expected = {
        name: step.result for name, step in old.steps.items() if name.startswith(DEPENDENCY_PREFIX)
    }
    if old.cancel_requested:
        expected[CANCEL] = None
    # Unread signals are numbered from 1 again, so the signals that were read get numbers up to 0.
    numbers = Counter({name: -count for name, count in command.read})
    for name, step in _signals(old):
        numbers[name] += 1
        if numbers[name] > 0:
            expected[signal_step(name, numbers[name])] = step.result
    found = {name: step.result for name, step in new.steps.items()}
    if found != expected or new.checkpoint != command.checkpoint:
        yield (
            "a restart keeps only dependencies, unread signals and a cancellation",
            f"{old.id} has {found} instead of {expected}",
        )


def _signals(task: TaskCopy) -> Iterator[tuple[str, StepView]]:
    """Yield the name and the step of each signal, oldest first."""
    for step in task.steps.values():
        if step.kind is StepKind.SIGNAL:
            yield step.name.removeprefix(SIGNAL_PREFIX).rpartition("#")[0], step
