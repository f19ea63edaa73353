"""Decides when a last attempt needs another worker, so that one alone makes no dead letter.

It leases nothing: `scheduling/assignments.py` does.

Workers whose ids have the same *tail* count as one. These are the processes of one command, and the
sessions of one process. If all attempts of a task or of a function have failed on one tail, its
last attempt *shuns* that tail, for as long as another worker could take it.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from quorate.base.values.constants import WORKER_TAIL
from quorate.base.values.rule_versions import LAST_ATTEMPTS_FROM
from quorate.cluster.state_machine.holding_back.records import Standings
from quorate.cluster.state_machine.records.ready.worker_groups import WorkerGroup
from quorate.cluster.state_machine.records.steps import NO_ATTEMPTS, Step
from quorate.cluster.state_machine.records.tasks import SharedSpec, Task
from quorate.cluster.state_machine.records.workers import Worker
from quorate.cluster.state_machine.state import State

SEVERAL: Final = ""  # The value of `failed_only_on` once two tails have failed.


def after_failure(state: State, failed_only_on: str | None, worker_id: str | None) -> str | None:
    """The new value of `failed_only_on`. A failure that a lost worker reports changes nothing."""
    if worker_id is None or state.machine_version < LAST_ATTEMPTS_FROM:
        return failed_only_on
    tail = worker_id[-WORKER_TAIL:]
    return tail if failed_only_on in (None, tail) else SEVERAL


def sole_tail(task: Task) -> str | None:
    """The tail on which all attempts but the last have failed: of a function, or else the task."""
    run = task.run
    if run is None:
        return None
    if run.steps is not None and run.steps.open:
        last = [step for step in run.steps.open_steps() if is_last_of(task, step)]
        if last:  # The function that is due first decides.
            return min(last, key=lambda step: step.order).failed_only_on
    is_last = run.attempts + 1 == task.spec.policy.max_attempts
    return run.failed_only_on if is_last and run.failed_only_on else None


def is_last_of(task: Task, step: Step) -> bool:
    """Whether a function has one attempt left, and all others have failed on one tail."""
    attempts = step.attempts or NO_ATTEMPTS
    attempts_max = attempts.max_attempts or task.spec.policy.max_attempts
    return bool(step.failed_only_on) and attempts.failed + 1 == attempts_max


def shunned(state: State, task: Task) -> str | None:
    """The tail that must not get the task now."""
    tail = sole_tail(task)
    return tail if tail is not None and has_other(state, task, tail) else None


def has_other(state: State, task: Task, tail: str) -> bool:
    """Whether an active worker, busy or not, could take a task that shuns *tail*.

    A sound worker that has just left counts too, for as long as another stays held back for it.
    """
    spec = task.spec
    standing = state.of(Standings).by_work.get((spec.queue, spec.type, spec.plain.requires))
    if standing is not None and any(streak.ends_ms for streak in standing.streaks.values()):
        return True
    groups = groups_for(state, spec)
    return any(may_take(each, task, tail) for group in groups for each in group.members.values())


def may_take(worker: Worker, task: Task, tail: str | None) -> bool:
    """Whether a worker that serves *task* is fit for an attempt that shuns *tail*, if any."""
    spec = task.spec
    work = spec.queue, spec.type, spec.plain.requires
    if tail is None or work in worker.barred:
        return work not in worker.barred
    has_rejected = task.run is not None and worker.number in task.run.unstarted_by
    return worker.id[-WORKER_TAIL:] != tail and work not in worker.probes and not has_rejected


def free_workers(state: State, task: Task, tail: str | None) -> Iterator[Worker]:
    """The workers with a free slot that `may_take` the task."""
    for group in groups_for(state, task.spec):
        if not group.node.is_suspended:
            for worker in group.available:
                if may_take(worker, task, tail):
                    yield worker


def groups_for(state: State, spec: SharedSpec) -> list[WorkerGroup]:
    """The groups that serve such tasks. Their partition need not exist."""
    return [
        group
        for group in state.groups.by_queue.get(spec.queue, ())
        if group.serves(spec.type) and all(tag in group.tags for tag in spec.requires)
    ]
