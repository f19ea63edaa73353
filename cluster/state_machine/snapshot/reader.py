"""Rebuilds a state machine from the sections of a snapshot.

Reading one section takes a few milliseconds.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import repeat, starmap
from types import MappingProxyType
from typing import Any, TypeVar

from quorate.cluster.state_machine import event_history
from quorate.cluster.state_machine.events import Event, Position
from quorate.cluster.state_machine.flow_control import usage
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.model import (
    Moment,
    Run,
    SharedKind,
    Task,
    TaskStatus,
    Worker,
    WorkerStatus,
    key_of,
)
from quorate.cluster.state_machine.new_task import Backoff, Extras, Kind, TypeOptions
from quorate.cluster.state_machine.operations.records import Operation, OperationKind
from quorate.cluster.state_machine.records import keys
from quorate.cluster.state_machine.records.idempotency import Remembered
from quorate.cluster.state_machine.records.sub_queues import SubQueue
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.records.worker_groups import Node, WorkerGroup
from quorate.cluster.state_machine.schedules.records import Definition, Schedule
from quorate.cluster.state_machine.snapshot import flow_control
from quorate.cluster.state_machine.snapshot.format import (
    FIELDS,
    HEADER,
    SCHEDULE_COUNTS,
    SHARED,
    SNAPSHOT_VERSION,
    Section,
)
from quorate.cluster.state_machine.state import Space
from quorate.cluster.state_machine.tasks import leases, transitions

R = TypeVar("R")

_EVENT_STATUSES: Mapping[str | None, TaskStatus | WorkerStatus | None] = MappingProxyType(
    {None: None} | {status.value: status for status in (*TaskStatus, *WorkerStatus)}
)


class UnknownVersion(ValueError):
    """The snapshot was written by a newer release, in a format that this release cannot read."""


class Loader:
    """Builds the state machine, which must not be used before `finish`."""

    def __init__(self) -> None:
        self._machine = StateMachine()
        self._fed = 0
        self._is_whole = False
        self._space: Space  # The namespace that is being read; not set before the first one.
        # Workers whose session has not been read yet, by number.
        self._workers: dict[int, Worker] = {}
        self._fresh: dict[SubQueue | WorkerGroup, None] = {}
        self._newest_moment = Moment(0, 0, 0, 0)
        self._events_there = 0
        self._values: dict[Any, Any] = {}  # The table in which `_one` interns values.
        self._read: dict[str, Callable[..., None]] = {
            "header": self._header,
            "space": self._begin_space,
            "tasks": self._tasks,
            "workers": self._some_workers,
            "ring": self._ring,
            "events": self._events,
            "suspended": self._suspended,
            "sessions": self._sessions,
            "lost": self._lost,
            "paused": self._paused,
            "operations": self._operations,
            "key_retention": partial(setattr, self._machine.state.keys, "retention_ms"),
            "keys": self._keys,
            "type_options": self._type_options,
            "schedule_counts": self._schedule_counts,
            "schedules": self._schedules,
            "limits": partial(flow_control.load_limits, self._machine.state),
            "limit_rates": partial(flow_control.load_limit_rates, self._machine.state),
            "submissions": partial(flow_control.load_submissions, self._machine.state),
            "last_turns": partial(flow_control.load_last_turns, self._machine.state),
            "yielded": partial(self._sources, self._machine.state.groups.yielded),
            "fresh": partial(self._sources, self._fresh),
            "end": self._end,
        }

    def feed(self, section: Section) -> None:
        """Read the next section, which takes a few milliseconds at most.

        Raises:
            UnknownVersion: this program does not support the snapshot's version.
            ValueError: the section is damaged or not the next one.
        """
        try:
            self._take_in(*section)
        except UnknownVersion:
            raise
        except (TypeError, ValueError, LookupError, AttributeError) as error:
            raise ValueError(f"section {self._fed} is damaged: {error!r}") from error
        self._fed += 1

    def finish(self) -> StateMachine:
        """Return the state machine.

        Raises:
            ValueError: the snapshot is incomplete.
        """
        if not self._is_whole:
            raise ValueError(f"it is incomplete: it ends after {self._fed} sections")
        return self._machine

    def _take_in(self, number: int, kind: str, *content: Any) -> None:
        if self._is_whole or number != self._fed or (kind == "header") != (number == 0):
            raise ValueError(f"unexpected section {number} ({kind})")
        self._read[kind](*content)

    def _header(self, version: int, state_hash: bytes, *values: int) -> None:
        if version > SNAPSHOT_VERSION:
            raise UnknownVersion(
                f"snapshot has version {version}; this program supports up to {SNAPSHOT_VERSION}"
            )
        self._machine.state_hash = state_hash
        state = self._machine.state
        state.now = Moment(*values[:4])
        state.flow.now_ms = state.now.cluster_ms
        for name, value in zip(HEADER[4 : len(values)], values[4:], strict=True):
            setattr(state, name, value)

    def _begin_space(
        self, name: str, submitted_ever: int, removed_ever: int, completed_ever: int
    ) -> None:
        state = self._machine.state
        self._space = state.spaces[name] = Space()
        self._read |= {
            "queues": partial(flow_control.load_queues, state, name),
            "tenant_rates": partial(flow_control.load_tenant_rates, state, name),
            "tenants": partial(flow_control.load_tenants, state, name),
            "overruns": partial(flow_control.load_overruns, state, name),
            "durations": self._space.durations.load,
        }
        tally = self._space.tally
        tally.submitted_ever = submitted_ever
        tally.removed_ever = removed_ever
        tally.completed_ever = completed_ever

    def _paused(self, *names: str) -> None:
        queues = self._space.queues
        for name in names:
            queues.set_paused(queues.open(name), is_paused=True)

    def _tasks(self, columns: Sequence[Any], started: bytes, run_columns: Sequence[Any]) -> None:
        # Count the tasks by the id column. Ids are unique, so this column is never collapsed into
        # one shared value.
        tasks = list(self._records(Task, columns, count=len(columns[0])))
        runs = self._records(Run, run_columns, count=len(started))
        for at, run in zip(started, runs, strict=True):
            run.timeline = event_history.loaded(run.timeline, self._one)
            tasks[at].run = run
        self._space.listing.extend(tasks)
        for task in tasks:
            self._put_in(task)

    def _put_in(self, task: Task) -> None:
        state = self._machine.state
        space = self._space
        space.tasks[task.id] = task
        task.kind.tasks += 1
        task.created.tasks += 1
        space.tally.by_status[task.status] += 1
        home = task.kind.home
        home.size += 1
        home.by_status[task.status] += 1
        transitions.set_timer(state, task)
        key = key_of(task)
        if key is not None and (task.has_key or task.status is TaskStatus.PENDING):
            keys.load(home, task, key)
        transitions.enter(state, task)
        timeout_ms = task.kind.policy.timeout_ms
        if task.status is TaskStatus.PROCESSING:
            usage.count(state, task.kind)
            if timeout_ms is not None:
                leases.set_timeout(state, task, timeout_ms)
        if not task.status.is_final:
            state.task_opened(task)

    def _some_workers(self, *columns: Any) -> None:
        state = self._machine.state
        space = self._space
        for worker in self._records(Worker, columns, count=len(columns[0])):
            worker.id = self._one(worker.id)
            space.workers[worker.id] = self._workers[worker.number] = worker
            space.roster.add(worker)
            if worker.status is not WorkerStatus.LOST:
                self._suspects_of(worker)
            if worker.status is WorkerStatus.ACTIVE:
                space.tally.workers_active += 1
                state.groups.enlist(worker, state.ready)
                state.groups.seat(worker, worker.free_slots)

    def _suspects_of(self, worker: Worker) -> None:
        for token, task_id in worker.leases.items():
            run = self._space.tasks[task_id].run
            if run is not None and run.is_suspect:
                self._machine.state.groups.add_suspect(worker, token, run.suspects_max)

    def _ring(self, index: int, offset: int, count: int) -> None:
        self._machine.state.ring.dropped = Position(index, offset)
        self._events_there = count

    def _events(self, *events: tuple[Any, ...]) -> None:
        self._machine.state.ring.extend([self._event(*map(self._one, each)) for each in events])

    def _event(self, *values: Any) -> Event:
        event = Event(*values)
        return event._replace(status=_EVENT_STATUSES[event.status])

    def _suspended(self, *ids: str) -> None:
        for id_ in ids:
            self._machine.state.groups.nodes[id_].is_suspended = True

    def _sessions(self, *numbers: int) -> None:
        for number in numbers:
            self._machine.state.sessions[number] = self._workers.pop(number)

    def _lost(self, *numbers: int) -> None:
        for number in numbers:
            self._machine.state.lost[number] = self._workers.pop(number)

    def _operations(self, *rows: tuple[Any, ...]) -> None:
        for id_, namespace, kind, *rest in rows:
            operation = Operation(id_, namespace, OperationKind(kind), *rest)
            if operation.filter is not None:
                operation.filter = TaskFilter.of_plain(operation.filter)
            self._machine.state.operations.add(operation)

    def _keys(self, *rows: tuple[Any, ...]) -> None:
        for row in rows:
            key = Remembered.of_plain(row)
            self._machine.state.keys.add(key._replace(queue=self._one(key.queue)))

    def _type_options(self, *named: tuple[str, tuple[Any, ...]]) -> None:
        for namespace, values in named:
            options = type_options_of(values)
            self._machine.state.type_options.set(namespace, options.type, options)

    def _schedule_counts(self, *counts: int) -> None:
        for name, value in zip(SCHEDULE_COUNTS, counts, strict=False):
            setattr(self._machine.state.schedules, name, value)

    def _schedules(self, *rows: tuple[Any, ...]) -> None:
        for namespace, name, definition, *rest in rows:
            schedule = Schedule(namespace, name, Definition.of_plain(definition), *rest)
            self._machine.state.schedules.add(schedule)

    def _sources(
        self, into: dict[SubQueue | WorkerGroup, None], *sources: tuple[Any, ...] | None
    ) -> None:
        for source in sources:
            into[self._found(source)] = None

    def _found(self, source: tuple[Any, ...] | None) -> SubQueue | WorkerGroup:
        state = self._machine.state
        match source:
            case None:
                # This sub-queue or worker group was removed before the snapshot was taken. Use an
                # empty group as a placeholder.
                return WorkerGroup(("", (), (), (), ""), Node(""))
            case (profile,):
                return state.groups.by_profile[profile]
            case (key, type_):
                return state.ready.partitions[key].sub_queues[type_]
            case (key, type_, limits):
                return state.ready.partitions[key].limited[type_][limits]
        raise ValueError(f"neither a sub-queue nor a worker group: {source!r}")

    def _end(self) -> None:
        state = self._machine.state
        for name, space in state.spaces.items():
            there = space.tally.submitted_ever - space.tally.removed_ever
            if len(space.tasks) != there:
                raise ValueError(f"namespace {name} has {len(space.tasks)} tasks, expected {there}")
        if len(state.ring) != self._events_there:
            raise ValueError(f"it has {len(state.ring)} events, expected {self._events_there}")
        if self._workers:
            raise ValueError(f"{len(self._workers)} workers have no session")
        # Loading has added items to `fresh` as a side effect. Restore the snapshot's value.
        state.groups.fresh = self._fresh
        self._is_whole = True

    def _records(self, of: type[R], columns: Sequence[Any], *, count: int) -> Iterator[R]:
        """Build records from their columns.

        Fields that the snapshot does not have get their defaults.
        """
        if count == 0:
            return iter(())
        make: dict[str, Callable[[Any], Any]] = {
            "status": WorkerStatus if of is Worker else TaskStatus,
            "kind": self._kind,
            "extras": _extras,
            "created": self._moment,
        }
        names = FIELDS[of][: len(columns)]
        read: list[Iterable[Any]] = []
        for name, column in zip(names, columns, strict=True):
            values = column
            if name in SHARED:
                make_one = make.get(name, self._one)
                distinct = [make_one(value) for value in column[0]]
                values = [distinct[number] for number in column[1]]
            if len(values) == 1:
                values = repeat(values[0], count)
            read.append(map(self._leases, values) if name == "leases" else values)
        return starmap(of, zip(*read, strict=True))

    def _leases(self, pairs: Any) -> dict[int, str]:
        """A worker's leases. Their tasks are already loaded, as tasks precede workers."""
        tasks = self._space.tasks
        return {token: tasks[task_id].id for token, task_id in pairs}

    def _kind(self, values: tuple[Any, ...]) -> SharedKind:
        state = self._machine.state
        plain = Kind.of_plain(values)
        return state.kinds.find(plain) or state.open_kind(plain)

    def _moment(self, values: tuple[int, ...]) -> Moment:
        """Return the `Moment` that all tasks submitted in the same log entry share.

        These tasks are adjacent in a snapshot, so only the latest `Moment` needs to be cached.
        """
        now = self._machine.state.now
        if now.plain == values:
            return now
        if self._newest_moment.plain != values:
            self._newest_moment = Moment(*values)
        return self._newest_moment

    def _one(self, value: Any) -> Any:
        """Intern *value*, so that all equal values share one object."""
        return self._values.setdefault(value, value)


def type_options_of(values: tuple[Any, ...]) -> TypeOptions:
    """Build options from unpacked *values*."""
    options = TypeOptions(*values)
    if options.backoff is None:
        return options
    return options._replace(backoff=Backoff(*options.backoff))


def _extras(values: tuple[Any, ...] | None) -> Extras | None:
    return None if values is None else Extras.of_plain(values)
