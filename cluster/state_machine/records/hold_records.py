"""The records of holds. `tasks/holds.py` has the rules."""

from __future__ import annotations

from dataclasses import dataclass

from quorate.cluster.state_machine.new_task import TaskSpec


@dataclass(slots=True, eq=False)
class Hold:
    """The key and the schedule of a task with active descendants. The task may be removed first."""

    number: int  # `Task.number`.
    spec: TaskSpec
    task_id: str
    key: str | None
    has_ended: bool = False  # Whether the task has ended. Only then does the hold exclude others.
    members: int = 0


class Holds:
    """All holds."""

    __slots__ = ("by_member", "by_number")

    def __init__(self) -> None:
        self.by_number: dict[int, Hold] = {}
        # The numbers of the holds of each member. An unfinished descendant is listed under its
        # number, and a descendant's overrun under its negated lease token.
        self.by_member: dict[int, tuple[int, ...]] = {}
