"""What a fault does to the cluster of a crash test. It adds no rule to the state machine.

Any thread but the node's own may call these methods, which block until the cluster has changed.
"""

from __future__ import annotations

from collections.abc import Iterable

from quorate.client.portal import Portal
from quorate.cluster.replica import Replica
from quorate.cluster.state_machine.store import receipts
from quorate.cluster.state_machine.store.commands import DeleteKey, PutKey
from quorate.cluster.state_machine.store.records import Store
from quorate.cluster.state_machine.tasks.commands import Cancel
from quorate.testing.clock import Clock


class Node:
    """The node of a `MemoryCluster`, which runs on the loop of *portal*."""

    def __init__(self, portal: Portal, replica: Replica, clock: Clock) -> None:
        self._portal = portal
        self._replica = replica
        self._clock = clock

    def skip_lease(self) -> None:
        """Let the time pass in which the cluster would notice that a worker has died."""

        async def skip() -> None:
            until_ms = await self._clock.tick() + self._replica.machine.state.lease_ms
            while await self._clock.skip_towards(until_ms):
                pass

        self._portal.run(skip())

    def cancel(self, task_id: str) -> None:
        """Cancel the workflow to which a task belongs, as its user would."""

        async def cancel(root_id: str) -> None:
            state = self._replica.machine.state
            while (task := state.task(root_id)) and task.extras and task.extras.parent:
                root_id = task.extras.parent
            await self._replica.propose(Cancel(root_id))

        self._portal.run(cancel(task_id))

    def expire(self, bucket: str, key: str, write_ids: Iterable[str]) -> None:
        """Remove a key as its `ttl` would, if its value is from one of these puts."""

        async def expire() -> None:
            names = [receipts._name_of(PutKey(bucket, key, b"", "", each)) for each in write_ids]
            periods = self._replica.machine.state.of(Store).receipts.values()
            versions = [each[name].version for each in periods for name in names if name in each]
            if any(versions):
                await self._replica.propose(DeleteKey(bucket, key, if_version=max(versions)))

        self._portal.run(expire())
