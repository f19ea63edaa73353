"""The basis of queries that count tasks in several steps, between which the state may change.

A count is a generator that yields the work that it has done. Across a `yield`, it may keep only
copies of the state's collections, and must expect that their records have changed.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from itertools import islice
from typing import Final, Generic, NamedTuple, TypeVar

from quorate.cluster.state_machine.maintenance.records import Maintenance
from quorate.cluster.state_machine.model import ARRIVALS_PER_MS, arrival_of
from quorate.cluster.state_machine.queries import EXAMINED_MAX, Sees
from quorate.cluster.state_machine.records.queues import Queue
from quorate.cluster.state_machine.records.tasks import Task, tenant_of
from quorate.cluster.state_machine.sorted_records import Ordered
from quorate.cluster.state_machine.state import State

R = TypeVar("R")
T = TypeVar("T")

Work = Iterator[int]  # In the units of `EXAMINED_MAX`.
CHUNK: Final = 256


class Tally:
    """Counts the tasks that have one problem, and remembers which has had it for longest."""

    __slots__ = ("count", "since_ms", "task_id", "tenants", "types")

    def __init__(self) -> None:
        self.count = 0
        self.since_ms: int | None = None  # Wall time.
        self.task_id: str | None = None  # The task of `since_ms`.
        self.types: Counter[str] = Counter()
        self.tenants: Counter[str] = Counter()

    def add(self, task: Task, count: int, since_ms: int) -> None:
        """Add *count* tasks that are like *task*."""
        self.count += count
        self.types[task.spec.type] += count
        if (tenant := tenant_of(task)) is not None:
            self.tenants[tenant] += count
        if self.since_ms is None or since_ms < self.since_ms:
            self.since_ms, self.task_id = since_ms, task.id

    def add_line(self, tasks: Ordered[Task], since_ms: int) -> None:
        """Add the tasks behind one key. Only the first `CHUNK` count for types and tenants."""
        for task in islice(tasks, CHUNK):
            self.add(task, 1, since_ms)
        self.count += max(0, len(tasks) - CHUNK)


class Subject(NamedTuple):
    """What a problem is about. The fields that do not apply are empty."""

    kind: str
    queue: str = ""
    type: str = ""
    name: str = ""  # Of a limit, a worker or a schedule, or the tags that tasks require.
    worker_id: str = ""


Problems = dict[Subject, Tally]


AnyTally = TypeVar("AnyTally", bound=Tally)


def tally_of(problems: Problems, subject: Subject, kind: type[AnyTally]) -> AnyTally:
    """The tally of *subject*, which is added if there is none."""
    tally = problems.get(subject)
    if not isinstance(tally, kind):
        tally = problems[subject] = kind()
    return tally


class Viewpoint:
    """The time of a count, and the queues that its reader may see.

    *elapsed_ms* is the time since the newest log entry.
    """

    def __init__(self, state: State, elapsed_ms: int, sees: Sees | None) -> None:
        self.state = state
        self.wall_ms = state.now.wall_ms + elapsed_ms
        self.cluster_ms = state.now.cluster_ms + elapsed_ms
        self.sees_all = sees is None
        self._sees = sees
        self._seen: dict[str, bool] = {}

    def sees(self, queue: str) -> bool:
        """Whether the reader may know of this queue."""
        if self._sees is not None and queue not in self._seen:
            self._seen[queue] = self._sees(queue)
        return self._seen.get(queue, True)

    def may_start(self, queue: Queue) -> bool:
        """Whether neither a pause nor the maintenance mode holds back the tasks of *queue*."""
        return not queue.is_paused and self.state.of(Maintenance).mode is None

    def as_wall_ms(self, cluster_ms: int) -> int:
        """The wall time of a cluster time."""
        return cluster_ms + self.wall_ms - self.cluster_ms

    def due_since_ms(self, task: Task) -> int:
        """The wall time at which a pending task became due."""
        return self.as_wall_ms(arrival_of(task.sort_key, task.spec.priority) // ARRIVALS_PER_MS)


class Census(Generic[R]):
    """A count in progress. It is both the result of a step and the cursor of the next."""

    def __init__(self, view: Viewpoint, result: R, count: Callable[[Viewpoint, R], Work]) -> None:
        self.view, self.result = view, result
        self.is_done = False
        self._work = count(view, result)

    def advance(self) -> Census[R]:
        """Take one step."""
        done = 0
        for work in self._work:
            done += work
            if done >= EXAMINED_MAX:
                return self
        self.is_done = True
        return self


def next_step_of(
    census: Census[R] | None, view: Viewpoint, empty: R, count: Callable[[Viewpoint, R], Work]
) -> Census[R]:
    """Advance a count. It begins again if a snapshot has replaced the state."""
    if census is None or census.view.state is not view.state:
        census = Census(view, empty, count)
    return census.advance()


def chunks(records: Sequence[T]) -> Iterator[Sequence[T]]:
    """The records, a few at a time."""
    return (records[start : start + CHUNK] for start in range(0, len(records), CHUNK))
