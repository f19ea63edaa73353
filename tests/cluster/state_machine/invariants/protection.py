"""The invariants of the counts of dead letters and kept tasks, which are never evicted."""

from __future__ import annotations

from collections.abc import Iterator

from quorate.base.values.rule_versions import PROTECTED_FROM
from quorate.cluster.state_machine.archive.records import DEAD, KEPT, Archive
from quorate.cluster.state_machine.model import by_sort_key
from quorate.cluster.state_machine.records import disk_use, sizes
from quorate.cluster.state_machine.records.tasks import Task, is_dead_letter, removal_ms
from quorate.cluster.state_machine.state import State


def check(state: State) -> Iterator[str]:
    protected, is_on = state.protected, state.machine_version >= PROTECTED_FROM
    ended = sorted([task for task in state.all_tasks() if task.status.is_final], key=by_sort_key)
    tasks = [task for task in ended if is_on and removal_ms(task) is None]
    dead = [task for task in tasks if is_dead_letter(task)]
    kept = [task for task in tasks if not is_dead_letter(task)]
    of_dead, of_kept = _archived(state, DEAD), _archived(state, KEPT)
    spaces = {
        "dead letters": (protected.dead, [*map(_sizes, dead), *of_dead]),
        "kept tasks": (protected.kept, [*map(_sizes, kept), *of_kept]),
        "protected blocks": (protected.archived, of_dead + of_kept),
    }
    for name, (space, parts) in spaces.items():
        expected = sum([memory for memory, _ in parts]), sum([stored for _, stored in parts])
        if (space.memory, space.stored) != expected:
            yield f"the {name} take {space.memory, space.stored}, expected {expected}"
    others = len(ended) - len(kept) - len(state.tables.dead)
    if [*protected.kept_tasks] != kept or len(state.tables.ended) != others:
        yield "the kept tasks do not match the ended tasks without a time of removal"


def _sizes(task: Task) -> tuple[int, int]:
    return sizes.task_bytes(task), disk_use.task_bytes(task)


def _archived(state: State, number: int) -> list[tuple[int, int]]:
    section = state.of(Archive).sections.get(number)
    if section is None or state.machine_version < PROTECTED_FROM:
        return []
    indexes = [(index.memory, index.stored) for index in section.indexes]
    return indexes + [(block.memory, sum(block.sizes.values())) for block in section.blocks]
