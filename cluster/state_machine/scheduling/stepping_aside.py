"""Keeps a task out of its line while it shuns all free workers or waits for space, and returns it.

It leases nothing, so a task that has returned obeys all limits and turns. `tasks/last_attempts.py`
says which worker a task shuns, and `workflows/steps/headroom.py` which task gets space. Each move
costs one unit of the log entry's work budget.
"""

from __future__ import annotations

from itertools import islice

from quorate.cluster.state_machine.flow_control import usage
from quorate.cluster.state_machine.model import PENDING, PROCESSING
from quorate.cluster.state_machine.records.ready.aside import reason_of
from quorate.cluster.state_machine.records.tasks import AsideReason, Task, waits_for_space
from quorate.cluster.state_machine.records.workers import Worker
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import last_attempts, transitions
from quorate.cluster.state_machine.workflows.steps import headroom


def step_aside(state: State, task: Task, tail: str) -> bool:
    """Let a task that is in line wait for a worker with another tail. False if no unit is left."""
    if not state.units_left:
        return False
    state.units_left -= 1
    run = transitions.run_of(state, task)
    state.ready.remove(task)
    run.aside = AsideReason(shunned_tail=tail, unstarted_by=run.unstarted_by)
    state.ready.aside.add(task)
    return True


def recall(state: State) -> None:
    """Return one task for each free slot that could take it."""
    aside = state.ready.aside
    for first in aside.firsts():
        line = aside.line_of(first)
        workers = last_attempts.free_workers(state, first, _shunned(state, first))
        slots = sum([worker.free_slots for worker in islice(workers, len(line))])
        for _ in range(min(slots, len(line), state.units_left)):
            task = next_of(state, next(iter(line)))
            if task is None:
                break
            if waits_for_space(task) and not headroom.may_go_on(state, task):
                headroom.admit(state, task)
            state.units_left -= 1
            transitions.return_to_line(state, task)


def next_of(state: State, first: Task) -> Task | None:
    """The task that returns next from the line that begins with *first*, given a free slot."""
    if not waits_for_space(first) or headroom.may_go_on(state, first):
        return first
    newest = state.task(state.of(headroom.Debts).newest)
    is_turn_free = newest is None or not (newest.status is PROCESSING or _starts(state, newest))
    if _is_open(state, first) and headroom.may_borrow(state, first, is_turn_free=is_turn_free):
        return first
    # Older workflows that cannot borrow must not hold up the oldest borrower.
    bound = (headroom.oldest(state) or 0,)  # This is less than all orders that begin with it.
    later = next(state.ready.aside.line_of(first).after(bound), None)
    return later if later is not None and headroom.may_go_on(state, later) else None


def goes_first(state: State, task: Task, worker: Worker) -> bool:
    """Whether a task that is earlier than *task* waits only for a free slot of *worker*."""
    group = state.groups.of_worker[worker.number]
    return any(
        first.sort_key < task.sort_key
        and not first.spec.queue_record.is_paused
        and group in last_attempts.groups_for(state, first.spec)
        and last_attempts.may_take(worker, first, _shunned(state, first))
        and next_of(state, first) is not None
        for first in state.ready.aside.firsts()
    )


def _starts(state: State, task: Task) -> bool:
    """Whether *task* is in line, and about to start."""
    if task.status is not PENDING or waits_for_space(task) or not _is_open(state, task):
        return False
    return next(last_attempts.free_workers(state, task, None), None) is not None


def _is_open(state: State, task: Task) -> bool:
    return not task.spec.queue_record.is_paused and usage.is_free(state, task.spec)


def _shunned(state: State, task: Task) -> str | None:
    tail = reason_of(task).shunned_tail
    return tail if tail and last_attempts.has_other(state, task, tail) else None
