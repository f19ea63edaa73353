"""The interface by which a feature adds a *part* to the state. `all_parts.py` lists the parts.

Snapshots, timers and the freeing of a replaced state all go through that list, so a feature
declares each of these once, in its own folder.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Protocol, TypeVar

from quorate.base.values.new_task import TaskSpec
from quorate.cluster.state_machine.model import Correction
from quorate.cluster.state_machine.packing import Packer
from quorate.cluster.state_machine.records.tables import Tables
from quorate.cluster.state_machine.records.tasks import SharedSpec, Task

if TYPE_CHECKING:
    from quorate.cluster.state_machine.state import State

# The maximum number of records per section. A record's index in its section must fit in one byte.
RECORDS_MAX = 256
# The maximum total payload size of a section. A larger record gets a section of its own.
BYTES_MAX = 256 * 1024

R = TypeVar("R")

Row = tuple[Any, ...]  # A record as values that msgpack supports.
Contents = Iterable[Sequence[Any]]  # The values of each section of one name; there may be none.


@dataclass(frozen=True, slots=True, kw_only=True)
class Part:
    """A part of the state. The fields without a default are decisions that every part must make."""

    # The class of the part's own records, which `State.of` returns. None if it has none, or if
    # they are attributes of `State`, which is only for those of tasks, queues and workers.
    records: type | None
    sections: tuple[Section | TablesSection, ...]
    # Empties the large collections of a replaced state and breaks their reference cycles, a few
    # milliseconds' work per step. None if the records can be dropped in one step.
    free: Callable[[State], Iterator[None]] | None
    timers: tuple[Timer, ...] = ()

    # Runs after the last section of a snapshot. Raises ValueError if something is missing.
    loaded: Callable[[Loading], None] | None = None
    # Runs when the state of a backup becomes that of a new cluster.
    new_cluster: Callable[[State], None] | None = None

    # The other fields are hooks, by which lower layers notify a feature. The first three are
    # called for every task, so they must be quick.
    #
    # A task was submitted, is retried after it had ended, or is loaded unfinished.
    task_opened: Callable[[State, Task], None] | None = None
    # A task has ended in any way, or was removed before its end.
    task_ended: Callable[[State, Task], None] | None = None
    # A task is about to leave the memory. The flag is true if a user has deleted it.
    task_removed: Callable[[State, Task, bool], None] | None = None
    # If true, these three are called only for tasks with `Extras`, and after those of other parts.
    needs_extras: bool = False
    # A task that has steps is being removed. `task_ended` was called before.
    steps_removed: Callable[[State, Task], None] | None = None
    # A run has timed out but may go on (1), or has stopped after that (-1): see `overruns.py`.
    # The descendants of an ended task count as one such run: see `holds.py`.
    overrun_changed: Callable[[State, TaskSpec, int], None] | None = None
    # Whether the retry of a task must wait until its run that has timed out has stopped.
    forbids_overlap: Callable[[State, SharedSpec], bool] | None = None
    # The calendar offset has changed. The list has an item for each jump back that this undoes,
    # wholly or in part.
    calendar_changed: Callable[[State, list[Correction]], None] | None = None

    def __post_init__(self) -> None:
        if self.records is not None and not self.sections:
            raise ValueError(f"no section of a snapshot stores {self.records.__name__}")


@dataclass(frozen=True, slots=True)
class Section:
    """One type of section in a snapshot. `load` gets a `Loading` and the values of one section.

    An empty part must dump nothing, so that older releases can read the snapshot until the feature
    is used. Derived data is not stored: `load` rebuilds it.
    """

    name: str
    dump: Callable[[State], Contents]
    load: Callable[..., None]
    is_before_tasks: bool = False  # Whether tasks can only be loaded after this section.


@dataclass(frozen=True, slots=True)
class TablesSection:
    """Like `Section`, but for what is in `State.tables`. These follow the section `space`."""

    name: str
    dump: Callable[[State, Tables], Contents]
    load: Callable[..., None]


class Clock(Enum):
    """The time in which a deadline is given: see `model.py`."""

    CLUSTER = auto()
    WALL = auto()


class Urgency(Enum):
    """When a timer gets its share of a log entry's work budget."""

    URGENT = auto()  # First.
    # Half of what the urgent timers leave, and later whatever the ordinary timers leave.
    BACKGROUND = auto()
    ORDINARY = auto()


@dataclass(frozen=True, slots=True)
class Timer:
    """One type of action that becomes due. Both functions are called for every log entry."""

    clock: Clock
    next_ms: Callable[[State], int | None]  # When the next action is due; None if there is none.
    # Performs one due action, which costs a unit of the work budget. False if none is due.
    run_due: Callable[[State], bool]
    urgency: Urgency = Urgency.ORDINARY
    runs_in_maintenance: bool = False  # Only for work that an operator has asked for.


class RecordsOf(Protocol):
    """The type of `State.of`."""

    def __call__(self, records: type[R], /) -> R:
        """The records of the part that has declared this class."""


class TaskHooks:
    """The hooks that some parts have for the life cycle of a task."""

    def __init__(self, parts: Sequence[Part]) -> None:
        self.opened = tuple(part.task_opened for part in parts if part.task_opened)
        self.ended = tuple(part.task_ended for part in parts if part.task_ended)
        self.removed = tuple(part.task_removed for part in parts if part.task_removed)


class Parts:
    """A list of parts, with what is called most often collected in advance."""

    def __init__(self, *parts: Part) -> None:
        self._parts = parts
        self.sections = tuple(section for part in parts for section in part.sections)
        names = [section.name for section in self.sections]
        if len(dict.fromkeys(names)) != len(names):
            raise ValueError(f"the names of sections must differ: {sorted(names)}")
        timers = [timer for part in parts for timer in part.timers]
        # The next two assignments rely on the order of the members of `Urgency` and `Clock`.
        self.urgent, self.background, self.ordinary = (
            tuple(timer.run_due for timer in timers if timer.urgency is urgency)
            for urgency in Urgency
        )
        self.cluster_deadlines, self.wall_deadlines = (
            tuple(timer.next_ms for timer in timers if timer.clock is clock) for clock in Clock
        )
        self.in_maintenance = tuple(timer for timer in timers if timer.runs_in_maintenance)
        assert all(timer.clock is Clock.CLUSTER for timer in self.in_maintenance)
        plain = [part for part in parts if not part.needs_extras]
        # For tasks without `Extras`, and for those with them.
        self.hooks = [TaskHooks(plain), TaskHooks(sorted(parts, key=attrgetter("needs_extras")))]

    def __iter__(self) -> Iterator[Part]:
        return iter(self._parts)

    def new_records(self) -> dict[type, Any]:
        """Empty records for each part that has its own, by class."""
        return {part.records: part.records() for part in self if part.records is not None}


class Loading:
    """A state that is being loaded from a snapshot."""

    def __init__(self, state: State) -> None:
        self.state = state
        self._values: dict[Any, Any] = {}
        self._notes: dict[type, Any] = {}

    def intern(self, value: R) -> R:
        """Return one object for all values that are equal to *value*."""
        shared: R = self._values.setdefault(value, value)
        return shared

    def notes(self, of: type[R]) -> R:
        """What a part remembers from one section to the next. It is created on first use."""
        if of not in self._notes:
            self._notes[of] = of()
        notes: R = self._notes[of]
        return notes


def packed_size(row: Row) -> int:
    """The bytes of *row* in a section."""
    return len(Packer().pack(row))


def batches(
    records: Iterable[R], bytes_of: Callable[[R], int] = lambda _: 0
) -> Iterator[Sequence[R]]:
    """Split *records* into sections. *bytes_of* is needed if a record can be large."""
    batch: list[R] = []
    batch_bytes = 0
    for record in records:
        record_bytes = bytes_of(record)
        if batch and (len(batch) >= RECORDS_MAX or batch_bytes + record_bytes > BYTES_MAX):
            yield batch
            batch = []
            batch_bytes = 0
        batch.append(record)
        batch_bytes += record_bytes
    if batch:
        yield batch
