"""Holds: a task's key and schedule stay busy until all its descendants have stopped.

A hold never delays the end or the removal of its task.

A parent can end before its children: it is forced or deleted, or it fails or returns while the
loser of a race still runs. Each descendant is therefore a *member* of the holds of all its
ancestors. So is its *overrun*, a handler that goes on after its lease has ended (`overruns.py`).
After the task's end, its hold keeps other tasks away, just as an overrun of the task would.
"""

from __future__ import annotations

from quorate.base.values.new_task import TaskSpec
from quorate.base.values.rule_versions import HOLDS_FROM
from quorate.cluster.state_machine.model import PENDING
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.tasks import Task, key_of
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import transitions
from quorate.cluster.state_machine.workflows.records import Hold, Holds


def add_children(state: State, parent: Task, children: list[Task]) -> None:
    """Make new children members of the holds of *parent* and of its ancestors."""
    holds, key = state.of(Holds), key_of(parent)
    numbers = holds.by_member.get(parent.number, ())
    is_exclusive = key is not None or parent.spec.schedule is not None
    if not (numbers or is_exclusive) or state.machine_version < HOLDS_FROM:
        return
    unfinished = [child for child in children if not child.status.is_final]
    if is_exclusive and unfinished:
        numbers = (*numbers, parent.number)
        if parent.number not in holds.by_number:
            holds.by_number[parent.number] = Hold(parent.number, parent.spec.plain, parent.id, key)
            state.bytes_used += sizes.HOLD_BYTES
    for child in unfinished:
        _join(state, child.number, numbers)


def above(state: State, task: Task) -> list[Hold]:
    """The holds of which *task* is a member."""
    holds = state.of(Holds)
    return [holds.by_number[number] for number in holds.by_member.get(task.number, ())]


def task_ended(state: State, task: Task) -> None:
    """Note the end of a parent or a child. Call this before its key is passed on."""
    hold = state.of(Holds).by_number.get(task.number)
    if hold is not None and not hold.has_ended:
        hold.has_ended = True
        exclude_others(state, hold)
    _leave(state, task.number)


def overrun_begun(state: State, task: Task, token: int) -> None:
    """Let the overrun of a member be a member too."""
    numbers = state.of(Holds).by_member.get(task.number)
    if numbers is not None:
        _join(state, -token, numbers)  # Negated, so that it differs from each `Task.number`.


def overrun_ended(state: State, token: int) -> None:
    """Undo `overrun_begun`."""
    _leave(state, -token)


def exclude_others(state: State, hold: Hold) -> None:
    """Take the key and the schedule of a task that has ended."""
    tell_parts(state, hold.spec, 1)
    if hold.key is not None:
        queue = state.tables.queues.open(hold.spec.queue)
        queue.held_keys[hold.key] = hold.task_id


def tell_parts(state: State, spec: TaskSpec, change: int) -> None:
    """Report that work of *spec* goes on without a lease (1), or has stopped (-1)."""
    for part in state.parts:
        if part.overrun_changed is not None:
            part.overrun_changed(state, spec, change)


def _join(state: State, member: int, numbers: tuple[int, ...]) -> None:
    holds = state.of(Holds)
    holds.by_member[member] = numbers
    state.bytes_used += sizes.MEMBER_BYTES
    for number in numbers:
        holds.by_number[number].members += 1


def _leave(state: State, member: int) -> None:
    holds = state.of(Holds)
    if member not in holds.by_member:
        return
    state.bytes_used -= sizes.MEMBER_BYTES
    for number in holds.by_member.pop(member):
        hold = holds.by_number[number]
        hold.members -= 1
        if not hold.members:
            del holds.by_number[number]
            state.bytes_used -= sizes.HOLD_BYTES
            if hold.has_ended:
                _admit_others(state, hold)


def _admit_others(state: State, hold: Hold) -> None:
    tell_parts(state, hold.spec, -1)
    if hold.key is None:
        return
    queues = state.tables.queues
    queue = queues.by_name[hold.spec.queue]
    del queue.held_keys[hold.key]
    line = queue.keys.get(hold.key)
    if line is not None and line.owner is not None and line.owner.status is PENDING:
        transitions.offer_to_scheduler(state, line.owner)
    queues.close_if_idle(queue)
