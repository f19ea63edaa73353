"""The registry of limits and of the limiters that enforce them.

This module also finds the limiters (see `limiters.py`) that apply to a given task.
"""

from __future__ import annotations

from collections.abc import Iterable
from operator import attrgetter
from typing import TYPE_CHECKING, Final, NamedTuple

from quorate.cluster.state_machine.records.limiters import Limiter, Waiter
from quorate.cluster.state_machine.records.overrun_records import Overruns
from quorate.cluster.state_machine.records.settings import LimitSettings
from quorate.cluster.state_machine.sorted_records import Ordered

if TYPE_CHECKING:
    from quorate.cluster.state_machine.records.queues import Queue
    from quorate.cluster.state_machine.records.ready.sub_queues import LimitedSubQueue
    from quorate.cluster.state_machine.records.tasks import SharedSpec

# Pairs of a limit's name and the number of its units that a task needs.
Limits = tuple[tuple[str, int], ...]
# Pairs of a limiter and the number of its units that a task needs.
Limiters = tuple[tuple[Limiter, int], ...]

_FOR_EVER: Final = 1 << 62

_by_name = attrgetter("name")
_by_end = attrgetter("until_ms", "name", "tenant")
by_timer = attrgetter("timer")


class Pause(NamedTuple):
    """A time until which no task starts under a limit. Pauses sort by their end."""

    until_ms: int  # Wall time.
    name: str
    tenant: str  # "" for a limit that all tenants share, and for the tasks without a tenant.


class Limit:
    """A named concurrency or rate limit that an operator has defined."""

    __slots__ = ("limiters", "name", "owners", "pauses", "settings")

    def __init__(self, name: str, settings: LimitSettings) -> None:
        self.name = name
        self.settings = settings
        self.owners: tuple[str, ...] = ()  # See `owners/records.py`.
        # If each tenant has a separate limit, this maps each tenant to its limiter. Otherwise there
        # is one limiter, stored under the key None.
        self.limiters: dict[str | None, Limiter] = {}
        self.pauses: dict[str | None, Pause] = {}  # With the same keys as `limiters`.

    def paused_until_ms(self, owner: str | None) -> int | None:
        """When the pause of the limiter that is stored under *owner* ends, if it has one."""
        pause = self.pauses.get(owner)
        return None if pause is None else pause.until_ms

    def limiter(self, tenant: str | None) -> Limiter:
        """The limiter that enforces this limit for the tasks of *tenant*."""
        owner = tenant if self.settings.per_tenant else None
        limiter = self.limiters.get(owner)
        if limiter is not None:
            return limiter
        settings = self.settings
        key = ("limit", self.name, owner or "")
        siblings = self.limiters if settings.per_tenant else None
        limiter = Limiter(key, settings.concurrency, settings.rate, siblings, owner)
        if self.pauses:
            limiter.paused_until_ms = self.paused_until_ms(owner)
        if siblings is None:  # A tenant's limiter is stored only once it is used: see `settle`.
            self.limiters[None] = limiter
        return limiter


class FlowControl:
    """All limits, and the timers that reopen rate-limited limiters."""

    __slots__ = (
        "by_key",
        "listing",
        "missing",
        "now_ms",
        "opening",
        "overruns",
        "pauses",
        "postponed",
        "sub_queues",
        "timers",
        "version",
    )

    def __init__(self) -> None:
        self.by_key: dict[str, Limit] = {}
        self.listing: Ordered[Limit] = Ordered(_by_name)
        # For each limit name, the sub-queues whose tasks use it. Tasks may name a limit that has
        # not been defined.
        self.sub_queues: dict[str, dict[LimitedSubQueue, None]] = {}
        self.timers: Ordered[Limiter] = Ordered(by_timer)
        # Limiters that have free units again but are not reopened yet, so that suspects (tasks
        # whose worker was lost) can take these units first. The limiters are reopened for other
        # tasks later in the same log entry. See `scheduling/isolation.py`.
        self.postponed: dict[Limiter, None] = {}
        # Limiters with free units whose lines the next scheduler pass opens, in the same log entry.
        self.opening: dict[Limiter, None] = {}
        self.overruns = Overruns()  # The runs that have timed out, but still use their units.
        # It stands in for all limits that do not exist, and is paused for ever, so that nothing
        # reads its counters. None under the rules that ignore such limits.
        self.missing: Limiter | None = None
        self.pauses: Ordered[Pause] = Ordered(_by_end)  # Of all limits.
        self.now_ms = 0  # The cluster time of the newest entry.
        # Incremented when a limit is added, or a limiter is removed or replaced. This invalidates
        # the cache of `limiters_of`.
        self.version = 1

    def add(self, limit: Limit) -> None:
        """Add a limit. The caller must then call `attach` for the waiting tasks that use it."""
        self.version += 1
        self.by_key[limit.name] = limit
        self.listing.add(limit)

    def remove(self, limit: Limit) -> None:
        """Remove a limit. The caller must then call `attach` for the waiting tasks that use it."""
        del self.by_key[limit.name]
        self.listing.remove(limit)
        self.retire(limit.limiters.values())

    def hold_for_missing(self) -> None:
        """Let tasks wait for limits that do not exist. Then call `attach`, as after `add`."""
        self.version += 1
        self.missing = Limiter(("missing", "", ""), None, None)
        self.missing.paused_until_ms = _FOR_EVER

    def missing_of(self, limits: Limits) -> list[str]:
        """The names of those *limits* that hold a task back, because they do not exist."""
        return [name for name, _ in limits if name not in self.by_key and self.missing is not None]

    def retire(self, limiters: Iterable[Limiter]) -> None:
        """Stop using limiters that were replaced.

        The caller must then call `attach` to move the waiting tasks to the new limiters.
        """
        self.version += 1
        for limiter in limiters:
            limiter.set(None, None)
            limiter.siblings = None
            self.settle(limiter)

    def enlist(self, sub_queue: LimitedSubQueue) -> None:
        """Register a sub-queue under each limit that its tasks use."""
        for name, _ in sub_queue.limits:
            self.sub_queues.setdefault(name, {})[sub_queue] = None
        self.attach_sub_queue(sub_queue)

    def attach_sub_queue(self, sub_queue: LimitedSubQueue) -> None:
        """Attach a sub-queue to its shared limiters, except those that its bundle waits for."""
        limits, bundle = sub_queue.limits, sub_queue.bundle
        if bundle is not None:
            limits = tuple([limit for limit in limits if limit not in bundle.limits])
        self.attach(sub_queue, self.shared_limiters(limits))

    def dismiss(self, sub_queue: LimitedSubQueue) -> None:
        """Unregister a sub-queue that has become empty."""
        for name, _ in sub_queue.limits:
            users = self.sub_queues[name]
            del users[sub_queue]
            if not users:
                del self.sub_queues[name]
        self.attach(sub_queue, ())

    def attach(self, waiter: Waiter, limiters: Limiters) -> None:
        """Replace the limiters that apply to the tasks in *waiter*.

        Call `waiter.refresh` afterwards.
        """
        former = waiter.limiters
        if not former and not limiters:
            return
        waiter.attach(limiters, self.now_ms)
        for limiter, _ in (*former, *limiters):
            # Do not reset a timer that is already due. It must still fire, to open the limiter for
            # the other waiters.
            if limiter.timer is None or limiter.timer[0] > self.now_ms:
                self.settle(limiter)

    def shared_limiters(self, limits: Limits) -> Limiters:
        """The limiters for *limits*, excluding per-tenant limits."""
        limiters = []
        if self.missing is not None and self.missing_of(limits):
            limiters.append((self.missing, 1))
        for name, units in limits:
            limit = self.by_key.get(name)
            if limit is not None and not limit.settings.per_tenant:
                limiters.append((limit.limiter(None), units))
        return tuple(limiters)

    def tenant_limiters(self, queue: Queue, tenant: str | None, limits: Limits) -> Limiters:
        """The limiters of the per-tenant limits that apply to *tenant*."""
        if queue.tenant_limiters is None and not limits:
            return ()
        limiters = []
        for name, units in limits:
            limit = self.by_key.get(name)
            if limit is not None and limit.settings.per_tenant:
                limiters.append((limit.limiter(tenant), units))
        if queue.tenant_limiters is not None:
            limiters.append((tenant_limiter(queue, tenant), 1))
        return tuple(limiters)

    def limiters_of(self, spec: SharedSpec) -> Limiters:
        """The limiters that apply to tasks of *spec*. The result is cached in *spec*."""
        if spec.limiters_version == self.version:
            return spec.limiters
        queue = spec.queue_record
        limiters = self.tenant_limiters(queue, spec.tenant, spec.limits)
        if spec.limits:
            limiters = self.shared_limiters(spec.limits) + limiters
        if queue.limiter is not None:
            limiters = (*limiters, (queue.limiter, 1))
        if all(limiter.is_kept for limiter, _ in limiters):
            spec.limiters = limiters
            spec.limiters_version = self.version
        return limiters

    def settle(self, limiter: Limiter) -> None:
        """Update the timer of *limiter*. Call this after each change to a limiter.

        A tenant's limiter is also stored here if it is in use, and discarded if it is not.
        """
        timer = None
        if limiter.rate is not None:
            # The timer of a tenant's limiter without waiters is for discarding it, not for opening.
            is_unused = limiter.siblings is not None and not limiter.waiters
            due_ms = limiter.idle_from_ms() if is_unused else limiter.opens_ms()
            if is_unused and limiter.line_until:
                due_ms = max(due_ms, limiter.line_ms())
            if due_ms > self.now_ms:
                timer = (due_ms, limiter.key)
        if timer != limiter.timer:
            if limiter.timer is not None:
                self.timers.remove(limiter)
            limiter.timer = timer
            if timer is not None:
                self.timers.add(limiter)
        if limiter.siblings is None:
            return
        if timer is not None or limiter.used or limiter.waiters:
            limiter.siblings[limiter.tenant] = limiter
        elif limiter.siblings.pop(limiter.tenant, None) is not None:
            self.version += 1


def tenant_limiter(queue: Queue, tenant: str | None) -> Limiter:
    """The limiter that enforces the queue's per-tenant limits for *tenant*."""
    limiters, settings = queue.tenant_limiters, queue.settings
    assert limiters is not None, "the queue must have per-tenant limits"
    limiter = limiters.get(tenant)
    if limiter is not None:
        return limiter
    key = ("tenant", queue.name, tenant or "")
    return Limiter(key, settings.tenant_concurrency, settings.tenant_rate, limiters, tenant)
