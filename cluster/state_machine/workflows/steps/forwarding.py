"""Finds the workflows that get a copy of a child's output, through the option `forward_output`.

In a parent's output, the copies count as values of the child's step. So they stay or go with that
step, and outlast the child.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from quorate.base.values.new_task import NO_EXTRAS
from quorate.base.values.step_values import OPEN
from quorate.cluster.state_machine.model import FINAL, TaskStatus
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.sources import Source, Sources
from quorate.cluster.state_machine.records.tasks import Task, TaskRun
from quorate.cluster.state_machine.state import State

COPIES_MAX: Final = 8  # How many ancestors one value may reach. Each stores its own copy.


class Receiver(NamedTuple):
    """A parent that gets the output of a child."""

    task: Task
    run: TaskRun
    step: str
    child: int  # The child's `Task.number`.

    def source_for(self, of_child: Sources, source: Source) -> Source:
        """What a *source* of the child is called in the parent."""
        return Source(self.step, source.run, of_child.number_of(source), self.child)


def is_wanted(task: Task) -> bool:
    """Whether *task* has the option `forward_output`."""
    return task.extras is not None and task.extras.forwards_output


def receivers(state: State, task: Task) -> list[Receiver]:
    """The parent that gets the output of *task*, the one that gets the parent's, and so on."""
    parents = []
    while is_wanted(task):
        extras = task.extras or NO_EXTRAS
        parent = state.task(extras.parent or "")
        # A parent that has failed may be retried, and then keeps a child that has still completed.
        if parent is None or parent.status is TaskStatus.COMPLETED:
            break
        run = parent.run
        step = run.steps.by_name.get(extras.step or "") if run and run.steps else None
        if run is None or step is None or step.task_id != task.id or step.status is not OPEN:
            break
        parents.append(Receiver(parent, run, step.name, task.number))
        task = parent
    return parents


def before_change(state: State, receiver: Task) -> None:
    """Take an ended *receiver* out of the sums of ended tasks, because its size will change."""
    if receiver.status in FINAL:
        state.count_ended(receiver, -sizes.task_bytes(receiver))
        state.disk.count_ended(receiver, -1)


def after_change(state: State, receiver: Task) -> None:
    """Undo `before_change`, or wake the readers of an unfinished *receiver*."""
    if receiver.status in FINAL:
        state.count_ended(receiver, sizes.task_bytes(receiver))
        state.disk.count_ended(receiver, 1)
    else:
        state.emit_event("output", receiver)
