"""Records up to which time the cluster has forgotten ended tasks, for `quorate resubmit`.

An unknown task that was still unfinished after that time cannot have ended here. The time is kept
for each section of the archive, so that tasks with a short retention cast no doubt on the others.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, NamedTuple

from quorate.base.values.rule_versions import FORGOTTEN_FROM
from quorate.cluster.state_machine.archive.records import KEPT, Block, section_of_retention
from quorate.cluster.state_machine.idempotency.records import DeletedTasks
from quorate.cluster.state_machine.parts import Contents, Loading, Part, Row, Section
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.registry import answers
from quorate.cluster.state_machine.scope import Hides, no_queue
from quorate.cluster.state_machine.state import State

# The section for tasks that were evicted, lost, or deleted after they had completed. They may have
# had any retention, so it is the highest one.
_EARLY: Final = KEPT


class Forgotten:
    """For each section, the wall time by which all its removed tasks had ended."""

    __slots__ = ("ended_ms",)

    def __init__(self) -> None:
        self.ended_ms: dict[int, int] = {}


class MissingTask(NamedTuple):
    """A task that the cluster does not have."""

    id: str
    since_ms: int  # It cannot have ended in this cluster before this time.
    retention_ms: int


@dataclass(frozen=True, slots=True)
class FindForgotten(Query[tuple[str, ...]]):
    """The ids of those *tasks* that the cluster may have finished and removed."""

    tasks: tuple[MissingTask, ...]
    has_dates: bool  # Whether their times are calendar times, and not this cluster's wall times.


@answers(FindForgotten, scope=no_queue, hides=Hides.NOTHING)
def find_forgotten(state: State, query: FindForgotten) -> tuple[str, ...]:
    """A task that is known to have been deleted before it completed is not among them."""
    offset_ms = state.calendar_offset_ms if query.has_dates else 0
    deleted = state.of(DeletedTasks).by_id
    return tuple(
        [
            task.id
            for task in query.tasks
            if task.id not in deleted
            and _may_be_forgotten(state, task.since_ms - offset_ms, task.retention_ms)
        ]
    )


def _may_be_forgotten(state: State, since_ms: int, retention_ms: int) -> bool:
    may_have_expired = since_ms + retention_ms <= state.now.wall_ms
    first = section_of_retention(retention_ms) if may_have_expired else _EARLY
    ends = state.of(Forgotten).ended_ms.items()
    return any(section >= first and ended_ms >= since_ms for section, ended_ms in ends)


def note_task(state: State, task: Task, *, is_early: bool) -> None:
    """Record the removal of an ended task. It *is_early* if its retention is not the cause."""
    note_id(state, task.id)
    run = task.run
    if run is not None and not task.spec.is_child:  # A child is never resubmitted alone.
        section = _EARLY if is_early else section_of_retention(task.spec.policy.retention_ms)
        _note(state, section, run.finished_at_ms or 0)


def note_block(state: State, block: Block, *, is_early: bool) -> None:
    """Like `note_task`, for any tasks of *block*."""
    _note(state, _EARLY if is_early else block.section, block.finished[1])


def note_id(state: State, task_id: str) -> None:
    """If a deleted task came back and has ended, its deletion no longer says why it is gone."""
    state.of(DeletedTasks).by_id.pop(task_id, None)


def begin(state: State) -> None:
    """Earlier rules have not recorded which tasks they removed."""
    if state.tables.tally.removed_ever:
        _note(state, _EARLY, state.now.wall_ms)


def _note(state: State, section: int, ended_ms: int) -> None:
    if state.machine_version >= FORGOTTEN_FROM:
        ends = state.of(Forgotten).ended_ms
        ends[section] = max(ended_ms, ends.get(section, 0))


def _dump(state: State) -> Contents:
    if ends := state.of(Forgotten).ended_ms:
        yield tuple(ends.items())


def _load(loading: Loading, *rows: Row) -> None:
    loading.state.of(Forgotten).ended_ms.update(rows)


FORGOTTEN = Part(
    records=Forgotten,
    sections=(Section("forgotten", _dump, _load),),
    free=None,
)
