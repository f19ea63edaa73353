"""Copies the keys of a backup to a cluster, and finds the backup's tasks under other ids.

A *twin* is a task of the cluster that has another id than a task of the backup, but the same
idempotency key, `unique` digest or occurrence of a schedule. Submitting both would repeat the work.

The call `copy_keys` answers with the task that owns each key in the cluster. So every method that
sends keys also discovers twins, and a dry run of that call serves as the search.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator
from itertools import islice

import msgspec

from quorate.base.values.new_task import DIGEST_BYTES, NO_EXTRAS
from quorate.client.client import Client
from quorate.cluster.state_machine import calendar
from quorate.cluster.state_machine.archive import blocks, lookups
from quorate.cluster.state_machine.archive.records import KEYS, Archive
from quorate.cluster.state_machine.idempotency.records import KeyRecord, Keys
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.records.tasks import Task, tenant_of
from quorate.cluster.state_machine.resubmitting.exporting import RECORDS_MAX
from quorate.cluster.state_machine.resubmitting.keys import SavedKey
from quorate.cluster.state_machine.state import State
from quorate.protocol.wire.ids import wall_ms
from quorate.protocol.wire.timestamps import format_ms

SETTLED = (TaskStatus.COMPLETED, TaskStatus.CANCELLED)  # Such a task must not run again.


class Twins:
    """The twins that have been found so far."""

    def __init__(self, client: Client, state: State) -> None:
        self.ids: dict[str, str] = {}  # The twin's id, by the task's id in the backup.
        self.remembered: set[str] = set()  # The tasks whose keys the cluster already has.
        self._client = client
        self._state = state
        # The ids of the cluster's runs, by schedule and `run_at`. Each schedule is read once.
        self._occurrences: dict[str, dict[str | None, str]] = {}
        # The idempotency keys that had not expired at the time of the backup, by task id.
        self._keys: dict[str, list[KeyRecord]] = defaultdict(list)
        for key in _all_keys(state):
            if state.of(Keys).expiry_ms(key.created_ms) > state.now.wall_ms:
                self._keys[key.task_id].append(key)

    def id_here(self, task_id: str) -> str:
        """The id by which the cluster knows this task."""
        return self.ids.get(task_id, task_id)

    async def find(self, tasks: list[Task]) -> None:
        """Add the twins of *tasks* to `ids`."""
        await self.copy_unique(tasks, is_dry_run=True)
        await self._send(self._idempotency_keys(tasks), is_dry_run=True)
        for task in tasks:
            if task.spec.schedule is not None and not task.spec.is_child:
                await self._find_occurrence(task, task.spec.schedule)

    async def copy_keys(self, tasks: list[Task]) -> None:
        """Reserve the idempotency keys for *tasks*. This too adds to `ids`."""
        await self._send(self._idempotency_keys(tasks))

    async def copy_unique(self, tasks: list[Task], *, is_dry_run: bool = False) -> None:
        """Make *tasks* unique again, after their submission."""
        keys = list(self._unique_keys(tasks))
        if all(key.in_queue for key in keys):
            await self._send(keys, is_dry_run=is_dry_run)
            return
        by_id = {task.id: task for task in tasks}
        keys = [k if k.in_queue else k._replace(tenant=tenant_of(by_id[k.task_id])) for k in keys]
        types = {task.id: task.spec.type for task in tasks}
        await self._send(keys, is_dry_run=is_dry_run, types=types)

    async def copy_keys_of_removed(self, queues: Iterable[str], *, is_dry_run: bool) -> list[str]:
        """Copy the keys that have outlived their tasks in the backup. Return the twins' ids."""
        chosen = set(queues)
        orphans = [
            SavedKey(task_id, key.queue, _digest_of(key), key.slot)
            for task_id, keys in self._keys.items()
            for key in keys
            if key.queue and key.queue in chosen and self._is_current(key)
            if self._state.answer(lookups.read_task, task_id, {}) is None
        ]
        await self._send(orphans, is_dry_run=is_dry_run)
        twin_ids = (self.ids[key.task_id] for key in orphans if key.task_id in self.ids)
        return list(dict.fromkeys(twin_ids))

    def queues(self) -> set[str]:
        """The queues that have keys."""
        return {key.queue for keys in self._keys.values() for key in keys if key.queue}

    async def _send(
        self,
        keys: Iterable[SavedKey],
        *,
        is_dry_run: bool = False,
        types: dict[str, str] | None = None,
    ) -> None:
        """Copy the keys, and update `ids` and `remembered` from their owners in the cluster."""
        rest = iter(keys)
        while batch := list(islice(rest, RECORDS_MAX)):
            body = {"keys": msgspec.msgpack.encode(batch), "dry_run": is_dry_run}
            if types is not None:
                body["types"] = [types[key.task_id] for key in batch]
            owners = (await self._client.call("copy_keys", body))["task_ids"]
            for key, owner in zip(batch, owners, strict=True):
                self._record_twin(key.task_id, owner)
                if owner == key.task_id:
                    self.remembered.add(owner)

    def _record_twin(self, task_id: str, other: str | None) -> None:
        """Record *other* as the twin of *task_id*, unless the backup has both tasks."""
        if other and self._state.answer(lookups.read_task, other, {}) is None:
            self.ids[task_id] = other

    async def _find_occurrence(self, task: Task, name: str) -> None:
        if name not in self._occurrences:
            runs = self._client.tasks(schedule=name)
            self._occurrences[name] = {run["run_at"]: run["id"] async for run in runs}
        time = format_ms(calendar.run_date_ms(self._state, task) or 0)
        self._record_twin(task.id, self._occurrences[name].get(time))

    def _idempotency_keys(self, tasks: list[Task]) -> Iterator[SavedKey]:
        for task in tasks:
            for key in self._keys.get(task.id, ()):
                # A task that may still run gets its key back even if that has expired by now.
                if task.status not in SETTLED or self._is_current(key):
                    yield SavedKey(task.id, task.spec.queue, _digest_of(key), key.slot)

    def _is_current(self, key: KeyRecord) -> bool:
        """Whether the key is still unexpired now, and not only at the time of the backup."""
        return self._left_ms(self._state.of(Keys).expiry_ms(key.created_ms)) > 0

    def _left_ms(self, until_ms: int) -> int:
        """The time from now until *until_ms*, which is by the backup's clock; 0 if it is past."""
        return max(0, calendar.date_ms(self._state, until_ms) - wall_ms())

    def _unique_keys(self, tasks: list[Task]) -> Iterator[SavedKey]:
        """Yield the `unique` keys of *tasks* that would still block an equal task."""
        for task in tasks:
            unique, spec = (task.extras or NO_EXTRAS).unique, task.spec
            if unique is None or task.status is TaskStatus.CANCELLED:
                continue
            digest, among, period_ms, in_queue = unique
            left_ms = min(period_ms, self._left_ms(task.created.wall_ms + period_ms))
            # A key blocks until its period is over or, without one, at most until its task ends.
            still_blocks = left_ms > 0 if period_ms else not task.status.is_final
            if still_blocks:
                yield SavedKey(
                    task.id,
                    spec.queue,
                    digest,
                    tenant=spec.tenant,
                    among=among.value,
                    period_ms=period_ms,
                    in_queue=in_queue,
                    left_ms=left_ms,
                )


def _digest_of(key: KeyRecord) -> bytes:
    """Return only the digest of the whole body, because `copy_keys` takes no second one."""
    return key.body[:DIGEST_BYTES]


def _all_keys(state: State) -> Iterator[KeyRecord]:
    for block in state.of(Archive).blocks.values():
        if block.section == KEYS:
            rows = enumerate(state.answer(blocks.read, block, {}).rows)
            yield from (lookups.key_of_row(row) for at, row in rows if block.has(at))
    yield from state.of(Keys)
