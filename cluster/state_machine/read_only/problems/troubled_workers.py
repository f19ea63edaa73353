"""Finds the workers that are lost, blocked or unapplied. Call it after all tasks were counted.

Workers with the same queues are one problem. It replaces the problems that follow from it.
"""

from __future__ import annotations

from collections import Counter
from typing import Final

from quorate.cluster.state_machine.model import WorkerStatus
from quorate.cluster.state_machine.owners.records import Declarations
from quorate.cluster.state_machine.read_only.problems.census import (
    CHUNK,
    Problems,
    Subject,
    Tally,
    Viewpoint,
    Work,
    chunks,
    tally_of,
)
from quorate.cluster.state_machine.read_only.problems.progress import (
    SLOTS,
    Backlog,
    Stall,
    is_overdue,
)
from quorate.cluster.state_machine.read_only.problems.stuck import CRASHING_TASKS, LOST_MS
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.records.workers import Worker
from quorate.cluster.state_machine.tasks import leases

BLOCKED_SLOTS: Final = "blocked_slots"
LOST_WORKER: Final = "lost_worker"
UNAPPLIED: Final = "unapplied"

_STOP_HEARTBEATS: Final = 2  # A handler has this many intervals to hear of its timeout, and stop.


class Blocked(Tally):
    """The blocked slots of the workers with the same queues."""

    def __init__(self) -> None:
        super().__init__()
        self.workers = 0
        self.places: Counter[str] = Counter()  # The lines at which the handlers stand.
        self.waiting = 0  # The tasks that wait because of them.
        self.awaited: list[Task] = []  # The other runs of those workers that drain.


def count(view: Viewpoint, problems: Problems) -> Work:
    """Add the problems of this module to *problems*."""
    lost: dict[tuple[str, ...], list[Worker]] = {}
    blocked: dict[tuple[str, ...], tuple[Subject, Blocked]] = {}
    slots: Counter[tuple[str, ...]] = Counter()
    for chunk in chunks(list(view.state.tables.workers.values())):
        for worker in [worker for worker in chunk if all(map(view.sees, worker.queues))]:
            if worker.status is WorkerStatus.LOST:
                if view.wall_ms - worker.last_heartbeat_ms <= LOST_MS and not worker.is_stopping:
                    lost.setdefault(worker.queues, []).append(worker)
                continue
            if text := view.state.of(Declarations).problems.get(worker.id):
                tally_of(problems, Subject(UNAPPLIED, name=text), Tally).count += 1
            slots[worker.queues] += worker.slots
            tasks = [view.state.tables.tasks[task_id] for task_id in worker.leases.values()]
            late = [task for task in tasks if _ignores_timeout(view, task)]
            if late or worker.blocked_slots:
                subject = Subject(BLOCKED_SLOTS, name=worker.name, worker_id=worker.id)
                _, tally = blocked.setdefault(worker.queues, (subject, Blocked()))
                is_frozen = worker.blocked_slots == worker.slots
                _add_blocked(view, tally, worker, late, tasks if is_frozen else late)
                if worker.status is WorkerStatus.DRAINING:
                    tally.awaited += [task for task in tasks if not is_overdue(task)]
            yield len(tasks)
        yield CHUNK
    for queues, (subject, tally) in blocked.items():
        problems[subject] = tally
        _take_over_waits(problems, tally, queues, has_most_slots=2 * tally.count >= slots[queues])
        yield len(problems)
    _add_lost(problems, lost)


def _ignores_timeout(view: Viewpoint, task: Task) -> bool:
    if task.run is None or not task.run.is_overdue:
        return False
    deadline_ms = leases.deadline_ms(task.run, task.spec.policy.timeout_ms or 0)
    return view.cluster_ms - deadline_ms >= _STOP_HEARTBEATS * view.state.heartbeat_ms


def _add_blocked(
    view: Viewpoint, tally: Blocked, worker: Worker, late: list[Task], suspects: list[Task]
) -> None:
    """The *late* runs have their leases, so the worker does not count their slots as blocked."""
    tally.workers += 1
    tally.count += min(worker.slots, worker.blocked_slots + len(late))
    types = [task.spec.type for task in suspects]
    types += [overrun.spec.type for overrun in view.state.flow.overruns.of_worker(worker.number)]
    # The state does not know a run that has lost its lease. The worker lists blocked runs first.
    types = types or [type_ for type_, _ in worker.places[:1]]
    tally.types.update(types)
    tally.places.update([place for type_, place in worker.places if type_ in types])
    tally.task_id = tally.task_id or next((task.id for task in suspects), None)


def _take_over_waits(
    problems: Problems, blocked: Blocked, queues: tuple[str, ...], *, has_most_slots: bool
) -> None:
    for subject, tally in [item for item in problems.items() if item[0].queue in queues]:
        if isinstance(tally, Stall):
            holders = [task for each in tally.obstacles.values() for task in each.holders]
            follows = all(map(is_overdue, holders)) if holders else has_most_slots
        else:
            follows = has_most_slots and isinstance(tally, Backlog) and tally.cause[0] == SLOTS
        if follows:
            blocked.waiting += problems.pop(subject).count


def _add_lost(problems: Problems, lost: dict[tuple[str, ...], list[Worker]]) -> None:
    """Name the last of the workers, unless tasks of their queues are known to kill workers."""
    crashing = [subject.queue for subject in problems if subject.kind == CRASHING_TASKS]
    for queues, workers in lost.items():
        if not any(queue in queues for queue in crashing):
            workers.sort(key=lambda worker: worker.last_heartbeat_ms)
            subject = Subject(LOST_WORKER, name=workers[-1].name, worker_id=workers[-1].id)
            tally = tally_of(problems, subject, Tally)
            tally.count, tally.since_ms = len(workers), workers[0].last_heartbeat_ms
