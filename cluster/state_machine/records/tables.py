"""The tables and counters of tasks, queues and workers."""

from __future__ import annotations

from operator import attrgetter
from typing import Final

from quorate.cluster.state_machine.model import TaskStatus, by_sort_key
from quorate.cluster.state_machine.records.dead_letters import DeadLetters
from quorate.cluster.state_machine.records.durations import DurationsByType
from quorate.cluster.state_machine.records.queues import Queues
from quorate.cluster.state_machine.records.task_index import Listing
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.records.workers import Worker
from quorate.cluster.state_machine.sharded_dict import Table
from quorate.cluster.state_machine.sorted_records import Ordered

by_number: Final = attrgetter("number")


class Tables:
    """All tasks, queues and workers, with their indexes and counters."""

    __slots__ = (
        "dead",
        "durations",
        "ended",
        "listing",
        "queues",
        "roster",
        "tally",
        "tasks",
        "workers",
    )

    def __init__(self) -> None:
        self.tasks: Table[Task] = Table()
        self.workers: dict[str, Worker] = {}
        self.roster: Ordered[Worker] = Ordered(by_number)  # In the order of registration.
        self.listing = Listing()  # All tasks, in the order of submission.
        self.queues = Queues()
        self.dead = DeadLetters()
        # Ended tasks except dead letters and `Protected.kept_tasks`, in the order of their ends.
        self.ended: Ordered[Task] = Ordered(by_sort_key)
        self.tally = Tally()
        self.durations = DurationsByType()


class Tally:
    """The counters. The current number of tasks is `submitted_ever - removed_ever`."""

    __slots__ = ("by_status", "completed_ever", "removed_ever", "submitted_ever", "workers_active")

    def __init__(self) -> None:
        self.by_status: dict[TaskStatus, int] = dict.fromkeys(TaskStatus, 0)
        self.submitted_ever = 0
        self.removed_ever = 0
        self.completed_ever = 0
        self.workers_active = 0
