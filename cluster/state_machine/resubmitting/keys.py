"""Copies the idempotency keys and the `unique` of a backup's tasks, and finds their twins.

A submission cannot carry these, because a backup has only their digests. A *twin* is a task of this
cluster that has the same queue and key, but another id.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, ClassVar, Final, NamedTuple

from quorate.base.values.new_task import NO_EXTRAS, NewTask, TaskSpec, Unique, UniqueAmong
from quorate.base.values.rule_versions import RESUBMIT_FROM, SCOPED_KEYS_FROM
from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.archive.terms import KEY_PREFIX
from quorate.cluster.state_machine.commands import Command, Refused
from quorate.cluster.state_machine.idempotency import idempotency_keys
from quorate.cluster.state_machine.idempotency.records import KeyRecord, Keys
from quorate.cluster.state_machine.memory import quota
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.tasks import Task, tenant_of
from quorate.cluster.state_machine.registry import SUBMISSION, handles
from quorate.cluster.state_machine.scope import Scope, UsesQueue
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.unique import duplicates
from quorate.cluster.state_machine.unique.records import (
    RecentSubmission,
    UniqueTasks,
)

_KEY_BYTES_MAX: Final = sizes.KEY_BYTES + sizes.EXTRAS_BYTES + sizes.UNIQUE_BYTES


class SavedKey(NamedTuple):
    """The idempotency key of a task or, if *slot* is empty, the task's option `unique`."""

    task_id: str
    queue: str
    digest: bytes  # `KeyRecord.body` or `Unique.digest`.
    slot: str = ""
    tenant: str | None = None
    among: str = "unfinished"
    period_ms: int = 0
    in_queue: bool = True
    left_ms: int = 0  # What is left of the period.

    @classmethod
    def of_plain(cls, values: tuple[Any, ...]) -> SavedKey:
        """Build the record from unpacked *values*."""
        return cls(*values)


@dataclass(frozen=True, slots=True)
class CopyKeys(Command[tuple[str, ...] | Refused]):
    """Store the keys that are new. The reply has the id of each key's task, or "" for a new key."""

    op: ClassVar[str] = "copy_keys"
    keys: tuple[SavedKey, ...]
    is_dry_run: bool = False
    # The type of each key's task, if any is a `unique_key`. `tenant` may then be a derived one.
    types: tuple[str, ...] = field(default=(), metadata={"since": SCOPED_KEYS_FROM})


def _scope(command: CopyKeys) -> Scope:
    return tuple([UsesQueue(key.queue) for key in command.keys])


def _described(command: CopyKeys) -> dict[str, Any]:
    return {"keys": len(command.keys), "dry_run": command.is_dry_run}


@handles(
    CopyKeys, code=81, since=RESUBMIT_FROM, traffic=SUBMISSION, scope=_scope, describe=_described
)
def copy_keys(state: State, command: CopyKeys) -> tuple[str, ...] | Refused:
    """Store the new keys. An idempotency key may arrive before its task, but `unique` must not.

    Refused: IDEMPOTENCY_FULL and CLUSTER_FULL.
    """
    lookups.require(state, [KEY_PREFIX + key.slot for key in command.keys if key.slot])
    typed = list(zip(command.keys, command.types or ("",) * len(command.keys), strict=True))
    owners = tuple([_owner(state, key, type_) for key, type_ in typed])
    if command.is_dry_run:
        return owners
    count = owners.count("")
    # With `later`, the claim only checks for space. The loop counts the memory that it uses.
    refused = idempotency_keys.refuse_more(state, count) or quota.claim(
        state, [], keys=0, later=count * _KEY_BYTES_MAX
    )
    if refused is not None:
        return refused
    for key, type_ in typed:
        if _owner(state, key, type_):  # Ask again: the command may have the same key twice.
            continue
        if key.slot:
            now_ms = state.now.wall_ms
            state.of(Keys).add(KeyRecord(key.slot, key.digest, key.task_id, now_ms, key.queue))
            state.bytes_used += sizes.KEY_BYTES
        else:
            _add_unique(state, key, type_)
    return owners


def _owner(state: State, key: SavedKey, type_: str) -> str:
    """The id of the task that has *key* in this cluster, or "" if there is none."""
    if not key.slot:
        new, unique = _unique_of(key, type_)
        return duplicates.find_equal(state, new, unique, (key.queue,)) or ""
    for known in lookups.known_keys(state, key.slot):
        if known.queue == key.queue or (known.queue is None and known.body == key.digest):
            return known.task_id
    return ""


def _unique_of(key: SavedKey, type_: str) -> tuple[NewTask, Unique]:
    unique = Unique(key.digest, UniqueAmong(key.among), key.period_ms, key.in_queue)
    spec = TaskSpec(type_, "", queue=key.queue, tenant=key.tenant)
    return NewTask(key.task_id, b"", spec), unique


def _add_unique(state: State, key: SavedKey, type_: str) -> None:
    new, unique = _unique_of(key, type_)
    task, created_ms = state.task(key.task_id), state.now.wall_ms
    if task is not None and task.spec.queue == key.queue:
        is_scoped = duplicates.is_scoped(state, new, unique)
        if (tenant_of(task) if is_scoped else task.spec.tenant) == key.tenant:
            created_ms = task.created.wall_ms
            _make_unique(state, task, unique)
    if key.left_ms:
        index = state.of(UniqueTasks)
        name, scope = duplicates.period_of(state, new, unique)
        if index.find(name, scope) is None:
            state.bytes_used += sizes.KEY_BYTES
        until_ms = state.now.wall_ms + key.left_ms
        index.remember(RecentSubmission(name, key.task_id, created_ms, until_ms, scope))


def _make_unique(state: State, task: Task, unique: Unique) -> None:
    extras = task.extras or NO_EXTRAS
    if task.status.is_final or extras.unique or extras.debounce or extras.parent:
        return
    before = 0 if task.extras is None else sizes.extras_bytes(extras)
    task.extras = extras._replace(unique=unique)
    state.bytes_used += sizes.extras_bytes(task.extras) - before
    state.of(UniqueTasks).opened(task)
