"""The command that removes owners from an item, and deletes the item with its last owner.

The commands that set an item add owners: see `owners/records.py`.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import StrEnum
from typing import ClassVar, NamedTuple

from quorate.base.values.new_task import DEFAULT_NAMESPACE
from quorate.base.values.rule_versions import OWNERS_FROM
from quorate.cluster.state_machine.commands import Command, Refused, too_early
from quorate.cluster.state_machine.descriptions import all_fields
from quorate.cluster.state_machine.flow_control import changes as flow_control
from quorate.cluster.state_machine.flow_control.commands import DeleteLimit, SetQueue, unknown_limit
from quorate.cluster.state_machine.owners.records import Owners, fenced
from quorate.cluster.state_machine.records.limit_registry import Limit
from quorate.cluster.state_machine.records.queues import Queue
from quorate.cluster.state_machine.records.settings import NO_SETTINGS
from quorate.cluster.state_machine.registry import UPKEEP, handles
from quorate.cluster.state_machine.schedules import changes as schedules
from quorate.cluster.state_machine.schedules.commands import DeleteSchedule
from quorate.cluster.state_machine.schedules.queries import GetSchedule
from quorate.cluster.state_machine.schedules.records import Schedule, Schedules
from quorate.cluster.state_machine.scope import AllQueues, Scope, UsesQueue, UsesRecord
from quorate.cluster.state_machine.state import State

Item = Limit | Queue | Schedule


class Kind(StrEnum):
    """What can have owners."""

    LIMIT = "limit"
    QUEUE = "queue"
    SCHEDULE = "schedule"


class Disowned(NamedTuple):
    """The owners that an item still has, and whether the command has deleted it."""

    owners: Owners
    is_deleted: bool = False


@dataclass(frozen=True, slots=True)
class Disown(Command[Disowned | Refused]):
    """Remove *owners* from an item. If they were its last, delete it; a queue loses its settings.

    An item that none of them owns stays as it is, and so does a limit that cannot be deleted yet.
    Since state machine version 4.
    """

    op: ClassVar[str] = "disown"
    kind: Kind
    name: str
    owners: tuple[str, ...]
    namespace: str = DEFAULT_NAMESPACE
    worker_id: str | None = field(default=None, metadata={"since": 12})  # See `owners.fenced`.


def _scope(command: Disown) -> Scope:
    if command.kind is Kind.SCHEDULE:
        return (UsesRecord(GetSchedule(command.name), schedules.unknown(command.name)),)
    return (UsesQueue(command.name) if command.kind is Kind.QUEUE else AllQueues(),)


@handles(Disown, code=43, since=OWNERS_FROM, traffic=UPKEEP, scope=_scope, describe=all_fields)
def disown(state: State, command: Disown) -> Disowned | Refused:
    """Remove owners from an item.

    Refused: UPGRADE_PENDING before state machine version 4; LIMIT_UNKNOWN; SCHEDULE_UNKNOWN.
    """
    if state.machine_version < OWNERS_FROM:
        return too_early(state.machine_version, "an owner", OWNERS_FROM)
    if refused := fenced(state.tables.workers, command.worker_id):
        return refused
    item = find(state, command.kind, command.name)
    if item is None:
        if command.kind is Kind.QUEUE:  # Any name is a queue.
            return Disowned(())
        unknown = unknown_limit if command.kind is Kind.LIMIT else schedules.unknown
        return unknown(command.name)
    left = remaining(item.owners, command.owners)
    if left == item.owners:
        return Disowned(left)
    if not left:
        if isinstance(_delete(state, command), Refused):
            return Disowned(item.owners)
    elif isinstance(item, Schedule):
        schedules.set_owners(state, item, left)
    else:
        flow_control.set_owners(state, item, left)
    return Disowned(left, is_deleted=not left)


def remaining(owners: Owners, leaving: Owners) -> Owners:
    """*owners* without those that are *leaving*."""
    return tuple([owner for owner in owners if owner not in leaving])


def find(state: State, kind: Kind, name: str) -> Item | None:
    """The record of an item, if it exists."""
    if kind is Kind.LIMIT:
        return state.flow.by_key.get(name)
    if kind is Kind.QUEUE:
        return state.tables.queues.by_name.get(name)
    return state.of(Schedules).by_key.get(name)


def _delete(state: State, command: Disown) -> object:
    name = command.name
    if command.kind is Kind.LIMIT:
        return flow_control.delete_limit(state, DeleteLimit(name))
    if command.kind is Kind.QUEUE:
        return flow_control.set_queue(state, SetQueue(name, NO_SETTINGS))
    return schedules.delete(state, DeleteSchedule(name))
