"""Takes a task out of its line while it shuns all free workers, and returns it to its place.

It leases nothing, so a task that has returned obeys all limits and turns. `tasks/last_attempts.py`
says which worker a task shuns. Each move costs one unit of the log entry's work budget.
"""

from __future__ import annotations

from quorate.cluster.state_machine.records.ready.aside import reason_of
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.records.workers import Worker
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import last_attempts, transitions


def step_aside(state: State, task: Task, tail: str) -> bool:
    """Let a task that is in line wait for a worker with another tail. False if no unit is left."""
    if not state.units_left:
        return False
    state.units_left -= 1
    run = transitions.run_of(state, task)
    state.ready.remove(task)
    run.aside = tail, run.unstarted_by
    state.ready.aside.add(task)
    return True


def recall(state: State) -> None:
    """Return one task for each free slot that could take it."""
    aside = state.ready.aside
    for first in aside.firsts():
        line = aside.line_of(first)
        for worker in last_attempts.free_workers(state, first, _shunned(state, first)):
            for _ in range(min(worker.free_slots, len(line), state.units_left)):
                state.units_left -= 1
                transitions.return_to_line(state, next(iter(line)))
            if line.first is None:
                break


def goes_first(state: State, task: Task, worker: Worker) -> bool:
    """Whether a task that is earlier than *task* waits for a free slot of *worker*."""
    group = state.groups.of_worker[worker.number]
    return any(
        first.sort_key < task.sort_key
        and not first.spec.queue_record.is_paused
        and group in last_attempts.groups_for(state, first.spec)
        and last_attempts.may_take(worker, first, _shunned(state, first))
        for first in state.ready.aside.firsts()
    )


def _shunned(state: State, task: Task) -> str | None:
    tail, _ = reason_of(task)
    return tail if last_attempts.has_other(state, task, tail) else None
