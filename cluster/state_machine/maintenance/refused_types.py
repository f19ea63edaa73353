"""Refusing a task type: no new task of it is created in any way. Existing ones are left alone."""

from __future__ import annotations

from dataclasses import dataclass
from typing import ClassVar

from quorate.base.values.rule_versions import MAINTENANCE_FROM
from quorate.cluster.state_machine.commands import Command, Noted, Refusal, Refused
from quorate.cluster.state_machine.descriptions import all_fields
from quorate.cluster.state_machine.maintenance.mode import new_restriction
from quorate.cluster.state_machine.maintenance.records import REFUSED_TYPES_MAX, Maintenance
from quorate.cluster.state_machine.registry import UPKEEP, handles
from quorate.cluster.state_machine.scope import all_queues
from quorate.cluster.state_machine.state import State


@dataclass(frozen=True, slots=True)
class RefuseType(Command[Noted | Refused]):
    """Refuse new tasks of a type."""

    op: ClassVar[str] = "refuse_type"
    type: str
    reason: str | None = None


@dataclass(frozen=True, slots=True)
class AcceptType(Command[Noted]):
    """Accept new tasks of a type again."""

    op: ClassVar[str] = "accept_type"
    type: str


@handles(
    RefuseType,
    code=67,
    since=MAINTENANCE_FROM,
    traffic=UPKEEP,
    scope=all_queues,
    describe=all_fields,
)
def refuse(state: State, command: RefuseType) -> Noted | Refused:
    """Add the type, unless it is refused already. Refused: TYPES_FULL."""
    refused = state.of(Maintenance).refused_types
    if command.type in refused:
        return Noted(is_news=False)
    if len(refused) >= REFUSED_TYPES_MAX:
        detail = f"{REFUSED_TYPES_MAX:,} types are refused, which is the limit: accept some"
        return Refused(Refusal.TYPES_FULL, detail)
    refused[command.type] = new_restriction(state, command.reason)
    state.emit_cluster_event("type_refused", detail=command.type)
    return Noted(is_news=True)


@handles(
    AcceptType,
    code=68,
    since=MAINTENANCE_FROM,
    traffic=UPKEEP,
    scope=all_queues,
    describe=all_fields,
)
def accept(state: State, command: AcceptType) -> Noted:
    """Remove the type, if it is refused."""
    if state.of(Maintenance).refused_types.pop(command.type, None) is None:
        return Noted(is_news=False)
    state.emit_cluster_event("type_accepted", detail=command.type)
    return Noted(is_news=True)
