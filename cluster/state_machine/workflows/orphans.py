"""The children of deleted tasks as a part of the state, and how archived ones are found.

No entry may read the archive. So the leader searches it, and proposes the next children with their
rows. The state machine checks each of them again. `operations/deleting.py` has the rules.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, ClassVar, Final

from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.archive.commands import WithRows
from quorate.cluster.state_machine.archive.search import Search
from quorate.cluster.state_machine.commands import Command, Noted
from quorate.cluster.state_machine.model import FAILED
from quorate.cluster.state_machine.new_task import DEFAULT_NAMESPACE, NO_EXTRAS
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
from quorate.cluster.state_machine.rule_versions import TREES_FROM
from quorate.cluster.state_machine.scope import Hides, all_queues
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.workflows.records import Deletion, Deletions, Orphans

_PARENT_WORK: Final = 50  # Of beginning a search: see `Look.examined`.


@dataclass(frozen=True, slots=True)
class DeleteOrphans(Command[Noted]):
    """Move the first `Orphans` on, and delete these children of theirs."""

    op: ClassVar[str] = "delete_orphans"
    searched: tuple[tuple[str, int, int], ...]  # The parent of each, and its old and new `after`.
    tasks: tuple[str, ...]


def _described(command: DeleteOrphans) -> dict[str, Any]:
    return {"parents": len(command.searched), "found": len(command.tasks)}


@handles(
    DeleteOrphans, code=77, since=TREES_FROM, traffic=UPKEEP, scope=all_queues, describe=_described
)
def delete_orphans(state: State, command: DeleteOrphans) -> Noted:
    """Change nothing if the list has changed since the search."""
    pending = state.of(Deletions).orphans
    searched = [*zip(pending, command.searched, strict=False)]
    if [(each.parent, each.after) for each, _ in searched] != [at[:2] for at in command.searched]:
        return Noted(is_news=False)
    # One may have been archived since the search. The leader then searches again.
    lookups.require(state, command.tasks)
    by_parent: dict[str | None, list[Orphans]] = {}
    for orphans, (_, _, after) in searched:
        pending.popleft()
        by_parent.setdefault(orphans.parent, []).append(
            orphans._replace(until=min(after, orphans.until))
        )
    pending.extendleft([each._replace(after=at[2]) for each, at in searched if at[2] < each.until])
    for task_id in command.tasks:
        if child := lookups.known_task(state, task_id):
            parts = by_parent.get((child.extras or NO_EXTRAS).parent, [])
            for orphans in [each for each in parts if each.after < child.number <= each.until][:1]:
                deleting.delete_child(state, child, orphans.deletion)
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
    for look in search.children(orphans.after):
        if look.task is not None and look.cursor <= orphans.until:
            selection.add(look.task, search)
        selection.examined += look.examined
        if selection.is_full and look.cursor > orphans.after:
            return min(look.cursor, orphans.until)
        if look.cursor >= orphans.until:
            break
    return orphans.until


def _next_ms(state: State) -> int | None:
    is_due = state.of(Deletions).orphans and not deleting.needs_search(state)
    return state.now.cluster_ms if is_due else None


def _dump_orphans(state: State) -> Contents:
    return batches(
        ((DEFAULT_NAMESPACE, *each) for each in state.of(Deletions).orphans), packed_size
    )


def _load_orphans(loading: Loading, *rows: Row) -> None:
    for _, parent, after, until, deletion in rows:
        orphans = Orphans(parent, after, until, Deletion(*deletion))
        loading.state.of(Deletions).orphans.append(orphans)


def _dump_doomed(state: State) -> Contents:
    return batches(state.of(Deletions).doomed.items(), packed_size)


def _load_doomed(loading: Loading, *rows: Row) -> None:
    loading.state.of(Deletions).doomed.update([(number, Deletion(*each)) for number, each in rows])


def _check(state: State) -> Iterator[str]:
    """Only unfinished children are doomed, and the listing has the children of each parent."""
    tasks = state.tables.listing
    unfinished = [each.number for each in tasks if each.spec.is_child and not each.status.is_final]
    if state.of(Deletions).doomed.keys() - unfinished:
        yield "a task is doomed, but it is no unfinished child"
    tables = state.tables
    expected: dict[str, list[object]] = {}
    for task in tables.listing:
        if task.spec.is_child:
            expected.setdefault((task.extras or NO_EXTRAS).parent or "", []).append(task)
    failed = {each.number: each for each in tasks if each.spec.is_child and each.status is FAILED}
    if (tasks.children, tasks.failed_children) != (expected, failed):
        yield "the listing has the wrong children"


ORPHANS = Part(
    records=Deletions,
    sections=(
        Section("orphans", _dump_orphans, _load_orphans),
        Section("doomed", _dump_doomed, _load_doomed),
    ),
    free=None,
    check=_check,
    bytes_used=None,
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
