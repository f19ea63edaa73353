"""Writes a state machine as plain sections (see `format.py`), without changing it."""

from __future__ import annotations

from collections.abc import Iterator
from operator import attrgetter
from typing import Any

from quorate.base.values.new_task import DEFAULT_NAMESPACE
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.parts import Contents, Section, TablesSection
from quorate.cluster.state_machine.snapshot.format import NumberedSection, format_of
from quorate.cluster.state_machine.state import State


def dump(machine: StateMachine) -> Iterator[NumberedSection]:
    """Yield the current state, section by section.

    The state must not change during the iteration.
    """
    for number, section in enumerate(_sections(machine)):
        yield number, *section


def _sections(machine: StateMachine) -> Iterator[tuple[Any, ...]]:
    state = machine.state
    version, header = format_of(state.machine_version)
    yield "header", version, machine.state_hash, *attrgetter(*header)(state)
    yield from _outside_tables(state, before_tasks=True)
    if state.has_opened_tables:
        tally = state.tables.tally
        counts = tally.submitted_ever, tally.removed_ever, tally.completed_ever
        yield "space", DEFAULT_NAMESPACE, *counts
        for section in state.parts.sections:
            if isinstance(section, TablesSection):
                yield from _named(section.name, section.dump(state, state.tables))
    yield from _outside_tables(state, before_tasks=False)
    yield ("end",)


def _outside_tables(state: State, *, before_tasks: bool) -> Iterator[tuple[Any, ...]]:
    for section in state.parts.sections:
        if isinstance(section, Section) and section.is_before_tasks is before_tasks:
            yield from _named(section.name, section.dump(state))


def _named(name: str, contents: Contents) -> Iterator[tuple[Any, ...]]:
    for values in contents:
        yield name, *values
