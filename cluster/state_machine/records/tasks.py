"""The records of tasks, and those that many tasks share. `model.py` defines their times.

The records are plain data, and only the modules of `cluster.state_machine` change them.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, NamedTuple

from mypy_extensions import mypyc_attr

from quorate.base.values.new_task import Extras, NewTask, TaskSpec
from quorate.base.values.payloads import Body, Payload
from quorate.cluster.state_machine.model import (
    FAILED,
    PENDING,
    SCHEDULED,
    WAITING,
    KeptException,
    TaskStatus,
)
from quorate.cluster.state_machine.records.items import NEW_ITEM, Item
from quorate.cluster.state_machine.records.steps import Steps
from quorate.cluster.state_machine.records.streams import Stream
from quorate.cluster.state_machine.records.workers import ability_tags

if TYPE_CHECKING:
    from quorate.cluster.state_machine.records.limiters import Limiter
    from quorate.cluster.state_machine.records.queues import Queue
    from quorate.cluster.state_machine.records.ready.sub_queues import PartitionKey, TaskList
    from quorate.cluster.state_machine.records.tables import Tables


@dataclass(slots=True, eq=False)
class EntryStamp:
    """The position and timestamps of a log entry, shared by all records that the entry changes."""

    index: int
    term: int
    cluster_ms: int
    wall_ms: int
    tasks: int = 0  # How many tasks submitted in this log entry are still stored.

    @property
    def plain(self) -> tuple[int, int, int, int]:
        """The values as a tuple, for comparison."""
        return self.index, self.term, self.cluster_ms, self.wall_ms


class SharedSpec:
    """The fields that many tasks share (a `TaskSpec`), as one record that all these tasks refer to.

    The record also refers directly to the tables and the queue, to avoid repeated lookups.
    """

    __slots__ = (
        "argument",
        "content_type",
        "has_steps",
        "holds_key",
        "is_child",
        "is_limited",
        "is_urgent",
        "level",
        "limiters",
        "limiters_version",
        "limits",
        "meta",
        "notify",
        "partition_key",
        "plain",
        "policy",
        "priority",
        "queue",
        "queue_record",
        "requires",
        "schedule",
        "tables",
        "task_list",
        "tasks",
        "tenant",
        "type",
    )

    def __init__(self, plain: TaskSpec, tables: Tables, queue: Queue) -> None:
        self.plain = plain
        self.type = plain.type
        self.content_type = plain.content_type
        self.queue = plain.queue
        self.priority = plain.priority
        self.policy = plain.policy
        self.is_child = plain.is_child
        self.has_steps = plain.has_steps
        self.is_urgent = plain.is_urgent
        self.notify = plain.notify
        self.requires = plain.requires + ability_tags(
            steps=plain.has_steps, large=plain.is_large, replay=plain.replay
        )
        self.argument = plain.argument
        self.meta = plain.meta
        self.schedule = plain.schedule
        self.tenant = plain.tenant
        self.limits = plain.limits
        self.holds_key = plain.holds_key
        self.is_limited = plain.tenant is not None or bool(plain.limits)
        self.tables = tables
        self.queue_record = queue
        self.level = queue.level(plain.priority)  # The queue's pending tasks of this priority.
        self.partition_key: PartitionKey = (plain.queue, self.requires)
        if plain.is_child or plain.has_steps:
            self.partition_key += (plain.priority,)
            if plain.is_urgent:
                self.partition_key += (True,)
        self.tasks = 0  # How many tasks share this record.
        # The list (`SubQueue` or `Lane`) in which these tasks wait while they are pending. The
        # reference is valid only while at least one of them waits there.
        self.task_list: TaskList | None = None
        # A cache of `FlowControl.limiters_of`, valid while `limiters_version` is the current one.
        self.limiters: tuple[tuple[Limiter, int], ...] = ()
        self.limiters_version = 0

    @property
    def has_limiters(self) -> bool:
        """Whether these tasks are subject to a named limit or to a limit of their queue."""
        queue = self.queue_record
        return (
            len(self.limits) > 0 or queue.limiter is not None or queue.tenant_limiters is not None
        )

    def submitted(self, pending: int, scheduled: int) -> None:
        """Add new tasks to the tally and the counts of their queue."""
        self.tables.tally.submitted_ever += pending + scheduled
        self.queue_record.size += pending + scheduled
        counts = self.tables.tally.by_status
        counts[PENDING] += pending
        counts[SCHEDULED] += scheduled
        counts = self.queue_record.by_status
        counts[PENDING] += pending
        counts[SCHEDULED] += scheduled

    def moved(self, before: TaskStatus, status: TaskStatus) -> None:
        """Update the tally and the counts of the queue after a change of status."""
        counts = self.tables.tally.by_status
        counts[before] -= 1
        counts[status] += 1
        counts = self.queue_record.by_status
        counts[before] -= 1
        counts[status] += 1
        if self.has_steps:
            self.count_workflow(before, -1)
            self.count_workflow(status, 1)

    def count_workflow(self, status: TaskStatus, sign: int) -> None:
        """Update `Queue.workflows_waiting` for a task that gets (1) or loses (-1) a status."""
        if self.has_steps and status in WAITING:
            self.queue_record.workflows_waiting += sign

    def __repr__(self) -> str:
        return repr(self.plain)


class SharedSpecs:
    """The `SharedSpec` records of all stored tasks. Tasks with equal specs share one."""

    __slots__ = ("_newest", "shared")

    def __init__(self) -> None:
        self.shared: dict[TaskSpec, SharedSpec] = {}
        # A cache of the record that was looked up last for each tenant. The next task usually needs
        # the same record, and an identity check is much faster than hashing a `TaskSpec`.
        self._newest: dict[str | None, SharedSpec] = {}

    def find(self, spec: TaskSpec) -> SharedSpec | None:
        """The shared record for *spec*, or None if no stored task uses one."""
        newest = self._newest.get(spec.tenant)
        if newest is not None and newest.plain is spec:
            return newest
        shared = self.shared.get(spec)
        if shared is not None:
            self._newest[spec.tenant] = shared
        return shared

    def add(self, shared: SharedSpec) -> None:
        """Add a new record, before the first task uses it."""
        self.shared[shared.plain] = self._newest[shared.tenant] = shared

    def remove(self, shared: SharedSpec) -> None:
        """Remove a record after the last task that used it was removed."""
        del self.shared[shared.plain]
        if self._newest.get(shared.tenant) is shared:
            del self._newest[shared.tenant]


# In the compiled form, `acyclic` hides an object from the garbage collector. This saves 16 bytes
# and the collector's time for each task. `memory/freeing.py` frees these objects.
class AsideReason(NamedTuple):
    """Why a task has stepped aside: it either shuns a worker, or waits for space.

    The fields of the other case keep their defaults. Snapshots store the fields in this order.
    """

    shunned_tail: str = ""  # If it shuns a worker: see `last_attempts.py`.
    unstarted_by: tuple[int, ...] = ()  # If it shuns a worker: `TaskRun.unstarted_by` at that time.
    workflow_number: int = 0  # If it waits for space: see `headroom.root_of`.


@mypyc_attr(acyclic=True)
@dataclass(slots=True, eq=False)
class TaskRun:
    """A task's newest run on a worker, with the counts and the history of its earlier runs.

    The record is created when the task's status first changes. `deliveries` counts all leases of
    the task. `attempts` counts only the runs that failed.
    """

    worker_id: str | None = None
    lease_token: int | None = None  # The token of the newest lease; kept after the task ends.
    # The lease token of the last accepted result or failure. It is used to detect duplicates.
    accepted_token: int | None = None
    # The lease token of a lost worker. A result or failure with this token is still accepted until
    # the task is leased again.
    late_token: int | None = None
    started_at_ms: int | None = None
    finished_at_ms: int | None = None
    retry_at_ms: int | None = None
    leased_at_ms: int | None = None  # Cluster time of the newest lease.
    attempts: int = 0
    deliveries: int = 0
    # How many workers in a row were lost while they ran the task. If `is_suspect` or `losses` is
    # set, only workers that had no other task are counted.
    killed: int = 0
    cancel_requested: bool = False
    progress: Body | None = None
    progress_content_type: str | None = None
    result: Payload | None = None
    result_content_type: str | None = None
    error: str | None = None
    # Transitions after the submission, packed by `event_history.py`.
    timeline: tuple[Any, ...] = (0,)
    # Whether the task may have crashed its workers: see `suspects.py`.
    is_suspect: bool = False
    # The `Worker.number` of each worker that has failed to start the task since its last attempt.
    unstarted_by: tuple[int, ...] = ()
    # The exceptions of the newest failed attempts, oldest first.
    exceptions: tuple[KeptException, ...] = ()
    code_version: str | None = None  # The version of the code that ran the task last.
    losses: int = 0  # How many workers in a row were lost while they ran the task.
    # For a suspect: how many suspects its worker may hold, including this one. 0: it is on trial.
    suspects_max: int = 0
    # How many workers were lost while they ran the task on trial, and other tasks beside it.
    killed_in_company: int = 0
    witness_of: str | None = None  # The task on trial that ran on this task's last lost worker.
    # What the handler has emitted. It is outdated if a newer lease exists: see `output/`.
    output: Stream | None = None
    logs: Stream | None = None
    stepped_at_ms: int = 0  # The cluster time of the newest step, if the task has a timeout.
    is_kept: bool = False  # Whether a child is kept indefinitely: see `kept_children.py`.
    item: Item | None = None  # For an unfinished task that runs in batches.
    # Whether a run was cut off since the newest step, perhaps with another version of the code than
    # this run has. That run may have begun a function of which nothing is saved.
    other_code_was_cut_off: bool = False
    kept_until_ms: int = 0  # For a child: when the retention of its parent ends.
    # The `Worker.number` of the last workers on which an unfinished task has failed, oldest first.
    failed_on: tuple[int, ...] = ()
    # How many leases in a row were dropped, and the value of `deliveries` at the last of them.
    drops: tuple[int, int] | None = None
    # Whether the worker has yet to report the start, with which the timeout takes effect. Only a
    # prefetched task with a timeout needs that, and one that starts at most once.
    awaits_start: bool = False
    is_overdue: bool = False  # Whether the running task is past its timeout: see `timeouts.py`.
    checkpoint_digest: bytes | None = None  # As in the newest `Report` of an unfinished task.
    failed_only_on: str | None = None  # Of an unfinished task: see `last_attempts.py`.
    aside: AsideReason | None = None  # Set if the task has stepped aside.
    steps: Steps | None = None
    timeout: int | None = None  # The cluster time at which the run times out, encoded by `due_key`.


@mypyc_attr(acyclic=True)
@dataclass(slots=True, eq=False)
class Task:
    """One task. It has few fields to save memory, since a million tasks may be waiting."""

    id: str
    payload: Payload
    spec: SharedSpec
    extras: Extras | None
    status: TaskStatus
    created: EntryStamp
    number: int  # Increases in the order of submission.
    sort_key: int = 0  # Sort key of waiting tasks, the lowest first: see `sort_key_of`.
    run_at_ms: int | None = None
    expires_at_ms: int | None = None  # Wall time at which the task expires if still waiting.
    # Whether `run_at_ms` was a future date at submission: see `calendar.py`.
    is_dated: bool = False
    # Whether the task holds the lock on its ordering key. While it does, other tasks with the same
    # key must wait (see `keys.py`).
    has_key: bool = False
    is_past_date: bool = False  # Whether `run_at_ms` was a date that had passed at submission.
    run: TaskRun | None = None
    # The time of the task's next start, retry, expiry or removal, encoded by `due_key`. It is wall
    # time, except that a task waiting for a `run_at` date uses calendar time.
    timer: int | None = None


def blank_task(
    id_: str, payload: Payload, spec: SharedSpec, created: EntryStamp, number: int
) -> Task:
    """Return a pending task with default values.

    Unlike `Task.__init__`, this function can be compiled by mypyc.
    """
    task = Task.__new__(Task)
    task.id, task.payload, task.spec = id_, payload, spec
    task.status, task.created, task.number, task.sort_key = PENDING, created, number, 0
    task.extras = task.run_at_ms = task.expires_at_ms = task.run = task.timer = None
    task.is_dated = task.has_key = task.is_past_date = False
    return task


def blank_run() -> TaskRun:
    """Return the same as `TaskRun()`. Unlike that constructor, mypyc can compile this function."""
    run = TaskRun.__new__(TaskRun)
    run.worker_id = run.lease_token = run.accepted_token = run.late_token = run.timeout = None
    run.started_at_ms = run.finished_at_ms = run.retry_at_ms = run.leased_at_ms = None
    run.progress = run.progress_content_type = run.result = run.result_content_type = None
    run.error = run.code_version = run.witness_of = run.checkpoint_digest = None
    run.attempts = run.deliveries = run.killed = run.stepped_at_ms = run.kept_until_ms = 0
    run.losses = run.suspects_max = run.killed_in_company = 0
    run.cancel_requested = run.is_suspect = run.is_kept = run.other_code_was_cut_off = False
    run.output = run.logs = run.steps = run.item = run.drops = run.failed_only_on = run.aside = None
    run.timeline, run.awaits_start, run.is_overdue = (0,), False, False
    run.unstarted_by = run.exceptions = run.failed_on = ()
    return run


def key_of(task: Task) -> str | None:
    """The ordering key of *task*, if it has one."""
    return None if task.extras is None else task.extras.key


def tenant_of(task: Task | NewTask) -> str | None:
    """The tenant whose data *task* has: its own, or the one from which it is derived."""
    return task.spec.tenant or (None if task.extras is None else task.extras.origin_tenant)


def steps_of(task: Task) -> Steps | None:
    """The steps of *task*, if it has any."""
    return None if task.run is None else task.run.steps


def item_of(task: Task) -> Item:
    """What is known about the batches of *task*."""
    run = task.run
    return NEW_ITEM if run is None or run.item is None else run.item


def batch_of(task: Task) -> Item | None:
    """The task's `Item`, if its newest lease was granted together with others."""
    run = task.run
    if run is None or run.item is None or run.item.size < 2:
        return None
    # A batch has consecutive tokens. A higher token is that of a later lease, outside the batch.
    return run.item if (run.lease_token or 0) < run.item.first_token + run.item.size else None


def waits_for_space(task: Task) -> bool:
    """Whether *task* was suspended before a step, because the cluster is full."""
    run = task.run
    return run is not None and run.aside is not None and run.aside.workflow_number > 0


def is_dead_letter(task: Task) -> bool:
    """Whether *task* has failed and waits for a person. A failed child is left to its parent."""
    return task.status is FAILED and not task.spec.is_child


def removal_ms(task: Task) -> int | None:
    """The wall time at which *task* is removed. None if it is unfinished, or kept indefinitely."""
    run = task.run
    if run is None or run.finished_at_ms is None or run.is_kept or is_dead_letter(task):
        return None
    return max(run.finished_at_ms + task.spec.policy.retention_ms, run.kept_until_ms)


def ends_cancelled(task: Task, run: TaskRun) -> bool:
    """Whether a run without a result ends the task. One with steps must first undo its work."""
    return run.cancel_requested and not task.spec.has_steps
