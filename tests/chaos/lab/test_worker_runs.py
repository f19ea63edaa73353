"""The runs of each worker are found from the events, under the worker's name."""

from __future__ import annotations

from quorate.base.values.events import Event
from quorate.chaos.lab.worker_runs import UNFINISHED, WorkerRun, worker_runs


def event(second: int, kind: str, task_id: str, worker_id: str | None = None) -> Event:
    return Event(1, 0, 1, 60_000 + second * 1000, kind, task_id, worker_id=worker_id)


def test_a_run_lasts_from_its_lease_to_the_event_that_ends_it() -> None:
    arrivals = [
        (1.0, event(1, "leased", "a", "session1")),
        (2.0, event(2, "progress", "a")),
        (3.0, event(3, "released", "a")),
        (4.0, event(4, "leased", "a", "session2")),
    ]

    assert worker_runs(arrivals, {"session1": "worker1", "session2": "worker2"}) == [
        WorkerRun("worker1", "a", 1.0, 3.0, "released"),
        WorkerRun("worker2", "a", 4.0, float("inf"), UNFINISHED),
    ]


def test_runs_of_unknown_workers_are_left_out() -> None:
    assert worker_runs([(1.0, event(1, "leased", "a", "other"))], {"session1": "worker1"}) == []


def test_an_event_that_arrives_late_does_not_lengthen_the_run() -> None:
    arrivals = [(1.0, event(1, "leased", "a", "session1")), (9.0, event(2, "completed", "a"))]

    assert worker_runs(arrivals, {"session1": "worker1"})[0].end == 2.0
