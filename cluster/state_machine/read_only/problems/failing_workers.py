"""Lists the workers that are held back. It decides nothing: `holding_back/streaks.py` does."""

from __future__ import annotations

from typing import Final

from quorate.cluster.state_machine.holding_back.records import Standings
from quorate.cluster.state_machine.read_only.problems.census import (
    Problems,
    Subject,
    Tally,
    Viewpoint,
    Work,
    tally_of,
)

FAILING_WORKER: Final = "failing_worker"


def count(view: Viewpoint, problems: Problems) -> Work:
    """Add a problem for each such worker and queue."""
    for (queue, type_, _), standing in list(view.state.of(Standings).by_work.items()):
        for streak in standing.streaks.values():
            worker = view.state.sessions[streak.worker]
            if streak.held_ms is not None and all(map(view.sees, worker.queues)):
                subject = Subject(FAILING_WORKER, queue, name=worker.name, worker_id=worker.id)
                tally, since_ms = (
                    tally_of(problems, subject, Tally),
                    view.as_wall_ms(streak.held_ms),
                )
                tally.count += streak.failures
                tally.types[type_] += streak.failures
                tally.since_ms = min(tally.since_ms or since_ms, since_ms)
        yield len(standing.streaks)
