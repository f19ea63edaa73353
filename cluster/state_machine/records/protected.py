"""The space of *protected* tasks: the ended tasks that are never evicted.

These are the dead letters, and the tasks that are kept for a dead letter or an unfinished workflow
(`workflows/kept_children.py`). All of this is derived. `archiving/protection.py` builds it.
"""

from __future__ import annotations

from quorate.cluster.state_machine.model import FAILED, by_sort_key
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.sorted_records import Ordered


class Space:
    """Bytes of memory, and of stored bodies."""

    __slots__ = ("memory", "stored")

    def __init__(self) -> None:
        self.memory = 0
        self.stored = 0


class Protected:
    """The counts include the archive. They are part of the counts of all ended tasks."""

    __slots__ = ("archived", "dead", "is_on", "kept", "kept_tasks")

    def __init__(self) -> None:
        self.is_on = False  # Before `PROTECTED_FROM`, no task is protected, and all counts are 0.
        self.dead = Space()
        self.kept = Space()
        self.archived = Space()  # The part of those two that the archive has.
        # The kept tasks in memory, in the order in which they ended. `Tables.ended` lacks them.
        self.kept_tasks: Ordered[Task] = Ordered(by_sort_key)

    @property
    def memory(self) -> int:
        """The memory of all protected tasks."""
        return self.dead.memory + self.kept.memory

    @property
    def stored(self) -> int:
        """The size of their stored bodies."""
        return self.dead.stored + self.kept.stored

    def space_of(self, task: Task) -> Space | None:
        """Where an ended task counts; None if it may be evicted."""
        if task.status is FAILED and not task.spec.is_child:
            return self.dead if self.is_on else None
        run = task.run
        return self.kept if run is not None and run.is_kept and self.is_on else None
