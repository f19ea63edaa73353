"""Weighted fair scheduling between the tenants of a queue, and between queues.

Each tenant has a counter, which grows whenever one of the tenant's tasks starts. The higher the
tenant's weight, the less the counter grows. The tenant with the lowest counter is next. If several
tenants have the lowest counter, the tenant that has waited longest is next. When the first task of
a tenant arrives, the tenant waits for one round, as if it had just been served. A tenant therefore
gains no advantage by submitting tasks one at a time. Queues with weights take turns in the same
way.
"""

from __future__ import annotations

from collections.abc import Mapping

from quorate.cluster.state_machine.flow_control.gates import Waiter

_STRIDE = 1 << 20  # How much the counter of a tenant with weight 1 grows for each task.
# A multiplier for packing several numbers into `Tenant.rank`. It is larger than any counter, and
# than any difference between two `Task.turn` values.
_ROUND = 1 << 64


class Tenant:
    """A tenant that has waiting tasks in a queue."""

    __slots__ = ("heads", "rank", "served", "since")

    def __init__(self, served: int, since: int) -> None:
        # The sub-queues and lanes that hold the tenant's pending tasks.
        self.heads: dict[Waiter, None] = {}
        self.set(served, since)

    def set(self, served: int, since: int) -> None:
        """Set the tenant's counter to *served*.

        *since* is the value that `Tenants.starts` had when the tenant was last served.

        A new tenant counts as served at the moment when its first task arrives.
        """
        self.served = served
        self.since = since
        # Tasks are sorted by `rank + task.turn`. This orders them by tenant first, and then by
        # their position in the queue.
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
        """Register *head*, a sub-queue or lane, with the tenant *name*. Return the tenant."""
        tenant = self.by_name.get(name)
        if tenant is None:
            tenant = self.by_name[name] = Tenant(self.clock + self._step(name), self.starts)
        tenant.heads[head] = None
        return tenant

    def leave(self, name: str | None, head: Waiter) -> None:
        """Unregister *head*, an empty sub-queue or lane, from the tenant *name*."""
        tenant = self.by_name[name]
        del tenant.heads[head]
        if not tenant.heads:
            del self.by_name[name]

    def serve(self, name: str | None, *, is_suspect: bool) -> None:
        """Advance a tenant's counter when one of its tasks starts.

        Call this before removing the task from its sub-queue. Suspects (tasks whose worker was
        lost) wait in separate sub-queues, which are not in `Tenant.heads`.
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
        # A tenant with only one sub-queue or lane needs no refresh here, because removing the task
        # will refresh it.
        if is_suspect or len(tenant.heads) > 1:
            for head in list(tenant.heads):
                head.refresh()

    def _step(self, name: str | None) -> int:
        return _STRIDE // (self.weights.get(name, 1) if name is not None else 1)


class QueueTurns:
    """The fair scheduling state of a namespace's queues. Used only if a queue has a weight."""

    __slots__ = ("clock", "weighted")

    def __init__(self) -> None:
        self.clock = 0
        self.weighted = 0  # How many queues have a weight other than 1.

    def first(self) -> int:
        """The initial value of `Queue.served` for a new queue."""
        return self.clock + _STRIDE

    def serve(self, served: int, weight: int) -> int:
        """Count a task that starts, and return the new counter of its queue."""
        self.clock = max(self.clock, served)
        return self.clock + _STRIDE // weight
