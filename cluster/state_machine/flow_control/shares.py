"""Turns between the tenants of a queue, and between queues, by weight.

Each tenant has a counter, which grows whenever one of the tenant's tasks starts. The higher the
tenant's weight, the less the counter grows. The tenant with the lowest counter is next. If several
tenants have the lowest counter, the tenant that has waited longest is next. When the first task of
a tenant arrives, the tenant waits for one round, as if it had just been served. So nobody gains by
submitting tasks one at a time. Queues with weights take turns in the same way.
"""

from __future__ import annotations

from collections.abc import Mapping

from quorate.cluster.state_machine.flow_control.gates import Waiter

_STRIDE = 1 << 20  # How much the counter of a tenant with weight 1 grows for each task.
_ROUND = 1 << 64  # This exceeds every count, and every difference between two turns.


class Tenant:
    """A tenant that has waiting tasks in a queue."""

    __slots__ = ("heads", "rank", "served", "since")

    def __init__(self, served: int, since: int) -> None:
        self.heads: dict[Waiter, None] = {}  # The places where the tenant's tasks wait.
        self.set(served, since)

    def set(self, served: int, since: int) -> None:
        """Set the tenant's counter. *since* is the queue's `starts` at the tenant's last turn.

        A new tenant counts as served at the moment when its first task arrives.
        """
        self.served = served
        self.since = since
        # Tasks are sorted by the sum of `rank` and their turn: first by tenant, then by turn.
        self.rank = (served * _ROUND + since) * _ROUND


class Tenants:
    """The tenants of one queue that have waiting tasks. None stands for tasks without a tenant."""

    __slots__ = ("by_name", "clock", "starts", "weights")

    def __init__(self, weights: Mapping[str, int]) -> None:
        self.weights = weights
        self.clock = 0  # The highest counter that any tenant had when it was served.
        self.starts = 0  # How many tasks have started.
        self.by_name: dict[str | None, Tenant] = {}

    def join(self, name: str | None, head: Waiter) -> Tenant:
        """Add a place where tasks of a tenant wait, and return the tenant."""
        tenant = self.by_name.get(name)
        if tenant is None:
            tenant = self.by_name[name] = Tenant(self.clock + self._step(name), self.starts)
        tenant.heads[head] = None
        return tenant

    def leave(self, name: str | None, head: Waiter) -> None:
        """Remove a place where no tasks wait any more."""
        tenant = self.by_name[name]
        del tenant.heads[head]
        if not tenant.heads:
            del self.by_name[name]

    def serve(self, name: str | None, *, is_suspect: bool) -> None:
        """Count a tenant's task that starts. Call this before the task leaves its place.

        Suspects do not wait in the tenant's places, but in separate ones.
        """
        tenant = self.by_name.get(name)
        if tenant is None:
            return  # The task was a suspect, and the tenant has no other tasks.
        # A tenant that could not be served for a while gets no extra turns afterwards.
        self.clock = max(self.clock, tenant.served)
        if len(self.by_name) == 1:
            return
        self.starts += 1
        tenant.set(self.clock + self._step(name), self.starts)
        # If the tenant's tasks wait in only one place, removing the task refreshes that place
        # anyway.
        if is_suspect or len(tenant.heads) > 1:
            for head in list(tenant.heads):
                head.refresh()

    def _step(self, name: str | None) -> int:
        return _STRIDE // (self.weights.get(name, 1) if name is not None else 1)


class QueueTurns:
    """Whose turn it is among the queues of a namespace, if any of them has a weight."""

    __slots__ = ("clock", "weighted")

    def __init__(self) -> None:
        self.clock = 0
        self.weighted = 0  # How many queues have a weight other than 1.

    def first(self) -> int:
        """The counter of a new queue."""
        return self.clock + _STRIDE

    def serve(self, served: int, weight: int) -> int:
        """Count a task that starts, and return the new counter of its queue."""
        self.clock = max(self.clock, served)
        return self.clock + _STRIDE // weight
