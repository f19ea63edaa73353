"""Which applications own which task types, so that `quorate apply` can refuse another's type.

No rule depends on these records, and no worker's registration changes them.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import ClassVar

from quorate.base.values.rule_versions import DECLARED_TYPES_FROM
from quorate.cluster.state_machine.commands import Command, Noted, Refused
from quorate.cluster.state_machine.descriptions import all_fields
from quorate.cluster.state_machine.memory import quota
from quorate.cluster.state_machine.parts import Contents, Loading, Part, Row, Section, batches
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.registry import UPKEEP, answers, handles
from quorate.cluster.state_machine.scope import Hides, all_queues
from quorate.cluster.state_machine.state import State


class DeclaredTypes:
    """The task types of each application that has any, sorted by name."""

    __slots__ = ("by_application",)

    def __init__(self) -> None:
        self.by_application: dict[str, tuple[str, ...]] = {}


@dataclass(frozen=True, slots=True)
class DeclareTypes(Command[Noted | Refused]):
    """Add *types* to those of an application. If it *prunes*, the application keeps no others."""

    op: ClassVar[str] = "declare_types"
    application: str
    types: tuple[str, ...]
    prunes: bool = False


@dataclass(frozen=True, slots=True)
class ListDeclaredTypes(Query[dict[str, tuple[str, ...]]]):
    """The types of each application."""


@handles(
    DeclareTypes,
    code=83,
    since=DECLARED_TYPES_FROM,
    traffic=UPKEEP,
    scope=all_queues,
    describe=all_fields,
)
def declare_types(state: State, command: DeclareTypes) -> Noted | Refused:
    """Record the types of an application. Refused: CLUSTER_FULL."""
    declared, name = state.of(DeclaredTypes).by_application, command.application
    old = declared.get(name, ())
    new = tuple(sorted(dict.fromkeys(command.types if command.prunes else old + command.types)))
    if new == old:
        return Noted(is_news=False)
    need = types_bytes(name, new) - types_bytes(name, old)
    if refused := quota.claim_setting(state, need, what="the names of the types need", cause=()):
        return refused
    if new:
        declared[name] = new
    else:
        del declared[name]
    return Noted(is_news=True)


@answers(ListDeclaredTypes, scope=all_queues, hides=Hides.NOTHING)
def _list(state: State, _query: ListDeclaredTypes) -> dict[str, tuple[str, ...]]:
    return dict(sorted(state.of(DeclaredTypes).by_application.items()))


def types_bytes(application: str, types: tuple[str, ...]) -> int:
    return sizes.TYPE_OPTIONS_BYTES + sizes.values_bytes((application, types)) if types else 0


def _dump(state: State) -> Contents:
    return batches(state.of(DeclaredTypes).by_application.items(), sizes.values_bytes)


def _load(loading: Loading, *rows: Row) -> None:
    loading.state.of(DeclaredTypes).by_application.update(rows)


DECLARED_TYPES = Part(
    records=DeclaredTypes,
    sections=(Section("declared_types", _dump, _load),),
    free=None,
)
