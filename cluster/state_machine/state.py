"""The whole replicated state: plain data, and the methods that record events.

The logic that changes the state is in other modules. Data derived from tasks and workers
(sub-queues, worker groups, timers, counters, the listing) is kept here too. The invariants in
`tests/cluster/state_machine/invariants/` specify what the derived data must contain. Features keep
their records in their own folders, and get them with `state.of(Records)`.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Iterator, Mapping
from operator import attrgetter
from typing import Final, TypeVar

from quorate.base.values import payloads
from quorate.base.values.events import EVENT_ERROR_MAX, Event, with_actor
from quorate.base.values.new_task import TaskSpec
from quorate.base.values.payloads import INLINE_BYTES_MAX, Body, Payload, Stored
from quorate.base.values.rule_versions import AUDIT_FROM, STORED_FROM
from quorate.cluster.state_machine import event_history
from quorate.cluster.state_machine.bodies import Bodies, Reader
from quorate.cluster.state_machine.event_history import Ring
from quorate.cluster.state_machine.parts import Parts, RecordsOf
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.disk_use import DiskUse
from quorate.cluster.state_machine.records.limit_registry import FlowControl
from quorate.cluster.state_machine.records.protected import Protected
from quorate.cluster.state_machine.records.ready.partitions import Ready
from quorate.cluster.state_machine.records.ready.worker_groups import WorkerGroups
from quorate.cluster.state_machine.records.sizes import UNBOUNDED_BYTES
from quorate.cluster.state_machine.records.tables import Tables
from quorate.cluster.state_machine.records.tasks import EntryStamp, SharedSpec, SharedSpecs, Task
from quorate.cluster.state_machine.records.workers import Worker
from quorate.cluster.state_machine.search_cache import SearchCache
from quorate.cluster.state_machine.sorted_records import Ordered

Q = TypeVar("Q")
R = TypeVar("R")


_new: Final = tuple.__new__
by_timer: Final = attrgetter("timer")
by_timeout: Final = attrgetter("run.timeout")


class State:
    """Tables, timers, counters and clocks. Times are milliseconds."""

    __slots__ = (
        "_hooks",
        "_loaded",
        "_reader",
        "actor",
        "bodies",
        "bytes_ended",
        "bytes_used",
        "calendar_offset_ms",
        "dated",
        "disk",
        "events",
        "flow",
        "grace_until_ms",
        "groups",
        "has_opened_tables",
        "heartbeat_ms",
        "last_schedule",
        "last_task",
        "lease_ms",
        "lost",
        "machine_version",
        "memory_bytes_max",
        "newest_arrival",
        "newest_body",
        "newest_number",
        "newest_token",
        "now",
        "of",
        "parts",
        "protected",
        "ready",
        "records",
        "ring",
        "search_cache",
        "sessions",
        "set_backs",
        "specs",
        "tables",
        "term_starts",
        "timeouts",
        "timers",
        "units_left",
        "wall_leads",
    )

    def __init__(self, parts: Parts, bodies: Bodies, *, lease_ms: int, heartbeat_ms: int) -> None:
        self.bodies = bodies  # This and the next three are not replicated.
        self.search_cache = SearchCache()
        self._loaded: Mapping[Stored, bytes] | None = None  # Set during a query.
        self._reader: Reader | None = None  # Set once that query has met a reference.
        self.parts = parts
        self.records = parts.new_records()
        # Timers call this for every entry, and a method would cost twice as much.
        self.of: RecordsOf = self.records.__getitem__
        self._hooks = parts.hooks
        self.lease_ms, self.heartbeat_ms = lease_ms, heartbeat_ms
        self.memory_bytes_max = UNBOUNDED_BYTES
        self.bytes_used = 0  # As `records/sizes.py` estimates it. `memory/quota.py` limits it.
        self.bytes_ended = 0  # The part of `bytes_used` that ended tasks and evictable values take.
        self.now = EntryStamp(0, 0, 0, 0)  # The position and times of the newest entry.
        self.events: list[Event] = []  # The events of the entry that is being applied.
        self.actor: str | None = None  # Who sent the current command, if it is `Signed`.
        self.last_task = self.last_schedule = ""  # Blamed if the current entry raises.
        self.ring = Ring()  # The newest events of all entries.
        self.units_left = 0  # The rest of the current entry's work budget: see `timers.py`.

        self.calendar_offset_ms = 0  # Calendar time minus wall time.
        # The term and the index of one of the first entries of each recent term. With these, a node
        # that receives a snapshot can tell whether the snapshot continues its own history.
        self.term_starts: tuple[tuple[int, int], ...] = ()
        self.wall_leads: tuple[tuple[int, int], ...] = ()  # See `event_dates.py`.
        self.set_backs: tuple[tuple[int, int, bool], ...] = ()  # See `calendar.SetBack`.
        self.machine_version = 1  # The state machine version in use: see `rule_versions.py`.
        self.tables = Tables()
        self.has_opened_tables = False  # Until then, a snapshot has none of their sections.
        self.specs, self.flow = SharedSpecs(), FlowControl()
        self.ready = Ready(self.flow)
        self.groups = WorkerGroups()
        # These counters only increase.
        self.newest_number = self.newest_arrival = self.newest_token = self.newest_body = 0

        # The workers, keyed by worker number, with the earliest deadline first. Renewing a session
        # moves the worker to the end.
        self.sessions: OrderedDict[int, Worker] = OrderedDict()
        self.lost: OrderedDict[int, Worker] = OrderedDict()
        self.grace_until_ms = 0  # No session expires before this cluster time.
        self.timeouts: Ordered[Task] = Ordered(by_timeout)  # Running tasks that may time out.
        self.timers: Ordered[Task] = Ordered(by_timer)  # Tasks with a timer in wall time.
        self.dated: Ordered[Task] = Ordered(by_timer)  # Tasks with a timer in calendar time.
        self.protected = Protected()
        self.disk = DiskUse(self.protected)

    def count_ended(self, task: Task, size: int) -> None:
        """Count *size* more bytes of `bytes_used` as those of the ended *task*."""
        self.bytes_ended += size
        space = self.protected.space_of(task)
        if space is not None:
            space.memory += size

    def store(self, content: bytes) -> Body:
        """What the state keeps of a body that it has accepted: a reference, unless it is small."""
        if len(content) <= INLINE_BYTES_MAX or self.machine_version < STORED_FROM:
            return content
        return self.store_outside(content)

    def store_outside(self, content: bytes) -> Stored:
        """Like `store`, however small the body is."""
        self.newest_body += 1
        stored = Stored(self.newest_body, len(content), payloads.digest_of(content))
        self.bodies.add(stored, content)
        return stored

    def answer(
        self, handler: Callable[[State, Q], R], query: Q, loaded: Mapping[Stored, bytes]
    ) -> R:
        """Call *handler*, and let it read bodies: see `StateMachine.answer`."""
        self._loaded = loaded
        try:
            result = handler(self, query)
        finally:
            reader = self._reader
            self._loaded = self._reader = None
        if reader is not None:
            reader.check()
        return result

    def read(self, payload: Payload) -> bytes:
        """The content of *payload*, for a view or a search: see `Reader.read`."""
        if isinstance(payload, bytes):
            return payload
        return self._open_reader().read(payload)

    def read_archive(self, stored: Stored) -> bytes:
        """Like `read`, for a block or a page of the index. `has_read` does not count these."""
        reader = self._open_reader()
        size = reader.size
        content = reader.read(stored)
        reader.size = size
        reader.of_archive.append(stored)
        return content

    def _open_reader(self) -> Reader:
        if self._reader is None:
            assert self._loaded is not None, "only a query may read a stored body"
            self._reader = Reader(self.bodies, self._loaded)
        return self._reader

    def has_read(self, size: int) -> bool:
        """Whether the stored bodies that the current query needs have more than *size* bytes."""
        return self._reader is not None and self._reader.size > size

    def lacks_bodies(self) -> bool:
        """Whether the current query needs a body that is not loaded, and so will be repeated."""
        return self._reader is not None and bool(self._reader.missing)

    def open_tables(self) -> Tables:
        """The tables, for a change that a snapshot must keep."""
        self.has_opened_tables = True
        return self.tables

    def open_spec(self, plain: TaskSpec) -> SharedSpec:
        """Create the `SharedSpec` for *plain*, which must not have one yet."""
        tables = self.open_tables()
        spec = SharedSpec(plain, tables, tables.queues.open(plain.queue))
        self.specs.add(spec)
        return spec

    def task(self, task_id: str) -> Task | None:
        """The task, if it is in memory. `archive/lookups.py` also finds archived ones."""
        return self.tables.tasks.get(task_id)

    def all_tasks(self) -> Iterator[Task]:
        """All tasks. Their order differs between nodes, so use this only to check invariants."""
        yield from self.tables.tasks.values()

    def all_workers(self) -> Iterator[Worker]:
        """All workers, including the lost ones."""
        yield from self.tables.workers.values()

    def task_opened(self, task: Task) -> None:
        """Tell the parts that a task was submitted or is retried."""
        # `_hooks[True]` also has the parts that concern only tasks with extras.
        for opened in self._hooks[task.extras is not None].opened:
            opened(self, task)

    def task_ended(self, task: Task) -> None:
        """Tell the parts that a task has ended, or was removed before its end."""
        for ended in self._hooks[task.extras is not None].ended:
            ended(self, task)

    def task_removed(self, task: Task, *, is_deleted: bool) -> None:
        """Tell the parts that a task is about to leave the memory."""
        for removed in self._hooks[task.extras is not None].removed:
            removed(self, task, is_deleted)

    def submitted(self, spec: SharedSpec, tasks: list[Task]) -> None:
        """Add a `submitted` event for each of *tasks*, which all share *spec*."""
        now = self.now
        events = self.events
        for task in tasks:
            events.append(
                _new(
                    Event,
                    (
                        now.index,
                        len(events),
                        now.term,
                        now.cluster_ms,
                        "submitted",
                        task.id,
                        spec.queue,
                        task.status,
                        None,  # worker_id
                        None,  # lease_token
                        None,  # attempt
                        None,  # error
                        None,  # node
                        spec.schedule,
                        self.actor,
                    ),
                )
            )

    def emit_event(
        self,
        kind: str,
        task: Task,
        worker_id: str | None = None,
        attempt: int | None = None,
        detail: str | None = None,
    ) -> None:
        """Add an event after *task* has changed, and extend the task's timeline if it has one."""
        now, run, events, token = self.now, task.run, self.events, None
        actor = None if kind == "leased" else self.actor  # Users do not grant leases.
        if run is not None and (worker_id is not None or attempt is not None):
            token = run.lease_token  # A run has caused the event.
        if detail is not None:
            detail = detail[:EVENT_ERROR_MAX]
        # `_new` is three times as fast as `Event(…)`, and each task has at least three events.
        event = _new(
            Event,
            (
                now.index,
                len(events),
                now.term,
                now.cluster_ms,
                kind,
                task.id,
                task.spec.queue,
                task.status,
                worker_id,
                token,
                attempt,
                detail,
                None,  # node
                task.spec.schedule,
                actor,
            ),
        )
        events.append(event)
        if run is None or kind in event_history.LEAVE_NO_ENTRY:
            return
        if actor is not None and self.machine_version >= AUDIT_FROM:
            worker_id = with_actor(worker_id, actor)
        entry = (now.index, now.term, now.cluster_ms, kind, worker_id, token, attempt, detail)
        timeline = run.timeline
        if detail is None and len(timeline) < event_history.LENGTH_MAX:
            run.timeline = timeline + entry  # The usual case, whose size is known.
            self.bytes_used += sizes.ENTRY_BYTES
        else:
            run.timeline = event_history.extended(timeline, entry)
            self.bytes_used += sizes.timeline_bytes(run.timeline)
            self.bytes_used -= sizes.timeline_bytes(timeline)

    def emit_worker_event(self, kind: str, worker: Worker) -> None:
        """Add an event for a worker's transition. Call this after the worker has changed."""
        self.emit_cluster_event(kind, worker_id=worker.id, status=worker.status, node=worker.node)

    def emit_cluster_event(
        self,
        kind: str,
        *,
        node: str | None = None,
        worker_id: str | None = None,
        status: str | None = None,
        queue: str | None = None,
        schedule: str | None = None,
        detail: str | None = None,
    ) -> None:
        """Add an event that is not about a single task."""
        self.events.append(
            Event(
                index=self.now.index,
                offset=len(self.events),
                term=self.now.term,
                time_ms=self.now.cluster_ms,
                kind=kind,
                queue=queue,
                status=status,
                worker_id=worker_id,
                detail=None if detail is None else detail[:EVENT_ERROR_MAX],
                node=node,
                schedule=schedule,
                by=self.actor,
            )
        )
