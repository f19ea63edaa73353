"""The records of schedules, and the collections derived from them.

An *occurrence* is a calendar time, in milliseconds, at which a schedule is due. This module only
stores the data, and `due_occurrences.py` decides when to submit tasks. The state machine does not
compute occurrences, because time zone data differ between hosts. The leader puts the next
occurrences into the log (`cluster/replication/schedule_planner.py`).
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from enum import StrEnum
from hashlib import blake2b
from operator import attrgetter
from typing import Any, NamedTuple

from quorate.base.values.new_task import (
    DEFAULT_NAMESPACE,
    Extras,
    TaskSpec,
    values_of_extras,
    values_of_spec,
)
from quorate.base.values.timing import Timing
from quorate.cluster.state_machine.model import Correction, due_key
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.sorted_records import Ordered

# The leader computes more occurrences when a schedule has fewer than this many left.
OCCURRENCES_MIN = 5
# If calendar time is set back by more than this, a schedule may repeat occurrences that it has
# already handled.
SET_BACK_MS = 60_000


class Overlap(StrEnum):
    """What to do when a schedule is due while one of its earlier tasks is still unfinished."""

    SKIP = "skip"  # No task is submitted for this occurrence.
    ALLOW = "allow"
    # Submit the new task once the earlier one has ended. At most one occurrence waits in this way.
    QUEUE = "queue"
    REPLACE = "replace"  # The earlier task is cancelled.


class CatchUp(StrEnum):
    """Which missed occurrences are run after an outage or a pause."""

    LATEST = "latest"
    ALL = "all"  # Up to the 100 most recent. They also wait for an unfinished task.
    NONE = "none"


class Definition(NamedTuple):
    """The settings of a schedule, as given by the client."""

    timing: Timing
    payload: bytes
    spec: TaskSpec  # `spec.schedule` is the name of this schedule.
    extras: Extras | None = None
    overlap: Overlap = Overlap.SKIP
    catch_up: CatchUp = CatchUp.LATEST
    jitter_ms: int = 0
    is_latest_stated: bool = False  # Whether the client asked for `LATEST`, which is the default.

    @classmethod
    def of_plain(cls, values: tuple[Any, ...]) -> Definition:
        """Build a definition from deserialized *values*. This is the inverse of `plain`."""
        timing, payload, spec, extras, overlap, catch_up, *others = values
        return cls(
            Timing(*timing),
            payload,
            TaskSpec.of_plain(spec),
            None if extras is None else Extras.of_plain(extras),
            Overlap(overlap),
            CatchUp(catch_up),
            *others,
        )

    @property
    def plain(self) -> tuple[Any, ...]:
        """The values to pack. Newer fields are omitted unless they are set, as in `codec.py`."""
        timing = self.timing if self.timing.counts_local_days else self.timing[:-1]
        extras = values_of_extras(self.extras)
        values = timing, self.payload, values_of_spec(self.spec), extras, *self[4:]
        return values if self.is_latest_stated else values[:-1]

    @property
    def catches_up_pauses(self) -> bool:
        """Whether `catch_up` also applies to the occurrences that fall into a pause."""
        return self.is_latest_stated or self.catch_up is CatchUp.ALL


@dataclass(slots=True, eq=False)
class Schedule:
    """One schedule. Snapshots contain its fields in this order."""

    name: str
    definition: Definition
    # Changes whenever the schedule's timing changes, so that an outdated `Plan` can be detected.
    number: int
    after_ms: int  # All occurrences up to this time have been handled.
    occurrences: tuple[int, ...] = ()  # The next ones, as far as the leader has computed them.
    is_last_known: bool = False  # Whether the schedule ends with the last of `occurrences`.
    # True if all times in `occurrences` are overdue, so the leader must compute later ones.
    is_behind: bool = False
    # An occurrence that is postponed until the schedule's earlier tasks have ended.
    queued_ms: int | None = None
    held_until_ms: int = 0  # When to try again after the memory or the queue was full.
    is_paused: bool = False
    note: str | None = None  # Why the schedule is paused.
    last_ms: int | None = None  # The latest occurrence for which a task was submitted.
    last_task_id: str | None = None
    submitted: int = 0  # How many tasks the schedule has submitted.
    missed: int = 0  # Occurrences that passed during an outage or a pause.
    skipped: int = 0  # Occurrences that were skipped because an earlier task had not ended.
    # The occurrences that run one after the other because of `CatchUp.ALL`, oldest first.
    backlog: tuple[int, ...] = ()
    resumed_by: str | None = None  # The `RunSchedule.task_id` that has resumed `last_task_id`.
    paused_until_ms: int = 0  # The occurrences up to this time are missed because of a pause.
    skipped_in_row: int = 0  # Those of `skipped` since the last task was submitted.
    has_only_paused_runs: bool = False  # When it last looked: see `paused_runs.py`.
    # The calendar time at which the schedule is next due, encoded by `due_key`.
    timer: int | None = None
    owners: tuple[str, ...] = ()  # See `owners/records.py`. `owners/part.py` stores them.

    @property
    def postponed_ms(self) -> int | None:
        """The oldest occurrence that waits until the schedule's earlier tasks have ended."""
        if self.backlog and (self.queued_ms is None or self.backlog[0] < self.queued_ms):
            return self.backlog[0]
        return self.queued_ms

    @property
    def needs_occurrences(self) -> bool:
        """Whether the leader must compute this schedule's next occurrences."""
        is_short = self.is_behind or len(self.occurrences) < OCCURRENCES_MIN
        return is_short and not self.is_last_known and not self.is_paused


_by_name = attrgetter("name")
by_timer = attrgetter("timer")


class Schedules:
    """All schedules, their timers, and their unfinished tasks."""

    __slots__ = (
        "_listing",
        "by_key",
        "missed_ever",
        "newest_number",
        "open_tasks",
        "overruns",
        "paused",
        "skipped_ever",
        "submitted_ever",
        "timers",
        "unplanned",
    )

    def __init__(self) -> None:
        self.by_key: dict[str, Schedule] = {}
        self._listing: Ordered[Schedule] = Ordered(_by_name)
        self.timers: Ordered[Schedule] = Ordered(by_timer)
        # The schedules whose next occurrences the leader must compute, by schedule number.
        self.unplanned: dict[int, Schedule] = {}
        # The ids of each schedule's unfinished tasks. They are kept even if the schedule is
        # deleted.
        self.open_tasks: dict[str, dict[str, None]] = {}
        # How many runs of each schedule have timed out but may go on (`overruns.py`).
        self.overruns: dict[str, int] = {}
        self.paused = 0  # Number of paused schedules.
        # The following counters never decrease.
        self.newest_number = 0
        self.submitted_ever = 0
        self.missed_ever = 0
        self.skipped_ever = 0

    def __len__(self) -> int:
        return len(self.by_key)

    def __iter__(self) -> Iterator[Schedule]:
        """All schedules by name."""
        return iter(self._listing)

    def after(self, key: str) -> Iterator[Schedule]:
        """The schedules whose keys come after *key*, in order.

        Do not add or remove schedules during the iteration.
        """
        return self._listing.after(key)

    def add(self, schedule: Schedule) -> None:
        """Add a schedule with a new key."""
        self.by_key[schedule.name] = schedule
        self._listing.add(schedule)
        self.paused += int(schedule.is_paused)
        self.refresh(schedule)

    def remove(self, schedule: Schedule) -> None:
        """Remove a schedule. Its tasks are kept."""
        self._unindex(schedule)
        self._listing.remove(schedule)
        self.paused -= int(schedule.is_paused)
        del self.by_key[schedule.name]

    def set_paused(self, schedule: Schedule, *, is_paused: bool) -> None:
        """Set whether a schedule is paused."""
        self.paused += int(is_paused) - int(schedule.is_paused)
        schedule.is_paused = is_paused
        self.refresh(schedule)

    def refresh(self, schedule: Schedule) -> None:
        """Update `timers` and `unplanned` after *schedule* has changed."""
        timer = self.timer_of(schedule)
        if timer != schedule.timer:
            if schedule.timer is not None:
                self.timers.remove(schedule)
            schedule.timer = timer
            if timer is not None:
                self.timers.add(schedule)
        if schedule.needs_occurrences:
            self.unplanned[schedule.number] = schedule
        else:
            self.unplanned.pop(schedule.number, None)

    def begin_anew(self, schedule: Schedule, now_ms: int) -> None:
        """Drop the known occurrences, and continue with the first one after *now_ms*."""
        self._unindex(schedule)
        self.newest_number += 1
        schedule.number = self.newest_number
        schedule.after_ms = now_ms
        schedule.occurrences = ()
        schedule.is_last_known = schedule.is_behind = False
        self.refresh(schedule)

    def calendar_set_back(self, now_ms: int, *, is_sorted: bool) -> None:
        """Restart the schedules that would otherwise stall because the clocks were set back.

        A restarted schedule may repeat an occurrence. The repeated occurrence has the same task id,
        so it adds a task only if the original task has already been removed.

        The order decides the schedules' new numbers. Without *is_sorted*, it is that of state
        machine version 3, which differs on a node that has loaded a snapshot.
        """
        in_order = list(self) if is_sorted else list(self.by_key.values())
        for schedule in in_order:
            schedule.paused_until_ms = min(schedule.paused_until_ms, now_ms)
            if schedule.after_ms > now_ms + SET_BACK_MS:
                self.begin_anew(schedule, now_ms)

    def calendar_restored(self, correction: Correction) -> None:
        """Undo `calendar_set_back`, because the clocks were corrected.

        The occurrences that the calendar jumps over were handled before the clocks were set back,
        so they must not be caught up on.
        """
        if correction.size_ms <= SET_BACK_MS:
            return
        for schedule in self:
            if correction.since_ms - SET_BACK_MS <= schedule.after_ms < correction.reached_ms:
                self.begin_anew(schedule, correction.reached_ms)

    def timer_of(self, schedule: Schedule) -> int | None:
        """Compute the value that `schedule.timer` should have."""
        if schedule.is_paused:
            return None
        if schedule.postponed_ms is not None and not self.is_busy(schedule):
            return due_key(schedule.held_until_ms, schedule.number)
        if schedule.is_behind or not schedule.occurrences:
            return None
        return due_key(max(_start_ms(schedule), schedule.held_until_ms), schedule.number)

    def is_busy(self, schedule: Schedule) -> bool:
        """Whether the next task of *schedule* would overlap with an earlier one."""
        return self.has_runs(schedule.name) and not schedule.has_only_paused_runs

    def has_runs(self, key: str) -> bool:
        """Whether a schedule has an unfinished task, or a run that has timed out but goes on."""
        return key in self.open_tasks or key in self.overruns

    def count_overrun(self, key: str, change: int) -> None:
        """Record that a run of a schedule has timed out (1), or has stopped after that (-1)."""
        count = self.overruns.pop(key, 0) + change
        if count:
            self.overruns[key] = count
        self._refresh_queued(key)

    def task_opened(self, task: Task) -> None:
        """Record that a task of a schedule was submitted or is retried."""
        key = _key_of(task)
        self.open_tasks.setdefault(key, {})[task.id] = None
        self._refresh_queued(key)

    def task_ended(self, task: Task) -> None:
        """Record that a schedule's task has ended. A postponed occurrence may then become due."""
        key = _key_of(task)
        tasks = self.open_tasks[key]
        del tasks[task.id]
        if tasks:
            return
        del self.open_tasks[key]
        self._refresh_queued(key)

    def _refresh_queued(self, key: str) -> None:
        """Update the timer of a schedule that waits until its earlier tasks have ended."""
        schedule = self.by_key.get(key)
        if schedule is not None and schedule.postponed_ms is not None:
            self.refresh(schedule)

    def _unindex(self, schedule: Schedule) -> None:
        """Remove *schedule* from `timers` and `unplanned`, whose keys contain its `number`."""
        self.unplanned.pop(schedule.number, None)
        if schedule.timer is not None:
            self.timers.remove(schedule)
            schedule.timer = None


def _key_of(task: Task) -> str:
    name = task.spec.schedule
    assert name is not None, "only tasks of schedules are recorded"
    return name


def _start_ms(schedule: Schedule) -> int:
    """When to submit the task for the next occurrence, including the random jitter delay.

    The delay is capped, so that it never reaches past the following occurrence. The delay comes
    from a hash of the occurrence, so it is the same on every node.
    """
    first = schedule.occurrences[0]
    jitter_ms = schedule.definition.jitter_ms
    if not jitter_ms:
        return first
    if len(schedule.occurrences) > 1:
        jitter_ms = min(jitter_ms, schedule.occurrences[1] - first)
    digest = blake2b(task_id_of(schedule.name, first).encode(), digest_size=8).digest()
    return first + int.from_bytes(digest) % (jitter_ms + 1)


def task_id_of(name: str, occurrence_ms: int) -> str:
    """The task id for an occurrence: a version 8 UUID (RFC 9562, §5.8), the same on every node."""
    seed = f"{len(DEFAULT_NAMESPACE)}:{DEFAULT_NAMESPACE}{name}:{occurrence_ms}".encode()
    digits = blake2b(seed, digest_size=16).hexdigest()
    variant = "89ab"[int(digits[16], 16) % 4]
    return f"{digits[:8]}-{digits[8:12]}-8{digits[13:16]}-{variant}{digits[17:20]}-{digits[20:]}"
