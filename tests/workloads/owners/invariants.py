"""Checks the owners of the limit, the queue and the schedule that deployments declare.

The checker builds a model from the commands alone, and compares the state machine with it.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple, cast

from quorate.base.values.events import Event
from quorate.chaos.simulation.invariants.entries import Finding, Replies
from quorate.cluster.state_machine.commands import Command, Refusal, Refused
from quorate.cluster.state_machine.flow_control.commands import DeleteLimit, SetLimit, SetQueue
from quorate.cluster.state_machine.flow_control.queries import GetLimit
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.owners.disowning import Disown, Kind
from quorate.cluster.state_machine.records.settings import NO_SETTINGS
from quorate.cluster.state_machine.schedules.commands import DeleteSchedule, PutSchedule
from quorate.cluster.state_machine.schedules.queries import GetSchedule
from quorate.cluster.state_machine.schedules.records import Definition
from quorate.cluster.state_machine.scheduling.queries import GetQueue
from tests.workloads.owners.clients import NAME

# Refusals that do not depend on owners.
_UNRELATED = (Refusal.UPGRADE_PENDING, Refusal.CLUSTER_FULL)
_ORDINARY_RULE = "an item keeps its owners, and gains those that declare it"


class _Item(NamedTuple):
    settings: object = None  # None if the item does not exist.
    owners: frozenset[str] = frozenset()


class OwnerPromises:
    """Tracks the settings and the owners of one item of each kind."""

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self._items = dict.fromkeys(Kind, _Item())

    def after(self, replies: Replies, _events: Sequence[Event]) -> Iterator[Finding]:
        """Check one entry."""
        rules: dict[Kind, str] = {}
        for command, reply in replies:
            if not (isinstance(reply, Refused) and reply.refusal in _UNRELATED):
                rules.update(self._follow(command))
        for kind, rule in rules.items():
            if (found := self._read_item(kind)) != self._items[kind]:
                yield rule, f"the {kind} {NAME} is {found} instead of {self._items[kind]}"

    def _follow(self, command: Command[Any]) -> Iterator[tuple[Kind, str]]:
        """Apply *command* to the model. Yield the item that it is about, and the rule for it."""
        match command:
            case SetLimit(name, settings, _, owners, only_if_missing) if name == NAME:
                if only_if_missing and self._items[Kind.LIMIT].settings is not None:
                    yield Kind.LIMIT, "a worker changes no limit that exists"
                else:
                    yield self._set(Kind.LIMIT, settings, owners)
            case SetQueue(name, of_queue, _, owners) if name == NAME:
                yield self._set(Kind.QUEUE, None if of_queue == NO_SETTINGS else of_queue, owners)
            case PutSchedule(name, definition, _, owners) if name == NAME:
                old = self._items[Kind.SCHEDULE]
                is_kept = old.owners and not owners
                if is_kept and cast("Definition", old.settings).spec.type != definition.spec.type:
                    yield Kind.SCHEDULE, "only an owner changes the type of a schedule"
                else:
                    yield self._set(Kind.SCHEDULE, definition, owners)
            case DeleteLimit(name) if name == NAME:
                yield self._set(Kind.LIMIT, None, ())
            case DeleteSchedule(name) if name == NAME:
                yield self._set(Kind.SCHEDULE, None, ())
            case Disown(kind, name, owners) if name == NAME:
                item = self._items[kind]
                if item.owners:
                    left = item.owners.difference(owners)
                    self._items[kind] = item._replace(owners=left) if left else _Item()
                yield kind, "pruning removes an item with its last owner, and no other"

    def _set(self, kind: Kind, settings: object, owners: Sequence[str]) -> tuple[Kind, str]:
        item = self._items[kind]
        if owners and item.owners and item.owners.isdisjoint(owners) and settings != item.settings:
            return kind, "only an owner declares other settings"
        all_owners = item.owners.union(owners)
        self._items[kind] = _Item() if settings is None else _Item(settings, all_owners)
        return kind, _ORDINARY_RULE

    def _read_item(self, kind: Kind) -> _Item:
        query = self._machine.answer
        if kind is Kind.SCHEDULE:
            schedule = query(GetSchedule(NAME))
            return _Item(schedule.definition, frozenset(schedule.owners)) if schedule else _Item()
        view = query(GetLimit(NAME)) if kind is Kind.LIMIT else query(GetQueue(NAME))
        if view is None:
            return _Item()
        settings = None if view.settings == NO_SETTINGS else view.settings
        return _Item(settings, frozenset(view.owners))
