"""The records of workers that fail. They are plain data: `streaks.py` has the rules."""

from __future__ import annotations

from operator import attrgetter
from typing import Final

from quorate.cluster.state_machine.records.workers import Work
from quorate.cluster.state_machine.sorted_records import Ordered

_by_due: Final = attrgetter("due_ms", "worker", "work")


class Streak:
    """The runs of one `Work` that a worker has failed since its last success."""

    __slots__ = ("due_ms", "ends_ms", "failures", "held_ms", "probe_ms", "work", "worker")

    def __init__(
        self, work: Work, worker: int, failures: int = 0, held_ms: int | None = None
    ) -> None:
        self.work = work
        self.worker = worker  # Its number.
        self.failures = failures
        self.held_ms = held_ms  # The cluster time since which the worker is held back.
        # The cluster time from which a worker that is held back may get a probe; None once it may.
        self.probe_ms: int | None = None
        self.ends_ms: int | None = None  # When the hold ends, if its last witness has left.
        self.due_ms: int | None = None  # The earlier of these two times.


class Standing:
    """How the workers fare with one `Work`. It exists while one of them has a streak."""

    __slots__ = ("long_streaks", "streaks", "witnesses")

    def __init__(self) -> None:
        self.streaks: dict[int, Streak] = {}  # By worker number.
        self.long_streaks = 0  # How many of them have at least `FAILURES_MIN` failures.
        # The score of each witness by its number, and the cluster time at which it became one.
        self.witnesses: dict[int, tuple[int, int]] = {}


class Standings:
    """All standings, in the order of their newest failures."""

    __slots__ = ("by_work", "timers")

    def __init__(self) -> None:
        self.by_work: dict[Work, Standing] = {}
        self.timers: Ordered[Streak] = Ordered(_by_due)  # The streaks that have a `due_ms`.
