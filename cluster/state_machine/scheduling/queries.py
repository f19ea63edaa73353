"""Queries about workers and queues, and their results."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from heapq import nsmallest
from typing import NamedTuple

from quorate.base.values.new_task import TypeOptions
from quorate.base.values.step_values import FIRST_REPLAY
from quorate.cluster.state_machine import calendar
from quorate.cluster.state_machine.model import (
    ARRIVALS_PER_MS,
    PENDING,
    PROCESSING,
    WAITING,
    HeldLease,
    Lease,
    TaskStatus,
    WorkerStatus,
)
from quorate.cluster.state_machine.paging import page_of
from quorate.cluster.state_machine.queries import READ_BYTES_MAX, Query, Sees
from quorate.cluster.state_machine.records.queues import Queue
from quorate.cluster.state_machine.records.settings import NO_SETTINGS, QueueSettings
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.records.workers import Worker
from quorate.cluster.state_machine.registry import answers
from quorate.cluster.state_machine.scope import Hides, all_queues, no_queue, of_queue, of_worker
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import leases
from quorate.cluster.state_machine.type_options.records import OptionsByType

_TYPES_PER_LEASE = 50  # Listing this many types of a worker costs about as much as one lease.


class RunningTask(NamedTuple):
    """A task that a worker runs."""

    id: str
    type: str
    started_at_ms: int | None


class WorkerView(NamedTuple):
    """A worker's session as it was when the query was answered."""

    id: str
    name: str
    status: WorkerStatus
    queues: tuple[str, ...]
    tags: tuple[str, ...]
    types: tuple[str, ...]
    slots: int
    running: tuple[RunningTask, ...]  # The worker's tasks, in the order in which they were leased.
    tasks_processed: int
    started_at_ms: int
    last_heartbeat_ms: int
    node: str
    epoch: int  # The sequence number of the worker's latest `Offer`.
    blocked_slots: int
    code_version: str | None
    attempts_failed: int
    leased_ahead: int = 0  # How many prefetched tasks are waiting in the worker for a slot.
    has_child_processes: bool = False
    runs_steps: bool = False
    takes_large: bool = False
    reports_starts: bool = False
    replay: int = FIRST_REPLAY
    is_round_robin: bool = False
    slots_used: int = 0  # A batch uses one slot.
    async_types: tuple[str, ...] = ()
    async_slots_used: int = 0
    held_back: tuple[str, ...] = ()  # The types of which it gets only an occasional task.

    @property
    def current_tasks(self) -> tuple[str, ...]:
        """The ids of the tasks that the worker is running."""
        return tuple([task.id for task in self.running])


class WorkerPage(NamedTuple):
    """Workers, oldest first, and the cursor of the next page."""

    workers: tuple[WorkerView, ...]
    next: int | None


@dataclass(frozen=True, slots=True)
class GetWorker(Query[WorkerView | None]):
    """One worker; None if it does not exist."""

    worker_id: str


@answers(GetWorker, scope=no_queue, hides=Hides.RESULT)
def get_worker(state: State, query: GetWorker) -> WorkerView | None:
    """The worker, if it exists."""
    worker = state.tables.workers.get(query.worker_id)
    return None if worker is None else _worker_view(state, worker)


@dataclass(frozen=True, slots=True)
class ListWorkers(Query[WorkerPage]):
    """All workers, oldest first. Recently lost workers are included."""

    limit: int = 1_000
    cursor: int | None = None  # The `next` cursor of the previous page.
    sees: Sees | None = None


@answers(ListWorkers, scope=no_queue, hides=Hides.RECORDS | Hides.CURSORS)
def list_workers(state: State, query: ListWorkers) -> WorkerPage:
    """A page of the workers. Its cursor is the number of the last worker."""
    workers, following = page_of(
        state.tables.roster.after(query.cursor or 0),
        query.limit,
        key=lambda worker: worker.number,
        is_wanted=lambda worker: query.sees is None or all(map(query.sees, worker.queues)),
        # The page lists the worker's tasks and types.
        work=lambda worker: len(worker.leases) + len(worker.types) // _TYPES_PER_LEASE,
    )
    return WorkerPage(tuple([_worker_view(state, worker) for worker in workers]), following)


@dataclass(frozen=True, slots=True)
class HeldLeases(Query[tuple[HeldLease, ...]]):
    """The current leases of a worker, in the order in which they were granted."""

    worker_id: str
    # Include only the leases whose token is greater than this. Older leases are not scanned.
    above: int = 0


@answers(HeldLeases, scope=of_worker, hides=Hides.NOTHING)
def held_leases(state: State, query: HeldLeases) -> tuple[HeldLease, ...]:
    """The leases of a worker; none if it does not exist."""
    worker = state.tables.workers.get(query.worker_id)
    return () if worker is None else leases.held_by(state, worker, above=query.above)


@dataclass(frozen=True, slots=True)
class WorkerLeases(Query[tuple[Lease, ...]]):
    """Like `HeldLeases`, with all that the worker needs to run the tasks.

    The result ends with the first lease at which the stored bodies exceed *bytes_max* in total.
    """

    worker_id: str
    above: int = 0
    skips: Callable[[int], bool] | None = None  # Whether to leave out the lease with this token.
    bytes_max: int = READ_BYTES_MAX


@answers(WorkerLeases, scope=of_worker, hides=Hides.NOTHING)
def worker_leases(state: State, query: WorkerLeases) -> tuple[Lease, ...]:
    """The leases of a worker; none if it does not exist."""
    worker = state.tables.workers.get(query.worker_id)
    if worker is None:
        return ()
    selected = leases.newer(worker, query.above)
    if (skips := query.skips) is not None:
        selected = [(token, task_id) for token, task_id in selected if not skips(token)]
    return leases.with_bodies(state, worker, selected, query.bytes_max)


class QueueView(NamedTuple):
    """A queue as it was when the query was answered."""

    name: str
    is_paused: bool
    by_status: tuple[tuple[TaskStatus, int], ...]  # All statuses, in the order of the enumeration.
    pending_since_ms: int | None  # Cluster time at which its oldest pending task became pending.
    settings: QueueSettings = NO_SETTINGS
    owners: tuple[str, ...] = ()
    dead_letters: int = 0  # The failed tasks, without children.
    length: int = 0  # The tasks that count towards `max_length`.


class QueuePage(NamedTuple):
    """A page of queues, sorted by name, and the cursor of the next page."""

    queues: tuple[QueueView, ...]
    next: str | None


@dataclass(frozen=True, slots=True)
class GetQueue(Query[QueueView | None]):
    """One queue; None if it has no tasks, has no settings and is not paused."""

    queue: str


@answers(GetQueue, scope=of_queue, hides=Hides.NOTHING)
def get_queue(state: State, query: GetQueue) -> QueueView | None:
    """The queue, if it exists."""
    queue = state.tables.queues.by_name.get(query.queue)
    return None if queue is None else _queue_view(state, queue)


@dataclass(frozen=True, slots=True)
class CountWorkers(Query[int]):
    """How many active workers serve a queue, which need not exist."""

    queue: str


@answers(CountWorkers, scope=all_queues, hides=Hides.NOTHING)
def _count_workers(state: State, query: CountWorkers) -> int:
    groups = state.groups.by_queue.get(query.queue, ())
    return sum([len(group.members) for group in groups])


@dataclass(frozen=True, slots=True)
class ListQueues(Query[QueuePage]):
    """The queues that have tasks or settings, or are paused."""

    limit: int = 50
    cursor: str | None = None  # The `next` cursor of the previous page.
    sees: Sees | None = None


@answers(ListQueues, scope=no_queue, hides=Hides.RECORDS | Hides.CURSORS)
def list_queues(state: State, query: ListQueues) -> QueuePage:
    """A page of the queues. Its cursor is the name of the last queue."""
    queues, following = page_of(
        state.tables.queues.after(query.cursor or ""),
        query.limit,
        key=lambda queue: queue.name,
        is_wanted=lambda queue: query.sees is None or query.sees(queue.name),
    )
    return QueuePage(tuple([_queue_view(state, queue) for queue in queues]), following)


@dataclass(frozen=True, slots=True)
class ListLiveQueues(Query[tuple[QueueView, ...]]):
    """At most *limit* queues. Those with workers or unfinished tasks are preferred."""

    limit: int


@answers(ListLiveQueues, scope=all_queues, hides=Hides.NOTHING)
def list_live_queues(state: State, query: ListLiveQueues) -> tuple[QueueView, ...]:
    def rank(queue: Queue) -> tuple[bool, bool, str]:
        """False sorts first: queues with work, then served ones, then other used ones."""
        counts = queue.by_status
        is_served = queue.name in state.groups.by_queue
        has_work = counts[PENDING] + counts[PROCESSING] > 0
        is_used = queue.is_paused or any(counts[status] for status in WAITING)
        return not (is_served or has_work), not (has_work or is_used), queue.name

    queues = nsmallest(query.limit, state.tables.queues, rank)
    return tuple([_queue_view(state, queue) for queue in queues])


def _running_task(state: State, task: Task) -> RunningTask:
    run = task.run
    assert run is not None, "a leased task must have a Run record"
    return RunningTask(task.id, task.spec.type, calendar.date_ms(state, run.started_at_ms))


def _worker_view(state: State, worker: Worker) -> WorkerView:
    tasks = state.tables.tasks
    running = leases.running(state, worker).values()
    return WorkerView(
        id=worker.id,
        name=worker.name,
        status=worker.status,
        queues=worker.queues,
        tags=worker.tags,
        types=worker.types,
        slots=worker.slots,
        running=tuple([_running_task(state, tasks[task_id]) for task_id in running]),
        tasks_processed=worker.tasks_processed,
        started_at_ms=calendar.date_ms(state, worker.started_at_ms),
        last_heartbeat_ms=calendar.date_ms(state, worker.last_heartbeat_ms),
        node=worker.node,
        epoch=worker.epoch,
        blocked_slots=worker.blocked_slots,
        code_version=worker.code_version,
        attempts_failed=worker.attempts_failed,
        slots_used=min(worker.slots, worker.slots_used),
        async_types=worker.async_types,
        async_slots_used=worker.async_slots_used,
        leased_ahead=len(worker.leases) - len(running),
        is_round_robin=worker.is_round_robin,
        has_child_processes=worker.has_child_processes,
        runs_steps=worker.runs_steps,
        takes_large=worker.takes_large,
        reports_starts=worker.reports_starts,
        replay=worker.replay,
        held_back=tuple(sorted({type_: None for _, type_, _ in worker.barred + worker.probes})),
    )


def _queue_view(state: State, queue: Queue) -> QueueView:
    arrival = queue.oldest_arrival()
    return QueueView(
        name=queue.name,
        is_paused=queue.is_paused,
        by_status=tuple(queue.by_status.items()),
        pending_since_ms=None if arrival is None else arrival // ARRIVALS_PER_MS,
        settings=queue.settings,
        owners=queue.owners,
        dead_letters=state.tables.dead.count(queue=queue.name),
        length=queue.waiting,
    )


@dataclass(frozen=True, slots=True)
class GetTypeOptions(Query[tuple[TypeOptions, ...]]):
    """The default options of those of the task types that have any."""

    types: tuple[str, ...]


@answers(GetTypeOptions, scope=all_queues, hides=Hides.NOTHING)
def _type_options(state: State, query: GetTypeOptions) -> tuple[TypeOptions, ...]:
    found = (state.of(OptionsByType).get(type_) for type_ in query.types)
    return tuple(options for options in found if options is not None)


@dataclass(frozen=True, slots=True)
class CountWorkerSlots(Query[dict[str, int]]):
    """How many slots of active workers serve each of these queues, without the blocked ones."""

    queues: tuple[str, ...]


@answers(CountWorkerSlots, scope=all_queues, hides=Hides.NOTHING)
def _count_worker_slots(state: State, query: CountWorkerSlots) -> dict[str, int]:
    by_queues: Counter[tuple[str, ...]] = Counter()  # Most workers have the same queues.
    for worker in state.sessions.values():
        if worker.status is WorkerStatus.ACTIVE:
            by_queues[worker.queues] += max(0, worker.slots - worker.blocked_slots)
    slots = dict.fromkeys(query.queues, 0)
    for queues, count in by_queues.items():
        for name in filter(slots.__contains__, queues):
            slots[name] += count
    return slots
