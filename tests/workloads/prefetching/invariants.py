"""Checks when prefetched tasks time out. It learns their timeouts and leases from the log."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from quorate.base.values.events import Event
from quorate.chaos.checkers.events import ENDS_LEASE
from quorate.chaos.simulation.invariants.entries import Finding, Replies
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.scheduling.commands import Heartbeat
from quorate.cluster.state_machine.tasks.commands import Submit

TYPE = "prefetched"  # Its workers have one slot.
WHOLE = "a prefetched task has its whole timeout, and one second for its wait"
STARTED = "a prefetched task that has not started loses no attempt"


@dataclass(slots=True)
class _Lease:
    worker_id: str | None
    token: int | None
    leased_ms: int
    is_prefetched: bool
    is_named: bool = False  # Whether a heartbeat has listed the lease, which confirms its start.


class TimeoutPromises:
    """Follows the leases of the tasks of `TYPE`."""

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self._timeouts_ms: dict[str, int] = {}
        self._leases: dict[str, _Lease] = {}

    def after(self, replies: Replies, events: Sequence[Event]) -> Iterator[Finding]:
        """Check one log entry."""
        for command, _reply in replies:
            if isinstance(command, Submit):
                tasks = (new for new in command.tasks if new.spec.type == TYPE)
                self._timeouts_ms |= {new.id: new.spec.policy.timeout_ms or 0 for new in tasks}
            elif isinstance(command, Heartbeat):
                for lease in self._leases.values():
                    lease.is_named |= lease.token in command.lease_tokens
        for event in events:
            if event.task_id is not None and event.task_id in self._timeouts_ms:
                yield from self._check(event.task_id, event)

    def _check(self, task: str, event: Event) -> Iterator[Finding]:
        now_ms = self._machine.cluster_time_ms
        if event.kind == "leased":
            is_busy = any(lease.worker_id == event.worker_id for lease in self._leases.values())
            self._leases[task] = _Lease(event.worker_id, event.lease_token, now_ms, is_busy)
            return
        lease = self._leases.pop(task, None) if event.kind in ENDS_LEASE else None
        if lease is None or not lease.is_prefetched or event.error != "timeout":
            return
        if not lease.is_named:
            yield STARTED, f"{task} has timed out, but no heartbeat had named it"
        elif now_ms < lease.leased_ms + 1_000 + self._timeouts_ms[task]:
            yield WHOLE, f"{task} has timed out {now_ms - lease.leased_ms} ms after its lease"
