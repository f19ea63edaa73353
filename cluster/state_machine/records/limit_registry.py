"""The registry of limits and of the gates that enforce them.

This module also finds the gates (see `gates.py`) that apply to a given task.
"""

from __future__ import annotations

from collections.abc import Iterable
from operator import attrgetter
from typing import TYPE_CHECKING

from quorate.cluster.state_machine.records.gates import Gate, Waiter
from quorate.cluster.state_machine.records.overrun_records import Overruns
from quorate.cluster.state_machine.records.settings import LimitSettings
from quorate.cluster.state_machine.sorted_records import Ordered

if TYPE_CHECKING:
    from quorate.cluster.state_machine.records.queues import Queue
    from quorate.cluster.state_machine.records.sub_queues import LimitedSubQueue
    from quorate.cluster.state_machine.records.tasks import SharedKind

LimitKey = tuple[str, str]  # Namespace and name.
# Pairs of a limit's name and the number of its units that a task needs.
Limits = tuple[tuple[str, int], ...]
# Pairs of a gate and the number of its units that a task needs.
Gates = tuple[tuple[Gate, int], ...]

_by_key = attrgetter("key")
by_timer = attrgetter("timer")


class Limit:
    """A named concurrency or rate limit that an operator has defined."""

    __slots__ = ("gates", "key", "settings")

    def __init__(self, key: LimitKey, settings: LimitSettings) -> None:
        self.key = key
        self.settings = settings
        # If each tenant has a separate limit, this maps each tenant to its gate. Otherwise there is
        # one gate, stored under the key None.
        self.gates: dict[str | None, Gate] = {}

    def gate(self, tenant: str | None) -> Gate:
        """The gate that enforces this limit for the tasks of *tenant*."""
        owner = tenant if self.settings.per_tenant else None
        gate = self.gates.get(owner)
        if gate is not None:
            return gate
        settings = self.settings
        key = ("limit", *self.key, owner or "")
        siblings = self.gates if settings.per_tenant else None
        gate = Gate(key, settings.concurrency, settings.rate, siblings, owner)
        if siblings is None:
            self.gates[None] = gate
        return gate


class FlowControl:
    """All limits, and the timers that reopen rate-limited gates."""

    __slots__ = (
        "by_key",
        "listing",
        "now_ms",
        "overruns",
        "postponed",
        "sub_queues",
        "timers",
        "version",
    )

    def __init__(self) -> None:
        self.by_key: dict[LimitKey, Limit] = {}
        self.listing: Ordered[Limit] = Ordered(_by_key)
        # For each limit name, the sub-queues whose tasks use it. Tasks may name a limit that has
        # not been defined.
        self.sub_queues: dict[LimitKey, dict[LimitedSubQueue, None]] = {}
        self.timers: Ordered[Gate] = Ordered(by_timer)
        # Gates that have free units again but are not reopened yet, so that suspects (tasks whose
        # worker was lost) can take these units first. The gates are reopened for other tasks later
        # in the same log entry. See `scheduling/isolation.py`.
        self.postponed: dict[Gate, None] = {}
        self.overruns = Overruns()  # The runs that have timed out, but still use their units.
        self.now_ms = 0  # The cluster time of the newest entry.
        # Incremented when a limit is added, or a gate is removed or replaced. This invalidates the
        # cache of `gates_of`.
        self.version = 1

    def add(self, limit: Limit) -> None:
        """Add a limit. The caller must then call `attach` for the waiting tasks that use it."""
        self.version += 1
        self.by_key[limit.key] = limit
        self.listing.add(limit)

    def remove(self, limit: Limit) -> None:
        """Remove a limit. The caller must then call `attach` for the waiting tasks that use it."""
        del self.by_key[limit.key]
        self.listing.remove(limit)
        self.retire(limit.gates.values())

    def retire(self, gates: Iterable[Gate]) -> None:
        """Stop using gates that were replaced.

        The caller must then call `attach` to move the waiting tasks to the new gates.
        """
        self.version += 1
        for gate in gates:
            gate.set(None, None)
            gate.siblings = None
            self.settle(gate)

    def enlist(self, namespace: str, sub_queue: LimitedSubQueue) -> None:
        """Register a sub-queue under each limit that its tasks use."""
        for name, _ in sub_queue.limits:
            self.sub_queues.setdefault((namespace, name), {})[sub_queue] = None
        self.attach(sub_queue, self.shared_gates(namespace, sub_queue.limits))

    def dismiss(self, namespace: str, sub_queue: LimitedSubQueue) -> None:
        """Unregister a sub-queue that has become empty."""
        for name, _ in sub_queue.limits:
            there = self.sub_queues[namespace, name]
            del there[sub_queue]
            if not there:
                del self.sub_queues[namespace, name]
        self.attach(sub_queue, ())

    def attach(self, waiter: Waiter, gates: Gates) -> None:
        """Replace the gates that apply to the tasks in *waiter*.

        Call `waiter.refresh` afterwards.
        """
        former = waiter.gates
        if not former and not gates:
            return
        waiter.attach(gates, self.now_ms)
        for gate, _ in (*former, *gates):
            # Do not reset a timer that is already due. It must still fire, to open the gate for the
            # other waiters.
            if gate.timer is None or gate.timer[0] > self.now_ms:
                self.settle(gate)

    def shared_gates(self, namespace: str, limits: Limits) -> Gates:
        """The gates for *limits*, excluding per-tenant limits."""
        found = []
        for name, share in limits:
            limit = self.by_key.get((namespace, name))
            if limit is not None and not limit.settings.per_tenant:
                found.append((limit.gate(None), share))
        return tuple(found)

    def tenant_gates(
        self, namespace: str, home: Queue, tenant: str | None, limits: Limits
    ) -> Gates:
        """The gates of the per-tenant limits that apply to *tenant*."""
        if home.tenant_gates is None and not limits:
            return ()
        found = []
        for name, share in limits:
            limit = self.by_key.get((namespace, name))
            if limit is not None and limit.settings.per_tenant:
                found.append((limit.gate(tenant), share))
        if home.tenant_gates is not None:
            found.append((tenant_gate(namespace, home, tenant), 1))
        return tuple(found)

    def gates_of(self, kind: SharedKind) -> Gates:
        """The gates of all limits that apply to tasks of *kind*. The result is cached in *kind*."""
        if kind.gates_version == self.version:
            return kind.gates
        home = kind.home
        gates = self.tenant_gates(kind.namespace, home, kind.tenant, kind.limits)
        if kind.limits:
            gates = self.shared_gates(kind.namespace, kind.limits) + gates
        if home.gate is not None:
            gates = (*gates, (home.gate, 1))
        if all(gate.is_kept for gate, _ in gates):
            kind.gates = gates
            kind.gates_version = self.version
        return gates

    def settle(self, gate: Gate) -> None:
        """Update the timer of *gate*. Call this after each change to a gate.

        A tenant's gate is also stored here if it is in use, and discarded if it is not.
        """
        timer = None
        if gate.rate is not None:
            is_unused = gate.siblings is not None and not gate.waiters
            due_ms = gate.idle_from_ms() if is_unused else gate.opens_ms()
            if due_ms > self.now_ms:
                timer = (due_ms, gate.key)
        if timer != gate.timer:
            if gate.timer is not None:
                self.timers.remove(gate)
            gate.timer = timer
            if timer is not None:
                self.timers.add(gate)
        if gate.siblings is None:
            return
        if timer is not None or gate.used or gate.waiters:
            gate.siblings[gate.tenant] = gate
        elif gate.siblings.pop(gate.tenant, None) is not None:
            self.version += 1


def tenant_gate(namespace: str, home: Queue, tenant: str | None) -> Gate:
    """The gate that enforces the queue's per-tenant limits for *tenant*."""
    gates, settings = home.tenant_gates, home.settings
    assert gates is not None, "the queue must have per-tenant limits"
    gate = gates.get(tenant)
    if gate is not None:
        return gate
    key = ("tenant", namespace, home.name, tenant or "")
    return Gate(key, settings.tenant_concurrency, settings.tenant_rate, gates, tenant)
