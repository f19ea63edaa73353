"""Orphans, the children of deleted tasks, as a part of the state, and the search for archived ones.

No entry may read the archive. So the leader searches it, and proposes the next children with their
rows. The state machine checks each of them again. `operations/deleting.py` has the rules.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, ClassVar, Final

from quorate.base.values.new_task import DEFAULT_NAMESPACE, NO_EXTRAS
from quorate.base.values.rule_versions import TREES_FROM
from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.archive.commands import WithRows
from quorate.cluster.state_machine.archive.search import Search
from quorate.cluster.state_machine.commands import Command, Noted
from quorate.cluster.state_machine.operations import deleting
from quorate.cluster.state_machine.operations.archived_tasks import Selection
from quorate.cluster.state_machine.parts import (
    Clock,
    Contents,
    Loading,
    Part,
    Row,
    Section,
    Timer,
    Urgency,
    batches,
    packed_size,
)
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.registry import UPKEEP, answers, handles
from quorate.cluster.state_machine.scope import Hides, all_queues
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.workflows.records import Deletion, Deletions, Orphans

_PARENT_WORK: Final = 50  # The cost of beginning a search, in examined tasks.


@dataclass(frozen=True, slots=True)
class DeleteOrphans(Command[Noted]):
    """Delete the children *tasks*, and advance the first `Orphans` records past them."""

    op: ClassVar[str] = "delete_orphans"
    searched: tuple[tuple[str, int, int], ...]  # Each record's parent, and old and new `after`.
    tasks: tuple[str, ...]


def _described(command: DeleteOrphans) -> dict[str, Any]:
    return {"parents": len(command.searched), "found": len(command.tasks)}


@handles(
    DeleteOrphans, code=77, since=TREES_FROM, traffic=UPKEEP, scope=all_queues, describe=_described
)
def delete_orphans(state: State, command: DeleteOrphans) -> Noted:
    """Delete the children, unless `Deletions.orphans` has changed since the leader's search."""
    pending = state.of(Deletions).orphans
    searched = [*zip(pending, command.searched, strict=False)]
    expected = [(parent, old_after) for parent, old_after, _ in command.searched]
    if [(orphans.parent, orphans.after) for orphans, _ in searched] != expected:
        return Noted(is_news=False)
    # A child may have been archived since the search. The leader then searches again.
    lookups.require(state, command.tasks)
    by_parent: dict[str | None, list[Orphans]] = {}  # The ranges that the search has covered.
    unfinished = []  # The rest of those ranges, for the next search.
    for orphans, (_, _, new_after) in searched:
        pending.popleft()
        covered = orphans._replace(until=min(new_after, orphans.until))
        by_parent.setdefault(orphans.parent, []).append(covered)
        if new_after < orphans.until:
            unfinished.append(orphans._replace(after=new_after))
    pending.extendleft(unfinished)
    for task_id in command.tasks:
        if child := lookups.known_task(state, task_id):
            for covered in by_parent.get((child.extras or NO_EXTRAS).parent, []):
                if covered.after < child.number <= covered.until:
                    deleting.delete_child(state, child, covered.deletion)
                    break
    return Noted(is_news=True)


@dataclass(frozen=True, slots=True)
class PlanOrphans(Query[Command[Noted] | None]):
    """The next `DeleteOrphans`; None if no deletion waits for one."""

    skips_lost_bodies: ClassVar[bool] = True


@answers(PlanOrphans, scope=all_queues, hides=Hides.NOTHING)
def plan_orphans(state: State, _query: PlanOrphans) -> Command[Noted] | None:
    """Find the next children, in memory too."""
    if not deleting.needs_search(state):
        return None
    selection, searched = Selection(state), []
    for orphans in state.of(Deletions).orphans:
        if selection.is_full:
            break
        searched.append((orphans.parent, orphans.after, _search(state, orphans, selection)))
    ids = tuple([task.id for task in selection.tasks])
    return WithRows(DeleteOrphans(tuple(searched), ids), tuple(selection.found))


def _search(state: State, orphans: Orphans, selection: Selection) -> int:
    """Add *orphans* to *selection*, and return the number up to which it has all of them."""
    search = Search(state, TaskFilter(parent=orphans.parent))
    selection.examined += _PARENT_WORK
    for step in search.children(orphans.after):
        if step.task is not None and step.cursor <= orphans.until:
            selection.add(step.task, search)
        selection.examined += step.examined
        if selection.is_full and step.cursor > orphans.after:
            return min(step.cursor, orphans.until)
        if step.cursor >= orphans.until:
            break
    return orphans.until


def _next_ms(state: State) -> int | None:
    is_due = state.of(Deletions).orphans and not deleting.needs_search(state)
    return state.now.cluster_ms if is_due else None


def _dump_orphans(state: State) -> Contents:
    rows = ((DEFAULT_NAMESPACE, *orphans) for orphans in state.of(Deletions).orphans)
    return batches(rows, packed_size)


def _load_orphans(loading: Loading, *rows: Row) -> None:
    for _, parent, after, until, deletion in rows:
        orphans = Orphans(parent, after, until, Deletion(*deletion))
        loading.state.of(Deletions).orphans.append(orphans)


def _dump_deferred(state: State) -> Contents:
    return batches(state.of(Deletions).deferred.items(), packed_size)


def _load_deferred(loading: Loading, *rows: Row) -> None:
    loading.state.of(Deletions).deferred.update([(number, Deletion(*row)) for number, row in rows])


ORPHANS = Part(
    records=Deletions,
    sections=(
        Section("orphans", _dump_orphans, _load_orphans),
        Section("doomed", _dump_deferred, _load_deferred),
    ),
    free=None,
    timers=(
        Timer(
            Clock.CLUSTER,
            _next_ms,
            deleting.delete_next,
            Urgency.BACKGROUND,
            runs_in_maintenance=True,
        ),
    ),
)
