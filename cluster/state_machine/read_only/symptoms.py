"""The query that counts the *symptoms*: the signs of work that was not done.

Each scrape of the metrics asks it, so it reads no block of the archive.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final, NamedTuple

from quorate.cluster.state_machine.archive.records import KEPT, Archive
from quorate.cluster.state_machine.model import FAILED
from quorate.cluster.state_machine.queries import Query, Sees
from quorate.cluster.state_machine.registry import answers
from quorate.cluster.state_machine.scope import Hides, no_queue
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.statistics.lapses import Group, Lapses
from quorate.cluster.state_machine.statistics.records import Period, Statistics, merged, pack

FAILED_CHILDREN: Final = "failed_children"
DEAD_LETTERS: Final = "dead_letters"


class Symptoms(NamedTuple):
    """The counts that are not zero, and the kinds of symptoms that may be undercounted."""

    counts: dict[Group, int]
    unchecked: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class GetSymptoms(Query[Symptoms]):
    """The failed tasks that wait for a person, and the lapses of the last hour."""

    now_ms: int  # Wall time. That of the newest entry may be long ago.
    sees: Sees | None = None


@answers(GetSymptoms, scope=no_queue, hides=Hides.RECORDS)
def get_symptoms(state: State, query: GetSymptoms) -> Symptoms:
    counts: Counter[Group] = Counter()
    for queue, type_, count in _failed_children(state):
        counts[Group(FAILED_CHILDREN, queue, type_)] += count
    for queue, type_, count in state.tables.dead.by_queue_and_type():
        counts[Group(DEAD_LETTERS, queue, type_)] = count
    for _minute, lapses in state.of(Lapses).recent(max(query.now_ms, state.now.wall_ms)):
        counts.update(lapses)
    if query.sees is None:
        return Symptoms(dict(counts), ())
    visible = {group: n for group, n in counts.items() if group.queue and query.sees(group.queue)}
    return Symptoms(visible, tuple([group.kind for group in counts if not group.queue]))


def recent_dead_letters(state: State, since_ms: int) -> Counter[str]:
    """How many tasks of each type became dead letters since the minute of this wall time.

    They count even if they were resumed or deleted since. The type "" stands for all further ones.
    """
    table = state.of(Statistics).types
    counts: Counter[str] = Counter()
    for period in [*table.tiers[0], Period(table.open_ms, 0, pack(table.open))]:
        if period.start_ms + table.steps_ms[0] > since_ms:
            for (_, type_, _), row in merged([period.packed]).items():
                counts[type_] += row.failed
    return +counts


def paused_tasks(state: State) -> Counter[tuple[str, str]]:
    """How many tasks of each queue and type are paused, or have a paused step."""
    return Counter([(task.spec.queue, task.spec.type) for task in state.tables.listing.paused])


def _failed_children(state: State) -> Iterator[tuple[str, str, int]]:
    """The queues, types and numbers of those that `ListCauses` finds: the ones that are kept."""
    failed = state.tables.listing.failed_children.values()
    kept = Counter([task.spec for task in failed if task.run is not None and task.run.is_kept])
    for spec, count in kept.items():
        yield spec.queue, spec.type, count
    section = state.of(Archive).sections.get(KEPT)
    for block in () if section is None else section.blocks:
        for task_class, count in block.classes.items():
            if task_class.status is FAILED:
                yield task_class.queue, task_class.type, count
