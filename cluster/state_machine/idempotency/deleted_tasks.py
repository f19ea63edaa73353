"""Remembers which tasks were deleted before they completed, so that their keys can be refused.

A task does not know its keys, and those may be archived. So the ids of the newest deletions are
kept. For older ones only the time is: a key from before it is refused whenever its task is gone.
"""

from __future__ import annotations

from collections import OrderedDict

from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.commands import Refusal, Refused
from quorate.cluster.state_machine.idempotency.records import KeyRecord
from quorate.cluster.state_machine.model import COMPLETED
from quorate.cluster.state_machine.parts import Contents, Loading, Part, Row, Section, batches
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.rule_versions import DELETED_KEYS_FROM
from quorate.cluster.state_machine.state import State

IDS_MAX = 10_000  # They take about 2 MB, which the quota does not count.


class DeletedTasks:
    """The wall times of deletions."""

    __slots__ = ("by_id", "forgotten_ms")

    def __init__(self) -> None:
        self.by_id: OrderedDict[str, int] = OrderedDict()  # The oldest first.
        self.forgotten_ms = -1  # The time of the newest deletion whose id is no longer kept.


def note(state: State, task: Task) -> None:
    """Record that a user deletes *task*."""
    if task.status is COMPLETED or state.machine_version < DELETED_KEYS_FROM:
        return
    deleted = state.of(DeletedTasks)
    deleted.by_id[task.id] = state.now.wall_ms
    deleted.by_id.move_to_end(task.id)
    if len(deleted.by_id) > IDS_MAX:
        _, deleted.forgotten_ms = deleted.by_id.popitem(last=False)


def refusal(state: State, record: KeyRecord) -> Refused | None:
    """A refusal if the task of this key was deleted. The task must have been looked up."""
    deleted = state.of(DeletedTasks)
    deleted_ms = deleted.by_id.get(record.task_id, deleted.forgotten_ms)
    if deleted_ms < record.created_ms or lookups.known_task(state, record.task_id) is not None:
        return None
    how = "was deleted before it completed"
    if record.task_id not in deleted.by_id:
        how = "is gone, and may have been deleted before it completed"
    return Refused(
        Refusal.TASK_DELETED,
        f"the idempotency key belongs to task {record.task_id}, which {how}: to run it again, use"
        " another key",
    )


def _dump(state: State) -> Contents:
    deleted = state.of(DeletedTasks)
    for rows in batches(deleted.by_id.items()):
        yield deleted.forgotten_ms, *rows


def _load(loading: Loading, forgotten_ms: int, *rows: Row) -> None:
    deleted = loading.state.of(DeletedTasks)
    deleted.forgotten_ms = forgotten_ms
    deleted.by_id.update(rows)


DELETED_TASKS = Part(
    records=DeletedTasks,
    sections=(Section("deleted_tasks", _dump, _load),),
    free=None,
    check=None,
    bytes_used=lambda _state: 0,
)
