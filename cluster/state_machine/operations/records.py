"""Records of operations: requests that may take more than one log entry.

Each log entry does part of the work of the unfinished operations. An `Operation` record stores how
far the work has got. `bulk_operations.py` does the work.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterator
from dataclasses import dataclass, field
from enum import StrEnum

from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.records.tasks import Task

OPEN_MAX = 100  # The maximum number of unfinished operations. Further operations are refused.
REMEMBERED_MS = 3_600_000  # How long a finished operation can still be queried, in cluster time.
REMEMBERED_MAX = 1_000


class OperationKind(StrEnum):
    """What an operation does."""

    PURGE = "purge"  # Remove the waiting tasks of a queue.
    RETRY_DEAD = "retry_dead"  # Retry dead letters.
    # Actions on the tasks that match a filter: see `filtered_actions.py`.
    RETRY = "retry"
    CANCEL = "cancel"
    DELETE = "delete"
    WAKE = "wake"
    ERASE = "erase"  # See `erasing/`.
    RETRY_CHILDREN = "retry_children"
    RUN_NOW = "run_now"
    RESUME = "resume"  # See `resumes.py`.
    CANCEL_FAILED = "cancel_failed"


@dataclass(slots=True, eq=False)
class Operation:
    """One operation. It makes a single pass over the tasks, and `cursor` is its position."""

    id: str
    kind: OperationKind
    queue: str | None  # Only tasks of this queue; None means all queues.
    type: str | None  # Only tasks of this type; None means all types.
    # The position of the last examined task: its `sort_key` for `retry_dead`, otherwise its
    # `number`.
    cursor: int
    # The value of `State.newest_arrival` when the operation started. A task that ends later gets a
    # higher `Task.sort_key`, and the operation skips it, like a task that is replaced later.
    end: int
    # How many tasks matched at the start. It is raised to `done` whenever `done` exceeds it. An
    # operation with a filter does not count its tasks in advance and starts at 0.
    total: int
    done: int = 0  # How many tasks the operation has changed.
    finished_ms: int | None = None  # Cluster time.
    # The filter's times are calendar time. `purge` and `retry_dead` operations have no filter.
    filter: TaskFilter | None = None
    by: str | None = None  # The user who requested the operation (see `Signed`).
    # The numbers of the next tasks whose stored bodies have the filter's text, and of those whose
    # bodies lack it. The leader reports them: see `text_matches.py`.
    with_text: tuple[int, ...] = ()
    without_text: tuple[int, ...] = ()
    awaits_matches: bool = False  # Whether it has reached a task that is in neither list.
    reads_archive: bool = False  # Whether the leader searches for it: see `archived_tasks.py`.
    is_cut_short: bool = False  # Whether a retry has ended early, because the cluster was full.
    is_held: bool = False  # Whether it waits for the end of the maintenance mode.
    is_cancelled: bool = False
    skipped: int = 0  # How many matching tasks it has had to leave.
    # The digest of the filter. If set, `finish` drops the filter, which may have private text.
    digest: bytes | None = None
    # For an erasure: the wall time at which its last task was gone, and the value to which it has
    # set `Operations.erase_before`.
    emptied_ms: int | None = None
    erase_before: int | None = None
    descendants_in: tuple[str, ...] | None = None  # As in `ActOnTasks`.
    children: int = 0  # How many of the `done` tasks of a deletion were children.
    unfinished: int = 0  # How many children are deleted only once they have ended.
    hidden: int = 0  # How many children stay, because they are in other queues.
    may_be_alone: bool = False  # As in `Retry`, like the next two.
    visible: tuple[str, ...] | None = None
    keeps_keys: bool = False
    over_ms: int = 0  # As in `ActOnTasks`, like the next two.
    from_step: str | None = None
    group: str | None = None
    due_ms: int = 0  # If it takes rests, the cluster time of its next turn: see `pacing.py`.
    compensated: int = 0  # How many workflows a resume has left out, besides those in `skipped`.
    keeps_signals: bool = False  # As in `ActOnTasks`.
    # For a resume: the schedules without overlap whose oldest failed run it has reached already.
    schedules: dict[str, None] = field(default_factory=dict)
    excluded: tuple[int, ...] = ()  # As in `ActOnTasks`.
    accepted: tuple[str, ...] = ()  # As in `Retry`.
    takes_overtaken: bool = False  # As in `ActOnTasks`.
    overtaken: int = 0  # How many tasks a resume has left out: see `overtaking.py`.
    from_start: bool = False  # As in `Retry`.
    cut_off: int = 0  # How many tasks a resume has left out: see `at_most_once.is_cut_off`.

    def count(self, task: Task) -> None:
        """Count a task that the operation has changed."""
        self.done += 1
        self.total = max(self.total, self.done)
        if task.spec.is_child and self.descendants_in is not None:
            self.children += 1


class Operations:
    """The unfinished and the recently finished operations. Operations run one at a time."""

    __slots__ = ("erase_before", "finished", "open")

    def __init__(self) -> None:
        # By id. An operation is in exactly one of the two: in `finished` if it has `finished_ms`.
        self.open: OrderedDict[str, Operation] = OrderedDict()  # In the order of starting.
        self.finished: OrderedDict[str, Operation] = OrderedDict()  # In the order of finishing.
        self.erase_before = 0  # Nodes must now delete what was dead before this log entry.

    def __iter__(self) -> Iterator[Operation]:
        """All operations, the finished ones first."""
        yield from self.finished.values()
        yield from self.open.values()

    @property
    def current(self) -> Operation | None:
        """The oldest unfinished operation that is not held, and has tasks to examine.

        Operations that take rests come last, so that they delay no other, in the order of `due_ms`.
        """
        if not self.open:  # This saves a call if idle.
            return None
        paced = None
        for operation in self.open.values():
            if operation.is_held or operation.emptied_ms is not None:
                continue
            if not (operation.over_ms or operation.due_ms):
                return operation
            if paced is None or operation.due_ms < paced.due_ms:
                paced = operation
        return paced

    def set_held(self, *, is_held: bool) -> None:
        """Hold all unfinished operations, or let them go on."""
        for operation in self.open.values():
            operation.is_held = is_held

    def find(self, operation_id: str) -> Operation | None:
        """The operation, if it is unfinished or finished recently."""
        return self.open.get(operation_id) or self.finished.get(operation_id)

    def add(self, operation: Operation) -> None:
        """Append an operation to `open` or to `finished`, depending on its state."""
        part = self.open if operation.finished_ms is None else self.finished
        part[operation.id] = operation

    def finish(self, operation: Operation, now_ms: int) -> None:
        """Mark an operation as finished. If `finished` gets too long, drop its oldest entry."""
        del self.open[operation.id]
        operation.finished_ms = now_ms
        operation.with_text = operation.without_text = operation.excluded = ()
        operation.schedules = {}
        operation.awaits_matches = operation.is_held = False
        if operation.digest is not None:
            operation.filter = None
        self.add(operation)
        if len(self.finished) > REMEMBERED_MAX:
            self.finished.popitem(last=False)

    def forget_due(self, now_ms: int) -> bool:
        """Remove the oldest finished operation if it finished at least `REMEMBERED_MS` ago."""
        if self.forget_ms() > now_ms:
            return False
        self.finished.popitem(last=False)
        return True

    def forget_ms(self) -> int:
        """The cluster time at which the oldest finished operation is removed.

        There must be at least one finished operation.
        """
        oldest = next(iter(self.finished.values()))
        assert oldest.finished_ms is not None, "a finished operation must have an end time"
        return oldest.finished_ms + REMEMBERED_MS
