"""Checks the audit trail, and the dates of events.

The checker derives from the commands alone which of them change something, and so need a record.
It also requires a reason for each record that disappears.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Any

from quorate.base.values.events import Event
from quorate.chaos.simulation.invariants.entries import Finding, Replies
from quorate.cluster.state_machine import event_dates
from quorate.cluster.state_machine.audit.recording import Audited, SetAuditRetention
from quorate.cluster.state_machine.audit.trail import ACTION_BYTES_MAX, RETENTION_MS, Record, Trail
from quorate.cluster.state_machine.commands import Command, Refused
from quorate.cluster.state_machine.flow_control.commands import DeleteLimit, SetLimit
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.messages.sending import Send, Sent
from quorate.cluster.state_machine.scheduling.commands import SetTypeOptions

RECORDED = "an action has a record if it changes something, and only then"
KEPT = "a record goes early only if its caller has the most in a full room"
BOUNDED = "the records of an action fit into their room"
EXPIRING = "records go when their retention has passed"
DATED = "an event keeps its date"


class AuditPromises:
    """Follows the trail from entry to entry."""

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self._settings: dict[object, Any] = {"retention": RETENTION_MS}
        self._kept: dict[int, Record] = {}
        self._first_events: dict[int, tuple[Event, int]] = {}  # By term, with their wall times.

    def after(self, replies: Replies, events: Sequence[Event]) -> Iterator[Finding]:
        """Check one entry."""
        if events:
            yield from self._check_dates(events[-1])
        expected = [
            (command.action, command.by, reply.task_id if isinstance(reply, Sent) else target)
            for command, reply in replies
            if isinstance(command, Audited)
            if not (isinstance(command.command, Send) and isinstance(reply, Refused))
            for target, _ in command.subjects
            if self._changes(command.command, target)
        ]
        before, self._kept = self._kept, dict(self._machine.state.of(Trail).by_number)
        new = [record for number, record in self._kept.items() if number not in before]
        found = [(record.action, record.by, record.target) for record in new]
        if found != expected:
            yield RECORDED, f"expected {expected[:3]}, found {found[:3]}"
        yield from self._check_removals(before, new)

    def _changes(self, command: Command[Any], target: str | None) -> bool:
        """Apply *command* to the model's settings, and return whether it changes anything.

        Call this once for each target, in the log's order. Other commands always count as changes.
        """
        match command:
            case SetLimit(name, settings):
                return self._set(("limit", name), settings)
            case DeleteLimit(name):
                return self._set(("limit", name), None)
            case SetTypeOptions(_, options):
                return self._set(("type", target), [new for new in options if new.type == target])
            case SetAuditRetention(retention_ms):
                return self._set("retention", retention_ms)
        return True

    def _set(self, key: object, value: object) -> bool:
        """Store a setting, and return whether its value has changed."""
        before = self._settings.get(key)
        self._settings[key] = value
        return before != value

    def _check_removals(self, before: dict[int, Record], new: list[Record]) -> Iterator[Finding]:
        expired_ms = self._machine.wall_time_ms - self._settings["retention"]
        oldest = next(iter(self._kept.values()), None)
        # An entry whose work budget is used up may leave expired records to the next one.
        if oldest and oldest.wall_ms <= expired_ms and self._machine.state.units_left:
            yield EXPIRING, f"record {oldest.number} is still there"
        gone = [record for number, record in before.items() if number not in self._kept]
        early = [record for record in gone if record.wall_ms > expired_ms]
        for action in dict.fromkeys(record.action for record in (*new, *early)):
            if sum(r.size for r in self._kept.values() if r.action == action) > ACTION_BYTES_MAX:
                yield BOUNDED, f"those of {action} do not"
            candidates = [record for record in (*before.values(), *new) if record.action == action]
            is_full = sum(record.size for record in candidates) > ACTION_BYTES_MAX
            ((busiest, _),) = Counter(record.by for record in candidates).most_common(1)
            for record in early:
                if record.action == action and not (is_full and record.by == busiest):
                    yield KEPT, f"{record} is gone"

    def _check_dates(self, newest: Event) -> Iterator[Finding]:
        machine = self._machine
        self._first_events.setdefault(newest.term, (newest, machine.wall_time_ms))
        for event, wall_ms in (*self._first_events.values(), (newest, machine.wall_time_ms)):
            found = event_dates.date_ms(machine.state, event)
            expected = wall_ms + machine.calendar_offset_ms
            if found is None or abs(found - expected) > event_dates.TOLERANCE_MS:
                yield DATED, f"entry {event.index} is dated {found} instead of {expected}"
