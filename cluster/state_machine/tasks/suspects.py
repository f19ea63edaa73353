"""Suspects: tasks that may have crashed their workers. This module decides which task is blamed.

It leases no tasks: `scheduling/isolation.py` does.

Workers are lost for many reasons, so after one loss their tasks simply run again. A task becomes a
suspect when it loses its second worker in a row, or its fifth if the worker runs its handlers in
child processes. It stays one until a worker reports its result or failure, or returns it. The loss
of a worker that was told to stop neither counts nor ends a series.

Each further loss halves the number of suspects that may share a worker with the task
(`suspects_max`). A task that was the only suspect on a lost worker is *on trial*: its next runs
begin alone. It becomes a dead letter when it has lost `DELIVERIES_KILLED_MAX` workers that had no
other task.

A trial keeps other tasks away only for a minute, so a task that crashes later than that is never
alone when it does. Such losses are counted separately, and the other tasks of the lost worker
become *witnesses*: suspects without a limit, which are only kept away from trials. If a witness
loses another worker, it may have caused the first loss too, and the count starts again. Otherwise
the task on trial becomes a dead letter after `DELIVERIES_KILLED_MAX` such losses.

A task *advances* with each new step, and each checkpoint that has another value. That resets both
counts, because it gets to its end in this way. It stays a suspect, and `LOSSES_MAX` ends it anyway.
"""

from __future__ import annotations

from quorate.base.values.constants import SLOTS_MAX
from quorate.base.values.rule_versions import ADVANCING_FROM
from quorate.cluster.state_machine.model import (
    DELIVERIES_KILLED_MAX,
    PENDING,
    TaskStatus,
    by_sort_key,
)
from quorate.cluster.state_machine.records.tasks import Task, TaskRun, ends_cancelled
from quorate.cluster.state_machine.records.workers import Worker
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import leases, transitions
from quorate.cluster.state_machine.workflows.steps import pausing, step_attempts

LOSSES_SUSPECTED = 2  # A task becomes a suspect when it has lost this many workers in a row.
# The same for a worker whose handlers run in child processes. They seldom crash the worker itself,
# but they can, for example by using up the memory of its container.
LOSSES_SUSPECTED_IN_PROCESSES = 5
LOSSES_MAX = 100  # So many lost workers in a row end a task, even if it advances.


def is_on_trial(run: TaskRun) -> bool:
    """Whether the task's runs must begin alone."""
    return run.is_suspect and not run.suspects_max


def charge(state: State, worker: Worker) -> None:
    """Count the loss of a worker against its tasks."""
    table = state.tables.tasks
    tasks = [table[task_id] for task_id in worker.leases.values()]
    runs = [transitions.run_of(state, task) for task in tasks]
    in_slots = [table[task_id] for task_id in leases.running(state, worker).values()]
    # A task that starts at most once cannot crash a second worker.
    running = [task.run for task in in_slots if task.run and not task.spec.plain.is_at_most_once]
    for run in running:
        _count(state, run)
    blamable = running
    if worker.has_child_processes:
        blamable = [run for run in running if run.losses >= LOSSES_SUSPECTED_IN_PROCESSES]
    on_trial = [run for run in blamable if is_on_trial(run)]  # Before `_narrow` begins new trials.
    _narrow([run for run in blamable if run.is_suspect or run.losses >= LOSSES_SUSPECTED])
    if len(runs) == 1:
        for run in blamable:
            run.killed += 1
    elif on_trial:
        _call_witnesses(tasks[runs.index(on_trial[0])], runs)


def lose_delivery(state: State, task: Task, run: TaskRun) -> None:
    """End a lost worker's lease. The task returns to its queue or becomes a dead letter.

    The token stays valid until the task is leased again.
    """
    verdict = _verdict(state, run)
    if verdict is not None and step_attempts.cut_off(state, task, run, verdict, is_final=True):
        acquit(state, task, run)  # The functions are blamed, and do not run again.
        leases.give_back(state, task, why="worker lost")
        return
    if verdict is not None and not ends_cancelled(task, run):
        worker = leases.take_back(state, task)
        if task.spec.plain.pauses:
            forget_losses(run)
            pausing.pause_child(state, task, verdict, worker.id)
        else:
            transitions.finish(state, task, TaskStatus.FAILED, worker_id=worker.id, error=verdict)
        run.is_suspect = True  # If a user retries the dead letter, it is on trial from the start.
        run.suspects_max = 0
        return
    # A task on trial is queued behind the other trials, so that they take turns.
    sort_key = transitions.next_sort_key(state, task.spec.priority) if is_on_trial(run) else None
    token = run.lease_token
    leases.give_back(state, task, why="worker lost", sort_key=sort_key)
    if task.status is PENDING:
        run.late_token = token
        transitions.set_error(state, run, _why_it_runs_again(run))


def forget_losses(run: TaskRun) -> None:
    """End the series of lost workers of a task."""
    run.killed = run.losses = run.killed_in_company = 0
    run.witness_of = None


def note_advance(run: TaskRun) -> None:
    """Count anew the losses that make a dead letter."""
    run.killed = run.killed_in_company = 0


def acquit(state: State, task: Task, run: TaskRun) -> None:
    """Stop treating a running task as a crash suspect, because its worker has survived it."""
    if run.is_suspect or run.losses:
        transitions.set_error(state, run, None)
    forget_losses(run)
    if run.is_suspect:
        run.is_suspect = False
        assert run.worker_id is not None, "a running task must have a worker"
        worker = task.spec.tables.workers[run.worker_id]
        state.groups.remove_suspect(worker, run.lease_token or 0)
        state.groups.release(worker)


def adopt(state: State) -> None:
    """Apply these rules to the suspects and the reserved workers of version 3.

    A waiting suspect is on trial only if it has lost two workers on its own. The others count as
    having lost one worker.
    """
    for worker in state.groups.reserved.values():
        worker.reserved_at_ms = state.now.cluster_ms
    waiting = [task for sub_queue in state.ready.suspects for task in sub_queue.tasks]
    waiting.sort(key=by_sort_key)
    for task in waiting:
        run = transitions.run_of(state, task)
        run.losses = max(1, run.killed)
        if run.losses < LOSSES_SUSPECTED:
            state.ready.remove(task)
            run.is_suspect = False
            state.groups.wait(task.spec, [task], state.ready)
            transitions.set_error(state, run, _why_it_runs_again(run))


def _count(state: State, run: TaskRun) -> None:
    """Add a loss to a task that was running. If it was a witness, the loss clears the accused."""
    if not run.losses and not run.is_suspect:
        run.killed = 0  # Before version 3, `killed` also counted workers that had other tasks.
    run.losses += 1
    accused = None if run.witness_of is None else state.task(run.witness_of)
    if accused is not None:
        transitions.run_of(state, accused).killed_in_company = 0
    run.witness_of = None


def _narrow(suspects: list[TaskRun]) -> None:
    """Halve the number of suspects that may run together with each of these."""
    for run in suspects:
        together = min(len(suspects), run.suspects_max if run.is_suspect else SLOTS_MAX)
        run.suspects_max = (together + 1) // 2 if together > 1 else 0  # 0 puts it on trial.
        run.is_suspect = True


def _call_witnesses(accused: Task, runs: list[TaskRun]) -> None:
    """Count a loss against the task on trial, unless one of the worker's other tasks refutes it."""
    for run in runs:
        if run is accused.run:
            run.killed_in_company += 1
            continue
        run.witness_of = accused.id
        if not run.is_suspect:
            run.is_suspect = True
            run.suspects_max = SLOTS_MAX


def _verdict(state: State, run: TaskRun) -> str | None:
    """The error with which the task becomes a dead letter; None if it is tried again."""
    if run.killed >= DELIVERIES_KILLED_MAX:
        return f"the worker was lost {run.killed} times while it ran only this task"
    if run.killed_in_company >= DELIVERIES_KILLED_MAX:
        return (
            f"the worker was lost {run.killed_in_company} times while it ran this task "
            "and no other that is suspected of crashing workers"
        )
    if run.losses >= LOSSES_MAX and state.machine_version >= ADVANCING_FROM:
        return f"the worker was lost {run.losses} times in a row while it ran this task"
    return None


def _why_it_runs_again(run: TaskRun) -> str:
    times = "once" if run.losses <= 1 else f"{run.losses} times in a row"
    lost = f"the worker was lost {times} while it ran this task"
    if is_on_trial(run):
        return f"{lost}: the task runs alone next"
    if run.is_suspect and run.suspects_max < SLOTS_MAX:
        return f"{lost}: the task runs next with fewer of the tasks that may have crashed it"
    return f"{lost}: the task runs again"
