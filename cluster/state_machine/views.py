"""Answers queries with immutable copies of data from the state. It never changes the state."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import groupby, islice
from operator import attrgetter

from quorate.cluster.state_machine import calendar, event_history, payloads
from quorate.cluster.state_machine.event_history import Entry
from quorate.cluster.state_machine.events import Event, Position
from quorate.cluster.state_machine.model import (
    PLACES_PER_MS,
    Lease,
    Run,
    Task,
    TaskStatus,
    Worker,
)
from quorate.cluster.state_machine.new_task import NO_EXTRAS
from quorate.cluster.state_machine.operations.records import Operation, Operations
from quorate.cluster.state_machine.paging import page_of
from quorate.cluster.state_machine.queries import (
    Count,
    Counts,
    DeadPage,
    Events,
    EventsAfter,
    EventsGone,
    EventSpan,
    GetOperation,
    GetQueue,
    GetTask,
    GetWorker,
    ListDead,
    ListDurations,
    ListQueues,
    ListWorkers,
    OperationView,
    QueuePage,
    QueueView,
    RunningTask,
    Span,
    TaskTimeline,
    TaskView,
    Timeline,
    WorkerLeases,
    WorkerPage,
    WorkerView,
)
from quorate.cluster.state_machine.records.durations import DurationsRow
from quorate.cluster.state_machine.records.queues import Queue
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import leases
from quorate.cluster.state_machine.waiting import waiting

_NO_RUN = Run()  # The default values for a task that has no `Run` record.

_TYPES_A_LOOK = 50  # Listing this many types of a worker costs about as much as one lease.


def get_task(state: State, query: GetTask) -> TaskView | None:
    """The task, if it exists."""
    task = state.task(query.namespace, query.task_id)
    return None if task is None else task_view(state, task)


def get_worker(state: State, query: GetWorker) -> WorkerView | None:
    """The worker, if it exists."""
    worker = state.space(query.namespace).workers.get(query.worker_id)
    return None if worker is None else _worker(state, worker)


def list_workers(state: State, query: ListWorkers) -> WorkerPage:
    """A page of the workers. Its cursor is the number of the last worker."""
    workers, following = page_of(
        state.space(query.namespace).roster.after(query.cursor or 0),
        query.limit,
        key=lambda worker: worker.number,
        is_wanted=lambda worker: query.sees is None or all(map(query.sees, worker.queues)),
        # The page lists the worker's tasks and types.
        work=lambda worker: len(worker.leases) + len(worker.types) // _TYPES_A_LOOK,
    )
    return WorkerPage(tuple([_worker(state, worker) for worker in workers]), following)


def worker_leases(state: State, query: WorkerLeases) -> tuple[Lease, ...]:
    """The leases of a worker; none if it does not exist."""
    worker = state.space(query.namespace).workers.get(query.worker_id)
    return () if worker is None else leases.held_by(state, worker, above=query.above)


def count(state: State, query: Count) -> Counts:
    """The namespace's counters."""
    tally = state.space(query.namespace).tally
    groups = state.groups.by_profile.items()
    return Counts(
        by_status=tuple(tally.by_status.items()),
        completed_ever=tally.completed_ever,
        workers_active=tally.workers_active,
        submitted_ever=tally.submitted_ever,
        slots_blocked=sum(
            group.blocked_slots for profile, group in groups if profile[0] == query.namespace
        ),
    )


def list_durations(state: State, query: ListDurations) -> tuple[DurationsRow, ...]:
    """The wait and run times of each task type, in the order in which the types first ran."""
    return tuple(state.space(query.namespace).durations.rows())


def task_view(state: State, task: Task) -> TaskView:
    """A copy of the task."""
    kind = task.kind
    extras = task.extras or NO_EXTRAS
    run = task.run or _NO_RUN
    reason, detail = waiting(state, task)
    return TaskView(
        id=task.id,
        type=kind.type,
        payload=payloads.read(task.payload),
        content_type=kind.content_type,
        queue=kind.queue,
        priority=kind.priority,
        kind=kind.plain,
        extras=task.extras,
        meta=extras.meta or kind.meta,
        traceparent=extras.traceparent,
        submitted_by=extras.submitted_by,
        status=task.status,
        created_at_ms=calendar.date_ms(state, task.created.wall_ms),
        run_at_ms=calendar.run_date_ms(state, task),
        started_at_ms=calendar.date_ms(state, run.started_at_ms),
        finished_at_ms=calendar.date_ms(state, run.finished_at_ms),
        retry_at_ms=calendar.date_ms(state, run.retry_at_ms),
        attempts=run.attempts,
        deliveries=run.deliveries,
        worker_id=run.worker_id,
        lease_token=run.lease_token,
        progress=payloads.read(run.progress),
        progress_content_type=run.progress_content_type,
        result=payloads.read(run.result),
        result_content_type=run.result_content_type,
        error=run.error,
        cancel_requested=run.cancel_requested,
        waiting_for=reason,
        waiting_detail=detail,
        exceptions=run.exceptions,
        code_version=run.code_version,
        schedule=kind.schedule,
    )


def _running(state: State, task: Task) -> RunningTask:
    run = task.run
    assert run is not None, "a leased task must have a Run record"
    return RunningTask(task.id, task.kind.type, calendar.date_ms(state, run.started_at_ms))


def _worker(state: State, worker: Worker) -> WorkerView:
    tasks = state.space(worker.namespace).tasks
    running = list(islice(worker.leases.values(), worker.slots))
    return WorkerView(
        id=worker.id,
        name=worker.name,
        status=worker.status,
        queues=worker.queues,
        tags=worker.tags,
        types=worker.types,
        slots=worker.slots,
        running=tuple([_running(state, tasks[task_id]) for task_id in running]),
        tasks_processed=worker.tasks_processed,
        started_at_ms=calendar.date_ms(state, worker.started_at_ms),
        last_heartbeat_ms=calendar.date_ms(state, worker.last_heartbeat_ms),
        node=worker.node,
        epoch=worker.epoch,
        blocked_slots=worker.blocked_slots,
        code_version=worker.code_version,
        attempts_failed=worker.attempts_failed,
        leased_ahead=len(worker.leases) - len(running),
        has_child_processes=worker.has_child_processes,
    )


def get_queue(state: State, query: GetQueue) -> QueueView | None:
    """The queue, if it exists."""
    queue = state.space(query.namespace).queues.by_name.get(query.queue)
    return None if queue is None else _queue(queue)


def list_queues(state: State, query: ListQueues) -> QueuePage:
    """A page of the queues. Its cursor is the name of the last queue."""
    queues, following = page_of(
        state.space(query.namespace).queues.after(query.cursor or ""),
        query.limit,
        key=lambda queue: queue.name,
        is_wanted=lambda queue: query.sees is None or query.sees(queue.name),
    )
    return QueuePage(tuple(map(_queue, queues)), following)


def list_dead(state: State, query: ListDead) -> DeadPage:
    """A page of the matching dead letters. Its cursor is the sort key of a task."""
    dead = state.space(query.namespace).dead
    wanted = TaskFilter(queue=query.queue, type=query.type)
    tasks, following = page_of(
        dead.after(query.cursor or 0),
        query.limit,
        key=lambda task: task.turn,
        is_wanted=lambda task: bool(wanted.select((task,))),
    )
    total = dead.count(queue=query.queue, type_=query.type)
    return DeadPage(tuple([task_view(state, task) for task in tasks]), total, following)


def get_operation(state: State, query: GetOperation) -> OperationView | None:
    """The operation, if it exists."""
    operation = state.of(Operations).find(query.namespace, query.operation_id)
    return None if operation is None else _operation(operation)


def _queue(queue: Queue) -> QueueView:
    place = queue.oldest_place()
    return QueueView(
        name=queue.name,
        is_paused=queue.is_paused,
        by_status=tuple(queue.by_status.items()),
        pending_since_ms=None if place is None else place // PLACES_PER_MS,
        settings=queue.settings,
    )


def _operation(operation: Operation) -> OperationView:
    return OperationView(
        id=operation.id,
        kind=operation.kind,
        queue=operation.queue,
        type=operation.type,
        done=operation.done,
        total=operation.total,
        is_finished=operation.finished_ms is not None,
    )


_index_of = attrgetter("index")


def timeline(state: State, query: Timeline) -> TaskTimeline | None:
    """The transitions of a task, if it exists."""
    task = state.task(query.namespace, query.task_id)
    if task is None:
        return None
    later = event_history.EMPTY if task.run is None else task.run.timeline
    entries = (_submission(task), *event_history.entries(later))
    return TaskTimeline(entries, event_history.dropped(later), _positions(state, task.id, entries))


def span(state: State, _query: Span) -> EventSpan:
    """The range of events that are kept."""
    return EventSpan(state.ring.dropped, state.ring.newest)


def events_after(state: State, query: EventsAfter) -> Events | EventsGone:
    """The events after a position, or `EventsGone` if some of them are no longer kept."""
    if query.position < state.ring.dropped:
        return EventsGone(state.ring.dropped)
    return Events(state.ring.after(query.position, query.limit))


def _positions(
    state: State, task_id: str, entries: tuple[Entry, ...]
) -> tuple[Position | None, ...]:
    """The position of each timeline entry's event; None if the event is no longer kept."""
    found: list[Position | None] = []
    for entry_index, group in groupby(reversed(entries), key=_index_of):
        # Match from newest to oldest, because the oldest events of this log entry may already have
        # been dropped.
        events = reversed([*state.ring.of_entry(entry_index)])
        own = (event for event in events if event.task_id == task_id)
        found += [_position(own, entry.kind) for entry in group]
    return tuple(reversed(found))


def _position(events: Iterator[Event], kind: str) -> Position | None:
    """The position of the next event in *events* that has this *kind*."""
    return next((event.position for event in events if event.kind == kind), None)


def _submission(task: Task) -> Entry:
    """The first entry of the timeline, derived from the task's own fields."""
    created = task.created
    status = TaskStatus.SCHEDULED if calendar.was_early(task) else TaskStatus.PENDING
    return Entry(created.index, created.term, created.cluster_ms, "submitted", status)
