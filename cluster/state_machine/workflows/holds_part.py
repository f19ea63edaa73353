"""Holds as a part of the state. `workflows/steps/holds.py` has the rules."""

from __future__ import annotations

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


HOLDS = Part(
    records=Holds,
    sections=(
        TablesSection("holds", _dump, _load),
        Section("hold_members", _dump_members, _load_members),
    ),
    free=None,
)
