"""The filter of searches and bulk actions."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple

from quorate.base.values.new_task import NO_EXTRAS, without_defaults
from quorate.base.values.rule_versions import FILTERS_FROM, INCIDENTS_FROM, PAUSED_STEPS_FROM
from quorate.cluster.state_machine.former_rules.former_error_filter import FormerErrorFilter
from quorate.cluster.state_machine.model import BLOCKED, FINAL, TaskStatus
from quorate.cluster.state_machine.records import pauses
from quorate.cluster.state_machine.records.error_filters import ErrorFilter
from quorate.cluster.state_machine.records.tasks import Task, steps_of, tenant_of

Pair = tuple[str, str]

# Positions among the packed values.
_ERROR = 10  # A log has at least the values before this one.
_STORED_MIN = 15  # A snapshot has at least this many.
_FORMER_GROUP = 21  # Here follow a group, a code, `skips_children`, a step and the later fields.
_PACKED_DEFAULTS: tuple[Any, ...] = (
    *[None] * 8, (), *[None] * 10, False, (), None, None, False, None, False, False,
)  # fmt: skip


class TaskFilter(NamedTuple):
    """A task must match every field that is set.

    The times in a request are calendar time, but tasks store wall time. `in_wall_time` converts a
    filter before it is applied. The log contains filters as lists of values: see `_packed`.
    """

    status: TaskStatus | None = None
    queue: str | None = None
    type: str | None = None
    worker_id: str | None = None  # The worker of the newest run.
    created_from_ms: int | None = None
    created_before_ms: int | None = None
    finished_from_ms: int | None = None
    finished_before_ms: int | None = None
    # The task's metadata must contain all these pairs, and may contain others.
    meta: tuple[Pair, ...] = ()
    text: str | None = None  # See `text_search.py`.
    error: ErrorFilter | FormerErrorFilter | None = None
    code_version: str | None = None  # The code version of the worker that ran the task last.
    schedule: str | None = None  # The schedule that submitted the task.
    tenant: str | None = None  # It also selects the tasks that are derived from the tenant's.
    key: str | None = None
    origin: str | None = None  # The task whose handler submitted the task.
    parent: str | None = None
    signal: str | None = None  # The name of a signal on which the task is blocked.
    needs_limit: str | None = None  # A limit that the task lists, if it has not ended.
    # Whether one of the task's bodies is lost on all nodes. Only a `Search` that is given these
    # bodies finds such tasks. `select` finds none.
    is_damaged: bool = False
    arguments: tuple[Pair, ...] = ()  # Names and values: see `argument_search.py`.
    skips_children: bool = False
    has_pause: bool = False  # See `pauses.py`.
    takes_paused: bool = False  # Whether a task that has a pause matches in spite of `status`.

    @classmethod
    def of_plain(cls, values: Sequence[Any]) -> TaskFilter:
        """Build a filter from unpacked *values*."""
        packed = [*values, *_PACKED_DEFAULTS[len(values) :]]
        fields = packed[:_FORMER_GROUP]
        group, code, skips_children, step, *later = packed[_FORMER_GROUP:]
        status, error = fields[0], fields[_ERROR]
        fields[0] = None if status is None else TaskStatus(status)
        if isinstance(error, tuple | list):
            fields[_ERROR] = ErrorFilter(*error)
        elif (former := FormerErrorFilter(error, group, code, step)) != FormerErrorFilter():
            fields[_ERROR] = former
        return cls._make([*fields, skips_children, *later])

    @property
    def plain(self) -> tuple[Any, ...]:
        """The values to pack. Later fields are left out from the end while they are unset."""
        return self._packed(keep=_ERROR)

    @property
    def stored(self) -> tuple[Any, ...]:
        """The values for a snapshot. Older releases can read them if no newer field is set."""
        return self._packed(keep=_STORED_MIN)

    def _packed(self, *, keep: int) -> tuple[Any, ...]:
        """The four fields of a `FormerErrorFilter` have the places that they were released in."""
        error = self.error
        first, group, code, step = (
            error if isinstance(error, FormerErrorFilter) else (error, None, None, None)
        )
        fields = *self[:_ERROR], first, *self[_ERROR + 1 : _FORMER_GROUP]
        values = *fields, group, code, self.skips_children, step, self.has_pause, self.takes_paused
        return without_defaults(values, _PACKED_DEFAULTS, keep=keep)

    def in_wall_time(self, calendar_offset_ms: int) -> TaskFilter:
        """The filter with its calendar times converted to wall times."""
        return self._replace(
            created_from_ms=_wall_ms(self.created_from_ms, calendar_offset_ms),
            created_before_ms=_wall_ms(self.created_before_ms, calendar_offset_ms),
            finished_from_ms=_wall_ms(self.finished_from_ms, calendar_offset_ms),
            finished_before_ms=_wall_ms(self.finished_before_ms, calendar_offset_ms),
        )

    @property
    def reads_content(self) -> bool:
        """Whether the task's data must be searched: see `text_search.py`."""
        return self.text is not None or bool(self.arguments)

    @property
    def since(self) -> int:
        """The first version of the rules in which an action can have this filter."""
        if self.has_pause or self.takes_paused:
            return PAUSED_STEPS_FROM
        since = INCIDENTS_FROM if self.arguments or self.skips_children else FILTERS_FROM
        return since if self.error is None else max(since, self.error.since)

    @property
    def surcharge(self) -> int:
        """What `select` may cost for each task, beyond the one unit of a simple filter."""
        is_slow = self.signal is not None or self.needs_limit or self.has_pause or self.takes_paused
        return 3 if len(self.meta) > 1 or is_slow else 0

    def select(self, tasks: Sequence[Task]) -> Sequence[Task]:
        """The tasks that match every field except those for content and errors, in order.

        This method makes one pass over the tasks for each field that is set. That is much faster
        than calling a function for each task.
        """
        status, queue, type_, worker_id = self[:4]
        if status is not None:
            tasks = self._with_status(tasks, status)
        if queue is not None:
            tasks = [task for task in tasks if task.spec.queue == queue]
        if type_ is not None:
            tasks = [task for task in tasks if task.spec.type == type_]
        if self.schedule is not None:
            tasks = [task for task in tasks if task.spec.schedule == self.schedule]
        if self.tenant is not None:
            tasks = [task for task in tasks if tenant_of(task) == self.tenant]
        if self.key is not None:
            tasks = [task for task in tasks if (task.extras or NO_EXTRAS).key == self.key]
        if self.origin is not None:
            tasks = [task for task in tasks if (task.extras or NO_EXTRAS).origin == self.origin]
        if self.needs_limit is not None:
            tasks = [task for task in tasks if _needs(task, self.needs_limit)]
        if self.meta:
            tasks = _with_meta(tasks, self.meta)
        if worker_id is not None:
            tasks = [
                task for task in tasks if task.run is not None and task.run.worker_id == worker_id
            ]
        version = self.code_version
        if version is not None:
            tasks = [
                task for task in tasks if task.run is not None and task.run.code_version == version
            ]
        return () if self.is_damaged else self._in_time(self._in_workflow(tasks))

    def _with_status(self, tasks: Sequence[Task], status: TaskStatus) -> Sequence[Task]:
        if self.takes_paused:
            return [task for task in tasks if task.status is status or pauses.has_pause(task)]
        return [task for task in tasks if task.status is status]

    def _in_workflow(self, tasks: Sequence[Task]) -> Sequence[Task]:
        parent, signal = self.parent, self.signal
        if self.skips_children:
            tasks = [task for task in tasks if not task.spec.is_child]
        if self.has_pause:
            tasks = [task for task in tasks if pauses.has_pause(task)]
        if parent is not None:
            tasks = [task for task in tasks if (task.extras or NO_EXTRAS).parent == parent]
        if signal is not None:
            tasks = [task for task in tasks if task.status is BLOCKED and _awaits(task, signal)]
        return tasks

    def _in_time(self, tasks: Sequence[Task]) -> Sequence[Task]:
        created_from, created_before = self.created_from_ms, self.created_before_ms
        finished_from, finished_before = self.finished_from_ms, self.finished_before_ms
        if created_from is not None:
            tasks = [task for task in tasks if task.created.wall_ms >= created_from]
        if created_before is not None:
            tasks = [task for task in tasks if task.created.wall_ms < created_before]
        if finished_from is not None or finished_before is not None:
            earliest = finished_from or 0
            tasks = [
                task
                for task in tasks
                if task.run is not None
                and task.run.finished_at_ms is not None
                and task.run.finished_at_ms >= earliest
                and (finished_before is None or task.run.finished_at_ms < finished_before)
            ]
        return tasks


def _needs(task: Task, limit: str) -> bool:
    return task.status not in FINAL and limit in dict(task.spec.limits)


def _awaits(task: Task, signal: str) -> bool:
    steps = steps_of(task)
    return (
        steps is not None
        and steps.wait is not None
        and steps.next_signal(signal) in steps.wait.lists
    )


def _with_meta(tasks: Sequence[Task], meta: tuple[Pair, ...]) -> list[Task]:
    """The tasks that have all pairs. More pairs take hardly more time than one."""
    first = meta[0]
    found = [task for task in tasks if first in ((task.extras or NO_EXTRAS).meta or task.spec.meta)]
    if len(meta) == 1:
        return found
    pairs = dict(meta).items()
    return [
        task
        for task in found
        if pairs <= dict((task.extras or NO_EXTRAS).meta or task.spec.meta).items()
    ]


def _wall_ms(date_ms: int | None, calendar_offset_ms: int) -> int | None:
    return None if date_ms is None else date_ms - calendar_offset_ms


ANY_TASK = TaskFilter()
