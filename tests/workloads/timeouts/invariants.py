"""Checks when timeouts count. It learns the timeouts, leases and heartbeats from the log."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from quorate.base.values.events import Event
from quorate.chaos.checkers.events import ENDS_LEASE
from quorate.chaos.simulation.invariants.entries import Finding, Replies
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.scheduling.commands import Heartbeat, Renewed
from quorate.cluster.state_machine.tasks.commands import Accepted, Complete

PREFIX = "dawdler"  # The ids of the checked tasks begin with it.
TIMEOUT_MS = 500
CONFIRMED = "a timeout counts by itself only if its worker still names the lease afterwards"
COUNTED = "a timeout counts once the time that its worker has asked for is over"
LATE_RESULT = "a run that is past its timeout can complete for as long as it has its lease"
DELIVERY = "a lease has three seconds to reach its worker"


@dataclass(slots=True)
class _Lease:
    leased_ms: int
    is_overdue: bool = False
    may_time_out: bool = False


class TimeoutRules:
    """Follows the leases of the tasks with `PREFIX`, by token."""

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self._leases: dict[int | None, _Lease] = {}

    def after(self, replies: Replies, events: Sequence[Event]) -> Iterator[Finding]:
        """Check one log entry."""
        must_end: dict[int | None, str] = {}
        for command, reply in replies:
            if isinstance(command, Heartbeat) and isinstance(reply, Renewed):
                must_end |= dict.fromkeys(self._confirmed_by(command), COUNTED)
            elif isinstance(command, Complete) and not isinstance(reply, Accepted):
                must_end[command.lease_token] = LATE_RESULT
        for event in events:
            if (event.task_id or "").startswith(PREFIX):
                yield from self._check(event)
        for token, rule in must_end.items():
            if token in self._leases:
                yield rule, f"lease {token} goes on"

    def _confirmed_by(self, heartbeat: Heartbeat) -> Iterator[int]:
        """Note which timeouts may count now, and yield the leases whose timeouts must."""
        for token in heartbeat.lease_tokens:
            if (lease := self._leases.get(token)) is None:
                continue
            if lease.leased_ms + TIMEOUT_MS + heartbeat.overrun_ms <= self._machine.cluster_time_ms:
                lease.may_time_out = True
                if lease.is_overdue:
                    yield token

    def _check(self, event: Event) -> Iterator[Finding]:
        if event.kind == "leased":
            self._leases[event.lease_token] = _Lease(event.time_ms)
        elif event.kind == "overdue":
            self._leases[event.lease_token].is_overdue = True
        elif event.kind in ENDS_LEASE and (lease := self._leases.pop(event.lease_token, None)):
            after = f"{event.time_ms - lease.leased_ms} ms after its lease"
            if event.error == "timeout" and not lease.may_time_out:
                yield CONFIRMED, f"{event.task_id} has timed out {after}"
            if event.error == "not delivered" and event.time_ms < lease.leased_ms + 3_000:
                yield DELIVERY, f"{event.task_id} was taken back {after}"
