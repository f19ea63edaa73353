"""The query that groups blocked tasks by their type and the step at which they wait.

Like the queries in `queries.py`, it examines a limited number of tasks and returns a cursor. The
state keeps no index for it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass
from itertools import islice
from types import MappingProxyType
from typing import Final, Literal, NamedTuple

from quorate.base.values.step_values import (
    DEPENDENCY_PREFIX,
    PATCH_PREFIX,
    SIGNAL_PREFIX,
    TIMER_PREFIX,
    StepKind,
)
from quorate.cluster.state_machine import calendar
from quorate.cluster.state_machine.model import BLOCKED
from quorate.cluster.state_machine.queries import EXAMINED_MAX, Query, Sees
from quorate.cluster.state_machine.queue_patterns import matches
from quorate.cluster.state_machine.read_only.searches.causes import pause_errors
from quorate.cluster.state_machine.read_only.searches.waiting import blocked_on, blocked_until_ms
from quorate.cluster.state_machine.records.error_patterns import pattern_of
from quorate.cluster.state_machine.records.pauses import pauses_of
from quorate.cluster.state_machine.records.steps import SUPERSEDED, Steps
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.registry import answers
from quorate.cluster.state_machine.scope import Hides, of_optional_queue
from quorate.cluster.state_machine.state import State

WaitKind = Literal["signal", "sleep", "child", "function", "dependency", "paused"]

_WORK: Final = 10  # For each blocked task, relative to checking one task against a simple filter.
_CHANGES_MAX: Final = 20  # How many of a task's newest steps may tell since when it waits.
_DEADLINES: Final = ("timeout:", TIMER_PREFIX)
_SIGNAL: Final = StepKind.SIGNAL  # Looking up an enum member is slow in Python 3.11.
_KINDS: Final[Mapping[StepKind, WaitKind]] = MappingProxyType(
    {
        _SIGNAL: "signal",
        StepKind.SLEEP: "sleep",
        StepKind.TASK: "child",
        StepKind.FUNCTION: "function",
    }
)

# A type, the kind and the name of a step without its number ("" for a dependency), and a queue.
_Key = tuple[str, WaitKind, str, str]
_Found = tuple[int, str, int | None]  # Since when a task waits, its id, and until when.


class WaitGroup(NamedTuple):
    """Blocked tasks of one type whose steps have similar names. Times are calendar time."""

    type: str
    kind: WaitKind
    pattern: str  # Of the step's name: see `error_patterns.py`.
    step: str | None  # Its name without the number, if that is the same for all these tasks.
    tasks: int
    first_ms: int  # Since when the task `task_id` waits, which is the longest.
    last_ms: int
    task_id: str
    until_ms: int | None  # When the next of these waits ends by itself.
    queues: tuple[str, ...] = ()
    is_apart: bool = False  # Whether these queues are among `ListWaits.apart`.

    @property
    def key(self) -> tuple[object, ...]:
        """What its tasks have in common."""
        return self.type, self.kind, self.pattern, self.is_apart


class Waits(NamedTuple):
    """The examined tasks in groups, and the cursor to continue from."""

    groups: tuple[WaitGroup, ...]
    next: int | None


@dataclass(frozen=True, slots=True)
class ListWaits(Query[Waits]):
    """The blocked tasks in groups. Each is in one: that of its first paused or awaited step."""

    queue: str | None = None
    type: str | None = None
    cursor: int | None = None  # The `next` cursor of the previous result.
    sees: Sees | None = None
    apart: tuple[str, ...] = ()  # Patterns of queues whose tasks share no group with the others.


@answers(ListWaits, scope=of_optional_queue, hides=Hides.RECORDS)
def list_waits(state: State, query: ListWaits) -> Waits:
    """Group some blocked tasks, newest first. The cursor is a task number."""
    bound = state.newest_number + 1 if query.cursor is None else query.cursor
    listing = state.tables.listing
    tasks: list[Task] = []
    examined, cursor = 0, None
    for step in listing.search(bound, TaskFilter(BLOCKED, query.queue, query.type), query.sees):
        examined += step.examined
        if step.task is not None:
            examined += _WORK
            tasks.append(step.task)
        if examined >= EXAMINED_MAX:
            cursor = step.cursor
            break
    groups: dict[tuple[object, ...], WaitGroup] = {}
    for key, found in _by_step(state, tasks).items():
        add(groups, _group_of(state, key, found, query.apart))
    return Waits(tuple(groups.values()), cursor)


def add(groups: dict[tuple[object, ...], WaitGroup], new: WaitGroup) -> None:
    """Add *new* to the group with its key."""
    key = new.key
    old = groups.get(key)
    if old is not None:
        longer = new if new.first_ms <= old.first_ms else old
        new = new._replace(
            step=old.step if old.step == new.step else None,
            tasks=old.tasks + new.tasks,
            first_ms=longer.first_ms,
            last_ms=max(old.last_ms, new.last_ms),
            task_id=longer.task_id,
            until_ms=min(filter(None, (old.until_ms, new.until_ms)), default=None),
            queues=tuple(dict.fromkeys(old.queues + new.queues)),
        )
    groups[key] = new


def _by_step(state: State, tasks: list[Task]) -> dict[_Key, list[_Found]]:
    """This runs for each blocked task, so it leaves as much as it can to `_group_of`."""
    found: dict[_Key, list[_Found]] = defaultdict(list)
    for task in tasks:
        run = task.run
        assert run is not None, "a blocked task must have a Run record"
        steps = run.steps
        assert steps is not None, "a blocked task must have steps"
        names = blocked_on(steps)
        name = names[0]
        if name.startswith(_DEADLINES):  # A timeout says less than the step that it limits.
            name = next((other for other in names if not other.startswith(_DEADLINES)), name)
        kind: WaitKind
        if task in state.tables.listing.paused:
            kind, name, since_ms = (
                "paused",
                pauses_of(task)[0].step,
                pause_errors(state, task)[0][1],
            )
        elif (step := steps.by_name.get(name)) is not None:
            kind, since_ms = _KINDS[step.kind], step.created_ms
        else:  # A wait for a signal is not saved.
            began_ms = run.started_at_ms if steps.restarts else task.run_at_ms
            kind = "signal"
            since_ms = _last_progress_ms(steps) or max(task.created.wall_ms, began_ms or 0)
        base = "" if name.startswith(DEPENDENCY_PREFIX) else (name.rpartition("#")[0] or name)
        key = task.spec.type, kind, base, task.spec.queue
        found[key].append((since_ms, task.id, blocked_until_ms(state, steps)))
    return found


def _group_of(state: State, key: _Key, found: list[_Found], apart: tuple[str, ...]) -> WaitGroup:
    type_, kind, base, queue = key
    name = base.removeprefix(SIGNAL_PREFIX)
    first_ms, task_id, _ = min(found)
    last_ms, _, _ = max(found)
    until_ms = min([end_ms for _, _, end_ms in found if end_ms is not None], default=None)
    first_ms, last_ms = calendar.date_ms(state, first_ms), calendar.date_ms(state, last_ms)
    return WaitGroup(
        type=type_,
        kind=kind if base else "dependency",
        pattern=pattern_of(name),
        step=name,
        tasks=len(found),
        first_ms=first_ms,
        last_ms=last_ms,
        task_id=task_id,
        until_ms=until_ms,
        queues=(queue,),
        is_apart=matches(apart, queue),
    )


def _last_progress_ms(steps: Steps) -> int | None:
    """When the handler last made progress. Being woken for nothing does not count."""
    for step in islice(reversed(steps.changes), _CHANGES_MAX):
        is_unread = step.kind is _SIGNAL and step.position > (steps.seen or 0)
        if not (is_unread or step is SUPERSEDED or step.name.startswith(PATCH_PREFIX)):
            return step.finished_ms or step.created_ms
    return None
