"""Bundles the sub-queues of a type whose tasks have many different sets of limits.

Tasks with `{"shared": 1, "host-N": 1}` have a sub-queue for each host. If each of these waited for
`shared` by itself, every lease would close and reopen all of them. Instead, they are members of one
`Bundle`, which waits for the limits that they have in *common*. A member waits only for the rest.

A limit becomes common when `BUNDLED_MIN` sub-queues of a type name it, and stays so until none of
them does. So the common limits depend on earlier events. Before `ONE_ORDER_FROM` they affect
decisions, so snapshots of those rules store them.
"""

from __future__ import annotations

from collections.abc import Iterable

from quorate.cluster.state_machine.records.limit_registry import FlowControl, Limits
from quorate.cluster.state_machine.records.ready.sub_queues import (
    Bundle,
    LimitedSubQueue,
    QueuePartition,
)
from quorate.cluster.state_machine.records.ready.tenant_bundles import attach_lane

BUNDLED_MIN = 8  # Fewer sub-queues of a type are not bundled.


class Bundles:
    """The bundles of one type in a partition. Each `LimitedSubQueue` of that type is in one."""

    __slots__ = ("_flow", "_uses", "by_key", "common")

    def __init__(self, flow: FlowControl, common: Iterable[str]) -> None:
        self._flow = flow
        self._uses: dict[str, dict[LimitedSubQueue, None]] = {}  # By the name of a limit.
        self.common: dict[str, None] = dict.fromkeys(common)
        self.by_key: dict[tuple[Limits, int], Bundle] = {}

    def add(self, sub_queue: LimitedSubQueue) -> list[LimitedSubQueue]:
        """Put a sub-queue into its bundle. Return the sub-queues whose bundle has changed."""
        moved = [sub_queue]
        for name, _ in sub_queue.limits:
            uses = self._uses.setdefault(name, {})
            if name not in self.common and len(uses) + 1 >= BUNDLED_MIN:
                self.common[name] = None
                moved.extend(uses)
            uses[sub_queue] = None
        for member in moved:
            self._leave(member)
            self._join(member)
        return moved

    def remove(self, sub_queue: LimitedSubQueue) -> None:
        """Remove a sub-queue that has become empty."""
        self._leave(sub_queue)
        for name, _ in sub_queue.limits:
            del self._uses[name][sub_queue]
            if not self._uses[name]:
                del self._uses[name]
                self.common.pop(name, None)

    def key_of(self, sub_queue: LimitedSubQueue) -> tuple[Limits, int]:
        """A sub-queue's common limits, and the sum of all its units, which savings compare."""
        common = tuple([limit for limit in sub_queue.limits if limit[0] in self.common])
        return common, sum([units for _, units in sub_queue.limits])

    def _join(self, sub_queue: LimitedSubQueue) -> None:
        common, demand = self.key_of(sub_queue)
        bundle = self.by_key.get((common, demand))
        if bundle is None:
            bundle = self.by_key[common, demand] = Bundle(sub_queue, common, demand)
            self._flow.attach(bundle, self._flow.shared_limiters(bundle.limits))
        bundle.size += 1
        sub_queue.bundle = bundle
        self._flow.attach_sub_queue(sub_queue)
        for lane in sub_queue.lanes.values():
            attach_lane(self._flow, lane)
            lane.refresh()

    def _leave(self, sub_queue: LimitedSubQueue) -> None:
        sub_queue.withdraw()
        bundle = sub_queue.bundle
        if bundle is None:
            return
        sub_queue.bundle = None
        sub_queue.regroup()
        bundle.refresh()
        bundle.size -= 1
        if not bundle.size:
            del self.by_key[bundle.limits, bundle.demand]
            self._flow.attach(bundle, ())


def bundle_new(flow: FlowControl, sub_queue: LimitedSubQueue) -> list[LimitedSubQueue]:
    """Bundle a new sub-queue, if its type has many. Return those whose bundle has changed."""
    partition = sub_queue.partition
    bundles = partition.bundles.get(sub_queue.type)
    if bundles is not None:
        return bundles.add(sub_queue)
    if len(partition.limited[sub_queue.type]) < BUNDLED_MIN:
        return []
    return bundle_all(flow, partition, sub_queue.type, ())


def bundle_all(
    flow: FlowControl, partition: QueuePartition, type_: str, common: Iterable[str]
) -> list[LimitedSubQueue]:
    """Begin to bundle the sub-queues of a type, and return them."""
    bundles = partition.bundles[type_] = Bundles(flow, common)
    sub_queues = list(partition.limited[type_].values())
    for sub_queue in sub_queues:
        bundles.add(sub_queue)
    return sub_queues
