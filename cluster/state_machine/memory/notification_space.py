"""Keeps space for notifications, the tasks that the option `notify` submits when a task ends.

Notifications are never refused, so the tasks that cause them must wait instead. Each running task
with `notify` may end with a notification of the largest size. Another such task starts only if all
these notifications would fit. Results, deletions and the runs of notifications are never held back.
"""

from __future__ import annotations

from typing import Final

from quorate.base.values.new_task import DEFAULT_NAMESPACE
from quorate.base.values.rule_versions import NOTIFICATION_SPACE_FROM
from quorate.cluster.state_machine.memory import disk_quota
from quorate.cluster.state_machine.model import COMPLETED
from quorate.cluster.state_machine.parts import Contents, Loading, Part, Section
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.state import State

# With notifications, unfinished tasks may fill this many sixteenths of a quota. That is more than
# submissions may, so a full cluster drains, and less than what would evict all dead letters.
SIXTEENTHS: Final = 13
# The space for one notification: its record, and its data with a result and an error.
MEMORY_BYTES: Final = 2 << 10
DISK_BYTES: Final = 84 << 10
SMALL_META_BYTES: Final = 512  # A `meta` up to this size is never left out.


class Notifying:
    """How many notifications the running tasks may cause, and which one was submitted last."""

    __slots__ = ("newest", "running")

    def __init__(self) -> None:
        self.running = 0  # How many tasks with `notify` are leased.
        self.newest: str | None = None  # The task id of the newest notification.


def holds_back(state: State, task: Task) -> bool:
    """Whether *task* must not start now, because its notification might not fit."""
    if task.spec.notify is None or state.machine_version < NOTIFICATION_SPACE_FROM:
        return False
    running = state.of(Notifying).running
    if _has_space(state, running + 1):
        return False
    # Tasks with `notify` may have filled the cluster themselves, and only their ends free it. So
    # they still run one at a time, each after the previous notification has ended.
    return running > 0 or unfinished_newest(state) is not None


def is_short(state: State) -> bool:
    """Whether `holds_back` may be true for any task."""
    return not _has_space(state, state.of(Notifying).running + 1)


def leaves_out_meta(state: State, task: Task, meta_bytes: int) -> bool:
    """Whether the notification of a task that has just ended must go without its `meta`.

    Tasks are cancelled and expire without a start that could be held back. Thousands of them may
    share the large `meta` of their type, of which each notification would have a copy.
    """
    if meta_bytes <= SMALL_META_BYTES or task.status is COMPLETED:
        return False
    return state.machine_version >= NOTIFICATION_SPACE_FROM and not _has_space(state, 1)


def _has_space(state: State, count: int) -> bool:
    memory = state.bytes_used - state.bytes_ended + count * MEMORY_BYTES
    disk = disk_quota.unended(state) + count * DISK_BYTES
    return (
        memory <= state.memory_bytes_max // 16 * SIXTEENTHS
        and disk <= state.disk.capacity // 16 * SIXTEENTHS
    )


def note_submitted(state: State, notification: Task) -> None:
    """Remember a new notification."""
    if state.machine_version >= NOTIFICATION_SPACE_FROM:
        state.of(Notifying).newest = notification.id


def unfinished_newest(state: State) -> Task | None:
    """The newest notification, unless it has ended or was removed."""
    newest = state.of(Notifying).newest
    task = None if newest is None else state.task(newest)
    return None if task is None or task.status.is_final else task


def running_count(state: State) -> int:
    return sum(
        task.spec.notify is not None
        for worker in state.tables.workers.values()
        for task_id in worker.leases.values()
        if (task := state.task(task_id)) is not None
    )


def _dump(state: State) -> Contents:
    newest = state.of(Notifying).newest
    if newest is not None:
        yield DEFAULT_NAMESPACE, newest


def _load(loading: Loading, _namespace: str, task_id: str) -> None:
    loading.state.of(Notifying).newest = task_id


def _count_running(loading: Loading) -> None:
    loading.state.of(Notifying).running = running_count(loading.state)


NOTIFICATION_SPACE = Part(
    records=Notifying,
    sections=(Section("newest_notification", _dump, _load),),
    loaded=_count_running,
    free=None,
)
