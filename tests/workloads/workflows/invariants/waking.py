"""Checks that a workflow is woken before its wait is over exactly if it should be."""

from __future__ import annotations

from collections.abc import Iterator

from quorate.base.values.step_values import DEPENDENCY_PREFIX, SIGNAL_PREFIX
from quorate.chaos.simulation.invariants.entries import Finding
from quorate.cluster.state_machine.model import BLOCKED
from quorate.cluster.state_machine.operations.commands import ActOnTasks
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.read_only.searches.waiting import BLOCKED_ON_MAX
from quorate.cluster.state_machine.tasks.commands import Wake
from quorate.cluster.state_machine.workflows.commands import Signal
from tests.workloads.workflows.invariants.changes import Change, TaskCopy


class WakingPromises:
    """Follows signals, and requests to wake."""

    def __init__(self) -> None:
        self._queues: set[str | None] = set()  # Those that an operation has been asked to wake.

    def check(self, change: Change) -> Iterator[Finding]:
        """Check one change."""
        woken = [event for event in change.events if event.kind == "woken"]
        command = change.accepted
        if isinstance(command, ActOnTasks) and command.action is OperationKind.WAKE:
            self._queues.add(command.filter.queue)
        if isinstance(command, Signal):
            yield from _check_signal(change, command, is_woken=bool(woken))
        elif isinstance(change.command, Wake):
            task_id = change.command.task_id
            if bool(woken) != _may_be_woken(change.before.get(task_id)):
                yield "a request wakes exactly the blocked workflows", f"{task_id}: {woken}"
        else:
            for event in woken:
                is_selected = None in self._queues or event.queue in self._queues
                task_id = event.task_id or ""
                if not (is_selected or change.reopened(task_id) or change.overtaken(task_id)):
                    yield "an operation wakes only what it selects", f"{event.task_id} was woken"


def _may_be_woken(task: TaskCopy | None) -> bool:
    if task is None or task.status is not BLOCKED:
        return False
    return not any(name.startswith(DEPENDENCY_PREFIX) for name in task.awaited_tasks())


def _check_signal(change: Change, command: Signal, *, is_woken: bool) -> Iterator[Finding]:
    task, step = change.before[command.task_id], change.reply.step
    if len(task.blocked_on) == BLOCKED_ON_MAX:
        return  # It may wait for the signal too.
    prefix = f"{SIGNAL_PREFIX}{command.name}#"
    earlier = [view.position or 0 for name, view in task.steps.items() if name.startswith(prefix)]
    is_first = all(position <= (task.seen or 0) for position in earlier)
    is_due = _may_be_woken(task) and step not in task.blocked_on and is_first
    if is_woken != is_due:
        what = f"{step} of {task.id}, which waited for {task.blocked_on}"
        yield "an unexpected name of a signal wakes a workflow once", what
