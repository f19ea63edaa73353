"""When each worker ran each task, according to the events."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from quorate.base.values.events import Event

PAUSES = frozenset({"blocked", "restarted"})  # These end a workflow's run, but not its task.
ENDS = (
    frozenset({"completed", "failed", "retrying", "snoozed", "released", "cancelled", "expired"})
    | PAUSES
)
UNFINISHED = "unfinished"  # The task was still running when the recording stopped.


class WorkerRun(NamedTuple):
    """One run of a task on a worker. The times are those of the experiment's clock."""

    worker: str
    task_id: str
    begin: float
    end: float  # Infinity if the run had not ended.
    how: str  # The kind of the event that ended the run.


def worker_runs(
    arrivals: Iterable[tuple[float, Event]], workers: Mapping[str, str]
) -> list[WorkerRun]:
    """Pair each lease with the event that ended it.

    *arrivals* are the events with the times at which they were seen, and *workers* maps a worker's
    session id to its name. Workers that are not in *workers* are ignored.
    """
    runs: list[WorkerRun] = []
    running: dict[str, WorkerRun] = {}
    for at, event in _without_delays(list(arrivals)):
        if event.task_id is None:
            continue
        if event.kind in ENDS and event.task_id in running:
            runs.append(running.pop(event.task_id)._replace(end=at, how=event.kind))
        elif event.kind == "leased" and (worker := workers.get(event.worker_id or "")):
            run = WorkerRun(worker, event.task_id, at, float("inf"), UNFINISHED)
            running[event.task_id] = run
    return sorted([*runs, *running.values()], key=lambda run: run.begin)


def _without_delays(arrivals: list[tuple[float, Event]]) -> list[tuple[float, Event]]:
    """Replace the arrival time of each event with an estimate of when it happened.

    Events arrive late if their node was cut off. But each event carries the cluster's time. During
    one Raft term, the offset between that time and the experiment's clock is constant. The offset
    is estimated from the term's event that arrived with the least delay.
    """
    offsets: dict[int, float] = {}
    for at, event in arrivals:
        offset = at - event.time_ms / 1000
        offsets[event.term] = min(offset, offsets.get(event.term, offset))
    return [(event.time_ms / 1000 + offsets[event.term], event) for _, event in arrivals]
