"""Checks in every run that one worker alone makes no dead letter."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence

from quorate.base.values.events import Event
from quorate.chaos.simulation.invariants.entries import Finding, Replies
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.records.workers import Worker, ability_tags

OTHER_WORKER = "a last attempt goes to another worker"


class LastAttempts:
    """Follows on which workers the attempts fail. Ids with the same end are one worker."""

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self._failed_on: defaultdict[str, list[str]] = defaultdict(list)  # By task.
        self._fit: dict[str, Worker] = {}  # The active workers before this entry.

    def after(self, _replies: Replies, events: Sequence[Event]) -> Iterator[Finding]:
        """Check the leases of one log entry."""
        state = self._machine.state
        for event in events:
            task, tail = state.task(event.task_id or ""), (event.worker_id or "")[-12:]
            if event.kind.startswith("worker_"):
                self._fit.pop(event.worker_id or "", None)
            elif task is None or task.run is None or task.status.is_final:
                self._failed_on.pop(event.task_id or "", None)
            elif event.kind == "step" and not task.run.attempts:
                self._failed_on.pop(task.id, None)
            elif event.kind == "retrying":
                self._failed_on[task.id].append(tail)
            elif event.kind == "leased" and not task.run.is_suspect:
                yield from self._check(task, tail)
        sessions = state.sessions.values()
        self._fit = {w.id: w for w in sessions if w.status == "active" and not w.barred + w.probes}

    def _check(self, task: Task, tail: str) -> Iterator[Finding]:
        assert task.run is not None
        failed_on, others = self._failed_on[task.id], task.spec.policy.max_attempts - 1
        is_last = 0 < task.run.attempts == others and failed_on == [tail] * others
        if is_last and not (task.run.steps and task.run.steps.open):
            for other in self._fit.values():
                if other.id[-12:] != tail and _could_run(other, task):
                    yield OTHER_WORKER, f"{task.id} went to {tail} again, and not to {other.id}"


def _could_run(worker: Worker, task: Task) -> bool:
    able = ability_tags(steps=worker.runs_steps, large=worker.takes_large, replay=worker.replay)
    spec, has_rejected = task.spec, task.run is not None and worker.number in task.run.unstarted_by
    is_served = spec.queue in worker.queues and spec.type in (worker.types or (spec.type,))
    return is_served and set(spec.requires) <= {*worker.tags, *able} and not has_rejected
