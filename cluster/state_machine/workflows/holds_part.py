"""Holds as a part of the state. `workflows/steps/holds.py` has the rules."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from functools import partial

from quorate.base.values.new_task import TaskSpec
from quorate.cluster.state_machine.layouts import Layout
from quorate.cluster.state_machine.parts import (
    Contents,
    Loading,
    Part,
    Row,
    Section,
    TablesSection,
    batches,
    packed_size,
)
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.tables import Tables
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks.part import values_of_past
from quorate.cluster.state_machine.workflows.records import Hold, Holds
from quorate.cluster.state_machine.workflows.steps import holds

_HOLDS = Layout(Hold, last={})


def _dump(state: State, _tables: Tables) -> Contents:
    records = state.of(Holds).by_number.values()
    return batches(_HOLDS.rows(state, records, spec=partial(values_of_past, state)), packed_size)


def _load(loading: Loading, *rows: Row) -> None:
    for number, spec, *rest in rows:
        hold = Hold(number, loading.intern(TaskSpec.of_plain(spec)), *rest)
        loading.state.of(Holds).by_number[number] = hold
        if hold.has_ended:
            holds.exclude_others(loading.state, hold)


def _dump_members(state: State) -> Contents:
    return batches(state.of(Holds).by_member.items())


def _load_members(loading: Loading, *rows: Row) -> None:
    for member, numbers in rows:
        loading.state.of(Holds).by_member[member] = loading.intern(numbers)


def _check(state: State) -> Iterator[str]:
    """Only unfinished tasks and overruns are members, and only ended tasks' holds lock keys."""
    by_member, by_number = state.of(Holds).by_member, state.of(Holds).by_number
    active = [task.number for task in state.all_tasks() if not task.status.is_final]
    active += [-token for token in state.flow.overruns.by_token]
    counts = Counter(number for member in active for number in by_member.get(member, ()))
    if counts != {number: hold.members for number, hold in by_number.items()}:
        yield "the holds do not match their active members"
    kept = {
        (queue.name, key): task_id
        for queue in state.tables.queues
        for key, task_id in queue.held_keys.items()
    }
    ended = [hold for hold in by_number.values() if hold.has_ended and hold.key is not None]
    if kept != {(hold.spec.queue, hold.key): hold.task_id for hold in ended}:
        yield "the held keys do not match the holds"


def _bytes_used(state: State) -> int:
    records = state.of(Holds)
    return sizes.HOLD_BYTES * len(records.by_number) + sizes.MEMBER_BYTES * len(records.by_member)


HOLDS = Part(
    records=Holds,
    sections=(
        TablesSection("holds", _dump, _load),
        Section("hold_members", _dump_members, _load_members),
    ),
    free=None,
    check=_check,
    bytes_used=_bytes_used,
)
