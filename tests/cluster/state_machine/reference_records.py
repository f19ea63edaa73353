"""The records of the model in `reference.py`, in plain lists, and simple questions about them.

This module changes no tasks: `reference_rules.py` does.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from quorate.base.values.new_task import (
    LEFT_OUT_BITS,
    Extras,
    NewTask,
    Policy,
    TaskSpec,
    TypeOptions,
)
from quorate.cluster.state_machine.commands import Refusal
from quorate.cluster.state_machine.model import Lease

WAITING = ("scheduled", "pending", "retrying")
ENDED = ("completed", "failed", "cancelled", "expired")
AGEING_MS = 300_000
# Each millisecond is divided into this many steps, so that every task has a unique arrival time.
MOMENTS = 1_000_000


@dataclass(eq=False)
class KnownTask:
    new: NewTask  # As submitted.
    spec: TaskSpec  # The task's settings, with the defaults of its task type applied.
    status: str
    number: int
    created_ms: int
    run_at_ms: int | None
    expires_ms: int | None
    is_dated: bool = False
    is_once: bool = False  # Whether it starts at most once.
    start_ms: int | None = 0  # The stored start of such a task; None while that is awaited.
    cut_off: int | None = None  # The token whose late result completes it.
    came: int = 0  # When the task became pending, or ended.
    attempts: int = 0
    deliveries: int = 0
    dropped: list[int] = field(default_factory=list)  # The deliveries that count as dropped.
    killed: int = 0
    is_suspect: bool = False
    losses: int = 0
    suspects_max: int = 0
    killed_in_company: int = 0
    witness_of: str | None = None
    # None: the worker was lost.
    unstarted_by: list[KnownWorker | None] = field(default_factory=list)
    overdue: tuple | None = None  # Its token and the end of the last maintenance at that time.
    failed_on: list[KnownWorker] = field(default_factory=list)
    attempts_failed_on: set[str] = field(default_factory=set)
    worker_id: str | None = None
    token: int | None = None
    accepted: int | None = None
    late: int | None = None
    leased_ms: int = 0
    started_ms: int | None = None
    finished_ms: int | None = None
    retry_ms: int | None = None
    is_to_cancel: bool = False
    was_cut_off: bool = False
    progress: tuple[bytes | None, str | None] = (None, None)
    result: tuple[bytes | None, str | None] = (None, None)
    error: str | None = None
    # By the command's op and the lease token: every value that was accepted, with its number.
    sent: dict[tuple[str, int], dict[int, bytes]] = field(default_factory=dict)
    story: list[str] = field(default_factory=list)  # The kinds of its events.

    def forget_losses(self) -> None:
        self.killed = self.losses = self.killed_in_company = 0
        self.witness_of = None

    @property
    def is_on_trial(self) -> bool:
        return self.is_suspect and not self.suspects_max

    @property
    def sort_key(self) -> tuple[int, int]:
        """One priority level is worth five minutes of waiting."""
        priority = self.spec.priority
        return self.came - priority * AGEING_MS * MOMENTS, -priority


@dataclass(eq=False)
class KnownWorker:
    id: str
    queues: tuple[str, ...]
    types: tuple[str, ...]
    tags: tuple[str, ...]
    slots: int
    node: str
    number: int
    status: str = "active"
    deadline_ms: int = 0
    heard: int = 0  # The number of the worker's newest heartbeat. All workers share one counter.
    epoch: int = -1
    epoch_token: int = 0
    asked: int = 0
    is_standing: bool = False
    wanted: int = 0  # How many more tasks the worker's current long poll may receive.
    held: dict[int, KnownTask] = field(default_factory=dict)
    newest_token: int = 0
    processed: int = 0
    failed: int = 0
    is_silent: bool = False
    is_reserved: bool = False
    reserved_ms: int = 0
    has_child_processes: bool = False
    is_stopping: bool = False
    reports_starts: bool = False
    blocked: int = 0
    ahead: dict[str, int] = field(default_factory=dict)

    def free_slots(self) -> int:
        if self.status != "active" or self.is_silent:
            return 0
        if self.is_standing:
            return min(self.slots - self.blocked, self.asked) - len(self.held)
        return min(self.slots - self.blocked - len(self.held), self.wanted)

    def serves(self, task: KnownTask) -> bool:
        spec = task.spec
        return (
            spec.queue in self.queues
            and (not self.types or spec.type in self.types)
            and all(tag in self.tags for tag in spec.requires)
        )


@dataclass(eq=False)
class KnownOperation:
    id: str
    meaning: tuple[str, str | None, str | None]
    # The selected tasks, each with its `came` value from when the operation started.
    meant: list[tuple[KnownTask, int]]
    total: int
    done: int = 0
    finished_ms: int | None = None
    is_held: bool = False
    is_cancelled: bool = False


@dataclass
class KnownKey:
    """One use of an idempotency key."""

    key: str
    body: bytes
    task_id: str
    created_ms: int
    queue: str | None  # It is recorded since version 4.


class Known:
    """All tasks, workers, queues, keys and operations."""

    def __init__(self, *, lease_ms: int, heartbeat_ms: int) -> None:
        self.lease_ms = lease_ms
        self.heartbeat_ms = heartbeat_ms
        self.cluster_ms = 0
        self.wall_ms = 0
        self.grace_ms = 0
        self.count = 0  # One counter that numbers tasks, workers and heartbeats.
        self.newest_token = 0
        self.newest_moment = 0
        self.completed_ever = 0
        self.tasks: dict[str, KnownTask] = {}
        self.workers: dict[str, KnownWorker] = {}
        self.operations: dict[str, KnownOperation] = {}
        self.keys: list[KnownKey] = []
        self.deleted_ms: dict[str, int] = {}  # By the ids of tasks that had not completed.
        self.key_retention_ms = 86_400_000
        self.options: dict[str, TypeOptions] = {}  # By type.
        # The workers that reported an outcome in this log entry. Only they may prefetch tasks.
        self.reporting: list[KnownWorker] = []
        self.paused: list[str] = []
        self.is_held = False  # Whether the maintenance mode is on.
        self.unheld_ms = 0  # When it last ended.
        self.refused_types: list[str] = []
        self.suspended: list[str] = []  # Nodes whose workers get no tasks.
        self.version = 1
        self.offset_ms = 0  # Calendar time minus wall time.
        self.is_bounded = False
        # Whether the state machine refused this command because it is full.
        self.is_refused = False
        self.evicted: list[str] = []  # What the state machine evicted in this entry.
        self.events: list[str] = []  # The kind of each event, and its subject.
        self.grants: list[tuple[str, str, int]] = []  # Task, worker and token.

    def newest_first(self):
        return sorted(self.tasks.values(), key=lambda task: -task.number)

    def dead(self, queue=None, type_=None):
        """The dead letters, in the order in which they failed."""
        found = [task for task in self.tasks.values() if task.status == "failed"]
        return [
            task
            for task in sorted(found, key=lambda task: task.came)
            if queue in (None, task.spec.queue) and type_ in (None, task.spec.type)
        ]

    def leases_of(self, worker, *, above=0):
        for token, task in worker.held.items():
            if token > above:
                spec, extras = task.spec, task.new.extras or Extras()
                yield Lease(
                    task_id=task.new.id,
                    token=token,
                    type=spec.type,
                    queue=spec.queue,
                    payload=task.new.payload,
                    content_type=spec.content_type,
                    attempt=task.attempts + 1,
                    timeout_ms=spec.policy.timeout_ms,
                    meta=extras.meta or spec.meta,
                    traceparent=extras.traceparent,
                    priority=spec.priority,
                    cancel_requested=task.is_to_cancel,
                    progress=task.progress[0],
                    progress_content_type=task.progress[1],
                    argument=spec.argument,
                    failed_starts=len(task.unstarted_by),
                    deliveries=task.deliveries,
                    max_attempts=spec.policy.max_attempts,
                    tenant=spec.tenant,
                    key=extras.key,
                    replay=2,
                    other_code_was_cut_off=task.was_cut_off,
                    holds_units=bool(spec.limits),
                    first_attempt=self.first_attempt_of(task, worker),
                    created_at_ms=task.created_ms + self.offset_ms,  # No id here is a UUIDv7.
                    is_at_most_once=task.is_once,
                )

    def first_attempt_of(self, task, worker):
        if task.attempts or task.error is not None:
            return None
        run_at_ms, offset_ms = task.run_at_ms, self.offset_ms
        if run_at_ms is not None and task.new.run_at_ms is None:  # It has a delay.
            run_at_ms += offset_ms
        return worker.id, task.created_ms + offset_ms, run_at_ms, task.started_ms + offset_ms

    def is_expired(self, task):
        return task.expires_ms is not None and task.expires_ms <= self.wall_ms

    def is_current(self, task, token):
        return task.status == "processing" and task.token == token

    def is_open(self, task, token):
        return self.is_current(task, token) or task.late == token

    def session(self, command):
        worker = self.workers.get(command.worker_id)
        if worker is None:
            return Refusal.WORKER_UNKNOWN
        return Refusal.WORKER_LOST if worker.status == "lost" else worker

    def hear(self, worker):
        if worker.status == "lost":
            return
        worker.is_silent = False
        self.give_time(worker)

    def give_time(self, worker):
        worker.heard = self.next()
        worker.deadline_ms = self.cluster_ms + self.lease_ms

    def is_served_by(self, node):
        """Whether an active worker is connected to this node."""
        return any(
            worker.node == node and worker.status == "active" for worker in self.workers.values()
        )

    def tell_of(self, task, kind):
        if kind not in ("progress", "output", "removed", "overdue"):
            task.story.append(kind)
        self.tell(kind, task.new.id)

    def tell(self, kind, whom):
        self.events.append(f"{kind} {whom}")

    def next(self):
        self.count += 1
        return self.count

    def moment(self):
        self.newest_moment = max(self.newest_moment + 1, self.cluster_ms * MOMENTS)
        return self.newest_moment


def kind_of(new, options):
    """The submitted task's spec, with unset options filled in from its task type's defaults."""
    if options is None:
        return new.spec
    taken = {}
    for place, (name, value) in enumerate(list(options._asdict().items())[1:]):
        if value is not None and new.spec.left_out & 1 << place:
            taken[name] = value
    limits = {name: taken.pop(name) for name in Policy._fields if name in taken}
    return new.spec._replace(policy=new.spec.policy._replace(**limits), **taken)


def load_of(worker):
    return len(worker.held) * 1_000 // worker.slots, worker.newest_token, worker.number


def ids_of(worker):
    return tuple(task.new.id for task in worker.held.values())


def run_at_of(new, now_ms):
    if new.run_at_ms is not None:
        return new.run_at_ms
    return now_ms + new.delay_ms if new.delay_ms else None


def body_of(new, created_ms):
    """The part that decides whether two submissions are equal."""
    spec = new.spec._replace(left_out=0, argument=None, implicit=None)
    return new.payload, spec, run_at_of(new, created_ms), (new.extras or Extras()).meta


def repeats(new, first, created_ms):
    """Whether two submissions are equal. Of the options, the model marks only these three."""
    if new.spec.implicit is not None:
        spec, meta = new.spec, (new.extras or Extras()).meta
        is_omitted = {
            "priority": spec.priority == 4 or spec.left_out & LEFT_OUT_BITS["priority"],
            "timeout": spec.policy.timeout_ms is None,
            "meta.k": not meta,
        }
        ignored = {*spec.implicit, *filter(is_omitted.get, first.spec.implicit or ())}
        if "priority" in ignored:
            spec = spec._replace(priority=first.spec.priority)
        if "timeout" in ignored:
            spec = spec._replace(
                policy=spec.policy._replace(timeout_ms=first.spec.policy.timeout_ms)
            )
        new = new._replace(spec=spec, extras=first.extras if "meta.k" in ignored else new.extras)
    return body_of(new, created_ms) == body_of(first, created_ms)
