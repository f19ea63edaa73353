"""The task types whose data must be encrypted, and the fields that may stay unencrypted.

The state only keeps these rules. Gateways apply them, because a command that is refused here is
already in the log. Unlike the options of a type, no worker's registration changes them.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import ClassVar, NamedTuple

from quorate.base.values.rule_versions import REQUIRED_ENCRYPTION_FROM
from quorate.cluster.state_machine.commands import Command, Noted, Refused
from quorate.cluster.state_machine.descriptions import all_fields
from quorate.cluster.state_machine.memory import quota
from quorate.cluster.state_machine.parts import Contents, Loading, Part, Row, Section, batches
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.registry import UPKEEP, answers, handles
from quorate.cluster.state_machine.scope import Hides, all_queues
from quorate.cluster.state_machine.state import State


class EncryptionRule(NamedTuple):
    """The data of a type's tasks must be encrypted, except for the field paths in `clear`."""

    type: str
    parameter: str | None  # The name of the handler's parameter, if it has only one.
    clear: tuple[str, ...]  # Such as `customer.name`, `rows[].id` and `by_name.*.id`.


class EncryptionRules:
    """The rule of each type that has one."""

    __slots__ = ("by_type",)

    def __init__(self) -> None:
        self.by_type: dict[str, EncryptionRule] = {}


@dataclass(frozen=True, slots=True)
class SetEncryptionRule(Command[Noted | Refused]):
    """Replace the rule of a type, or remove it if *clear* is None."""

    op: ClassVar[str] = "set_encryption_rule"
    type: str
    parameter: str | None = None
    clear: tuple[str, ...] | None = None


@dataclass(frozen=True, slots=True)
class ListEncryptionRules(Query[tuple[EncryptionRule, ...]]):
    """The rules, sorted by type."""


@handles(
    SetEncryptionRule,
    code=78,
    since=REQUIRED_ENCRYPTION_FROM,
    traffic=UPKEEP,
    scope=all_queues,
    describe=all_fields,
)
def set_rule(state: State, command: SetEncryptionRule) -> Noted | Refused:
    """Store or remove the rule. Refused: CLUSTER_FULL."""
    rules, clear = state.of(EncryptionRules).by_type, command.clear
    old = rules.get(command.type)
    new = None if clear is None else EncryptionRule(command.type, command.parameter, clear)
    if new == old:
        return Noted(is_news=False)
    need = rule_bytes(new) - rule_bytes(old)
    if refused := quota.claim_setting(state, need, what="the rule needs", cause=()):
        return refused
    if new is None:
        del rules[command.type]
    else:
        rules[command.type] = new
    return Noted(is_news=True)


@answers(ListEncryptionRules, scope=all_queues, hides=Hides.NOTHING)
def list_rules(state: State, _query: ListEncryptionRules) -> tuple[EncryptionRule, ...]:
    """All rules, sorted by type."""
    return tuple(sorted(state.of(EncryptionRules).by_type.values()))


def rule_bytes(rule: EncryptionRule | None) -> int:
    return 0 if rule is None else sizes.TYPE_OPTIONS_BYTES + sizes.values_bytes(rule)


def _dump(state: State) -> Contents:
    return batches(map(tuple, state.of(EncryptionRules).by_type.values()), sizes.values_bytes)


def _load(loading: Loading, *rows: Row) -> None:
    for type_, parameter, clear in rows:
        loading.state.of(EncryptionRules).by_type[type_] = EncryptionRule(type_, parameter, clear)


REQUIRED_ENCRYPTION = Part(
    records=EncryptionRules,
    sections=(Section("encryption_rules", _dump, _load),),
    free=None,
)
