"""Finds the workers on which the attempts of a type fail, while they succeed on other workers.

It reads the newest events, because the statistics do not tell workers apart.
"""

from __future__ import annotations

from itertools import accumulate
from typing import Final

from quorate.cluster.frozen_texts import ChosenRetry
from quorate.cluster.state_machine.event_history import START
from quorate.cluster.state_machine.events import Event
from quorate.cluster.state_machine.problems.census import (
    CHUNK,
    Problems,
    Subject,
    Tally,
    Viewpoint,
    Work,
    chunks,
    tally_of,
)

FAILING_WORKER: Final = "failing_worker"

_RECENT_MS: Final = 600_000
_BUSY_MS: Final = 60_000  # The events of a busy cluster may span less time than one good run.
_NEWEST: Final = 10  # How many of a worker's newest attempts are examined.
_TASKS_MIN: Final = 5  # How many different tasks must have failed in these attempts.
_SUCCESSES_MIN: Final = 3
_SHARE_FACTOR: Final = 9  # It must have this many times the failures of the healthy workers.
_OUTCOMES: Final = ("completed", "retrying", "failed")

_ByWorker = dict[str, list[Event]]  # Oldest first.


def count(view: Viewpoint, problems: Problems) -> Work:
    """Add a problem for each such worker and queue."""
    state = view.state
    if not any(worker.attempts_failed >= _TASKS_MIN for worker in state.tables.workers.values()):
        return
    events, outcomes = list(state.ring), dict[tuple[str, str], _ByWorker]()
    for chunk in chunks(events):
        for event in chunk:
            is_recent = event.kind in _OUTCOMES and view.cluster_ms - event.time_ms <= _RECENT_MS
            if (
                is_recent
                and event.worker_id
                and event.queue
                and not ChosenRetry.matches(event.error)
                and view.sees(event.queue)
            ):
                task = state.tables.tasks.get(event.task_id or "")
                key = event.queue, "" if task is None else task.spec.type
                outcomes.setdefault(key, {}).setdefault(event.worker_id, []).append(event)
        yield CHUNK
    # Whether events are dropped so fast that those kept span less than `_BUSY_MS`.
    is_busy = state.ring.dropped != START and view.cluster_ms - events[0].time_ms < _BUSY_MS
    for (queue, type_), by_worker in outcomes.items():
        if type_:  # The type is empty for the events of tasks that are gone.
            # A task that is not kept after its end may have been of any type.
            for worker_id, unknown in outcomes.get((queue, ""), {}).items():
                completed = [event for event in unknown if event.kind == "completed"]
                by_worker[worker_id] = sorted([*by_worker.get(worker_id, ()), *completed])
            subject = Subject(FAILING_WORKER, queue, type_)
            _add_failing(view, problems, subject, by_worker, is_busy=is_busy)
        yield sum(map(len, by_worker.values()))


def _add_failing(
    view: Viewpoint, problems: Problems, subject: Subject, by_worker: _ByWorker, *, is_busy: bool
) -> None:
    """Add the failing workers of one queue and type, unless the others fail meanwhile too."""
    failing = {
        id_: _recent_failures(events) for id_, events in by_worker.items() if _is_failing(events)
    }
    others = [event for id_, events in by_worker.items() if id_ not in failing for event in events]
    for worker_id, failures in failing.items():
        worker = view.state.tables.workers.get(worker_id)
        if worker is None or worker.number not in view.state.groups.of_worker:
            continue  # It takes no more tasks.
        meanwhile = [event for event in others if event > failures[0]]
        failed = len(_failures(meanwhile))
        successes = len(meanwhile) - failed
        if is_busy and successes < _SUCCESSES_MIN:
            successes += _running_elsewhere(view, subject, failing)
        # The worker is to blame only if the others have mostly succeeded in the same time.
        is_alone = (
            successes >= max(_SUCCESSES_MIN, failed) and len(failures) >= _SHARE_FACTOR * failed
        )
        if is_alone and all(map(view.sees, worker.queues)):
            problem = Subject(FAILING_WORKER, subject.queue, name=worker.name, worker_id=worker_id)
            tally = tally_of(problems, problem, Tally)
            since_ms = view.as_wall_ms(failures[0].time_ms)
            tally.count += len(failures)
            tally.types[subject.type] = len(failures)
            tally.since_ms = min(tally.since_ms or since_ms, since_ms)
            tally.task_id = failures[-1].task_id


def _failures(events: list[Event]) -> list[Event]:
    return [event for event in events if event.kind != "completed"]


def _recent_failures(events: list[Event]) -> list[Event]:
    """The failures since the moment from which they exceed the successes by the most."""
    scores = accumulate(-1 if event.kind == "completed" else 1 for event in reversed(events))
    _, length = max((score, length) for length, score in enumerate(scores, 1))
    return _failures(events[-max(length, _NEWEST) :])


def _is_failing(events: list[Event]) -> bool:
    """Several tasks must fail, or else the fault may be in a task."""
    return len({event.task_id for event in _failures(events[-_NEWEST:])}) >= _TASKS_MIN


def _running_elsewhere(view: Viewpoint, subject: Subject, failing: _ByWorker) -> int:
    """`_SUCCESSES_MIN` if a healthy worker is running a task of this queue and type, else 0."""
    tables = view.state.tables
    healthy = [
        worker
        for worker in tables.workers.values()
        if worker.id not in failing and worker.tasks_processed > 2 * worker.attempts_failed
    ]
    tasks = [tables.tasks[id_] for worker in healthy[:CHUNK] for id_ in worker.leases.values()]
    specs = (task.spec for task in tasks)
    is_running = any(spec.queue == subject.queue and spec.type == subject.type for spec in specs)
    return _SUCCESSES_MIN if is_running else 0
