"""Overruns: a run that has timed out keeps what excludes other runs, until its handler stops.

An overrun changes nothing about its own task, which is retried or fails once the timeout counts.

A timeout ends a lease, but a worker cannot always stop the handler. So the run keeps its task's
ordering key and its units of all limits, and its schedule counts it as an unfinished task.

The worker says that the run goes on by listing its token in heartbeats. The overrun ends when the
worker reports an outcome with that token, leaves the token out of a heartbeat, has not listed it
for `lease_ms`, deregisters or is lost.
"""

from __future__ import annotations

from collections.abc import Mapping

from quorate.cluster.state_machine.flow_control import usage
from quorate.cluster.state_machine.model import PENDING
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.overrun_records import Overrun
from quorate.cluster.state_machine.records.tasks import SharedSpec, Task, TaskRun, key_of
from quorate.cluster.state_machine.records.workers import Worker
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import transitions
from quorate.cluster.state_machine.workflows.steps import holds


def begin(state: State, task: Task, run: TaskRun) -> None:
    """Record an overrun for a run that times out. Call this before its lease ends."""
    assert run.worker_id is not None, "a running task must have a worker"
    assert run.lease_token is not None, "a running task must have a token"
    assert run.leased_at_ms is not None, "a running task must have a lease start time"
    spec = task.spec
    overrun = Overrun(
        spec=spec,
        token=run.lease_token,
        worker=spec.tables.workers[run.worker_id].number,
        task_id=task.id,
        key=key_of(task),
        holds_retry=_forbids_overlap(state, spec),
        leased_at_ms=run.leased_at_ms,
        until_ms=state.now.cluster_ms + state.lease_ms,
        origin_tenant=None if task.extras is None else task.extras.origin_tenant,
    )
    state.bytes_used += sizes.OVERRUN_BYTES
    enter(state, overrun)
    holds.overrun_begun(state, task, overrun.token)


def enter(state: State, overrun: Overrun) -> None:
    """Add an overrun, and take what it holds."""
    spec = overrun.spec
    state.flow.overruns.add(overrun)
    spec.queue_record.overruns += 1
    if overrun.key is not None:
        spec.queue_record.overrun_keys[overrun.key] = overrun.task_id
    if overrun.holds_retry:
        spec.queue_record.overrun_tasks[overrun.task_id] = None
    holds.tell_parts(state, spec.plain, 1)
    usage.count(state, spec)


def reconcile(state: State, worker: Worker, named: Mapping[int, None]) -> None:
    """Extend the overruns whose tokens a heartbeat lists, and end the worker's others.

    A lease that is younger than one heartbeat interval may have reached the worker only after the
    heartbeat was sent, so its absence proves nothing.
    """
    now_ms = state.now.cluster_ms
    for overrun in state.flow.overruns.of_worker(worker.number):
        if overrun.token in named:
            state.flow.overruns.extend(overrun, now_ms + state.lease_ms)
        elif overrun.leased_at_ms + state.heartbeat_ms <= now_ms:
            _end(state, overrun)


def reported(state: State, task_id: str, token: int) -> None:
    """End the overrun, if there is one, for which a worker has sent an outcome."""
    overrun = state.flow.overruns.by_token.get(token)
    if overrun is not None and overrun.task_id == task_id:
        _end(state, overrun)


def end_all(state: State, worker: Worker) -> None:
    """End the overruns of a worker whose session has ended."""
    for overrun in state.flow.overruns.of_worker(worker.number):
        _end(state, overrun)


def next_ms(state: State) -> int | None:
    """The cluster time at which the next overrun ends unless its worker reports it."""
    first = state.flow.overruns.by_deadline.first
    return None if first is None else max(first.until_ms, state.grace_until_ms)


def end_due(state: State) -> bool:
    """End one overrun that its worker has stopped reporting. Return False if there is none."""
    first = state.flow.overruns.by_deadline.first
    if first is None or max(first.until_ms, state.grace_until_ms) > state.now.cluster_ms:
        return False
    _end(state, first)
    return True


def _end(state: State, overrun: Overrun) -> None:
    spec, queue = overrun.spec, overrun.spec.queue_record
    state.bytes_used -= sizes.OVERRUN_BYTES
    state.flow.overruns.remove(overrun)
    usage.give(state, spec)
    holds.tell_parts(state, spec.plain, -1)
    if overrun.key is not None:
        del queue.overrun_keys[overrun.key]
        line = queue.keys.get(overrun.key)
        _let_start(state, None if line is None else line.owner)
    if overrun.holds_retry:
        del queue.overrun_tasks[overrun.task_id]
        task = spec.tables.tasks.get(overrun.task_id)
        _let_start(state, task if task is not None and task.spec.queue_record is queue else None)
    queue.overruns -= 1
    spec.tables.queues.close_if_idle(queue)
    holds.overrun_ended(state, overrun.token)


def _let_start(state: State, task: Task | None) -> None:
    """Pass a task that an overrun has held back to the scheduler, if it is due."""
    if task is not None and task.status is PENDING and (task.has_key or key_of(task) is None):
        transitions.offer_to_scheduler(state, task)


def _forbids_overlap(state: State, spec: SharedSpec) -> bool:
    return any(part.forbids_overlap(state, spec) for part in state.parts if part.forbids_overlap)
