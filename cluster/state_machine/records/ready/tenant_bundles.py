"""Lets the lanes of one tenant in a bundle wait together for the limits of that tenant.

If tasks name one limit for each host (see `bundles.py`), a tenant has a lane for each host. If each
lane waited for the tenant's limiter by itself, that limiter would close and reopen all of them.
Instead, one `TenantBundle` waits for the per-tenant limits of the queue and of the bundle. A lane
waits only for its remaining per-tenant limits.
"""

from __future__ import annotations

from quorate.cluster.state_machine.records.limit_registry import FlowControl
from quorate.cluster.state_machine.records.ready.sub_queues import (
    Bundle,
    Lane,
    SubQueue,
    TaskList,
    TenantGroup,
)


class TenantBundle(TaskList):
    """Hides its lanes while one of its limiters is closed. It is removed with its last lane."""

    __slots__ = ("bundle", "loose", "size", "yields_from")

    def __init__(self, bundle: Bundle, tenant: str | None) -> None:
        super().__init__(bundle.queue, tenant)
        self.bundle = bundle
        self.size = 0  # The number of its lanes.
        self.loose: dict[Lane, None] = {}  # Its lanes that are in no group.
        self.yields_from = 0  # While `is_yielding`, the lanes before this sort key stay visible.

    def offered_in(self) -> SubQueue:
        return self.bundle

    def hides(self, sort_key: int) -> bool:
        """Whether a lane whose next task has this *sort_key* is hidden from the scheduler."""
        return self.closed_limiters > 0 or (self.is_yielding and sort_key >= self.yields_from)

    def note_placed(self, lane: Lane) -> None:
        """Record whether one of its lanes is now in a group."""
        if lane.group is None:
            self.loose[lane] = None
        else:
            self.loose.pop(lane, None)

    def groups(self) -> list[TenantGroup]:
        """The groups that hold those of its lanes that are not `loose`."""
        tenants = self.queue.tenants
        if tenants is None:
            return []
        turn = tenants.by_name[self.tenant]
        found = [self.bundle.groups.get((turn, is_blocked)) for is_blocked in (False, True)]
        return [group for group in found if group is not None]

    def refresh(self) -> None:
        if self.size > len(self.loose):
            for group in self.groups():
                group.refresh()
        for lane in list(self.loose):
            lane.refresh()


def attach_lane(flow: FlowControl, lane: Lane) -> None:
    """Make a lane wait for its tenant's current limiters. Call `lane.refresh` afterwards."""
    sub_queue = lane.sub_queue
    former, joined = lane.bundled_in, _bundle_for(flow, lane)
    limiters = flow.tenant_limiters(lane.queue, lane.tenant, sub_queue.limits)
    if joined is not None:  # Leave out the limiters that the `TenantBundle` waits for.
        limiters = tuple([pair for pair in limiters if joined not in pair[0].waiters])
    flow.attach(lane, limiters)
    if joined is former:
        return
    leave_bundle(flow, lane)  # Only now, because a tenant's limiter without waiters is discarded.
    lane.bundled_in = joined
    if joined is not None:
        joined.size += 1


def leave_bundle(flow: FlowControl, lane: Lane) -> None:
    """Take a lane out of its `TenantBundle`, if it has one."""
    tenant_bundle = lane.bundled_in
    if tenant_bundle is None:
        return
    lane.bundled_in = None
    tenant_bundle.loose.pop(lane, None)
    tenant_bundle.size -= 1
    if not tenant_bundle.size:
        del tenant_bundle.bundle.by_tenant[tenant_bundle.tenant]
        flow.attach(tenant_bundle, ())


def _bundle_for(flow: FlowControl, lane: Lane) -> TenantBundle | None:
    """Find or create the lane's `TenantBundle`, and update its limiters. None if it needs none."""
    bundle = lane.sub_queue.bundle
    if bundle is None:
        return None
    limiters = flow.tenant_limiters(lane.queue, lane.tenant, bundle.limits)
    if not limiters:
        return None
    tenant_bundle = bundle.by_tenant.get(lane.tenant)
    if tenant_bundle is None:
        tenant_bundle = bundle.by_tenant[lane.tenant] = TenantBundle(bundle, lane.tenant)
    if tenant_bundle.limiters != limiters:
        flow.attach(tenant_bundle, limiters)
        tenant_bundle.refresh()
    return tenant_bundle
