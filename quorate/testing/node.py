"""Lets a crash test skip time, cancel workflows and expire keys on the node of a `MemoryCluster`.

Any thread but the node's own may call these methods, which block until the cluster has changed.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from quorate.client import locks
from quorate.client.portal import Portal
from quorate.cluster.replica import Replica
from quorate.cluster.state_machine.store import receipts
from quorate.cluster.state_machine.store.commands import DeleteKey, PutKey
from quorate.cluster.state_machine.store.records import Store
from quorate.cluster.state_machine.tasks.commands import Cancel
from quorate.protocol.wire.encoding import decode_stored
from quorate.testing.clock import Clock


class Node:
    """The node of a `MemoryCluster`, which runs on the loop of *portal*."""

    def __init__(self, portal: Portal, replica: Replica, clock: Clock) -> None:
        self._portal = portal
        self._replica = replica
        self._clock = clock

    def now_ms(self) -> int:
        """The time of the cluster's clock."""
        return self._portal.run(self._clock.tick())

    def skip_lease(self) -> None:
        """Let the time pass in which the cluster would notice that a worker has died."""
        self._portal.run(self._skip(self._replica.machine.state.lease_ms))

    def outlasts(self, bucket: str, key: str, write_ids: Iterable[str], seconds: float) -> bool:
        """Whether a key from one of these puts lives longer than *seconds*. If so, skip those."""

        async def outlasts() -> bool:
            now_ms = await self._clock.tick()
            item = self._replica.machine.state.of(Store).find(bucket, key)
            if item is None or item.version != self._version(bucket, key, write_ids):
                return False
            is_longer = now_ms + seconds * 1000 < (item.expires_ms or 0)
            if is_longer:
                await self._skip(round(seconds * 1000))
            return is_longer

        return self._portal.run(outlasts())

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
            if version := self._version(bucket, key, write_ids):
                await self._replica.propose(DeleteKey(bucket, key, if_version=version))

        self._portal.run(expire())

    def _version(self, bucket: str, key: str, write_ids: Iterable[str]) -> int:
        """The newest version that these puts have written, or 0."""
        names = [receipts._name_of(PutKey(bucket, key, b"", "", id_)) for id_ in write_ids]
        periods = self._replica.machine.state.of(Store).receipts.values()
        versions = (period[name].version for period in periods for name in names if name in period)
        return max(versions, default=0)

    async def _skip(self, duration_ms: int) -> None:
        until_ms = await self._clock.tick() + duration_ms
        while await self._clock.skip_towards(until_ms, on_skip=self._renew_locks):
            pass

    def _renew_locks(self, duration_ms: int) -> None:
        """Extend the locks whose holders are alive, as they would. This bypasses the log."""
        store = self._replica.machine.state.of(Store)
        for item in list(store.expiring):
            value = item.payload if isinstance(item.payload, bytes) else None
            if value and locks.is_held_here(decode_stored(value, item.content_type)):
                store.remove(item)
                store.add(replace(item, expires_ms=(item.expires_ms or 0) + duration_ms))
