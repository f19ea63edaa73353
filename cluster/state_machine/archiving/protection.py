"""Builds and checks `Protected`, after a snapshot is loaded and when the rules are raised.

`memory/quota.py` says what the counts decide.
"""

from __future__ import annotations

from quorate.base.values.rule_versions import PROTECTED_FROM
from quorate.cluster.state_machine.archive import summaries
from quorate.cluster.state_machine.archive.records import DEAD, KEPT, Archive
from quorate.cluster.state_machine.parts import Part
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.tasks import is_dead_letter, removal_ms
from quorate.cluster.state_machine.state import State


def begin(state: State) -> None:
    """Protect the tasks that have ended so far, if the rules ask for it."""
    protected, tables = state.protected, state.tables
    if protected.is_on or state.machine_version < PROTECTED_FROM:
        return
    kept = [task for task in tables.ended if removal_ms(task) is None]
    tasks = [*tables.dead, *kept]
    for task in tasks:
        state.disk.count_ended(task, -1)
    _count_archive(state, -1)
    protected.is_on = True
    _count_archive(state, 1)
    for task in tasks:
        state.disk.count_ended(task, 1)
        space = protected.dead if is_dead_letter(task) else protected.kept
        space.memory += sizes.task_bytes(task)
    for task in kept:
        tables.ended.remove(task)
        protected.kept_tasks.add(task)


def _count_archive(state: State, sign: int) -> None:
    for number, section in state.of(Archive).sections.items():
        if number in (DEAD, KEPT):
            summaries.count_indexes(state, number, sign)
            for block in section.blocks:
                summaries.count_block(state, block, sign)


PROTECTION = Part(
    records=None,
    sections=(),
    loaded=lambda loading: begin(loading.state),
    free=lambda state: state.protected.kept_tasks.drain(),
)
