"""The idempotency keys as a part of the state."""

from __future__ import annotations

from quorate.cluster.state_machine.idempotency.records import (
    REMEMBERED_MS,
    DeletedTasks,
    KeyRecord,
    Keys,
)
from quorate.cluster.state_machine.parts import (
    Clock,
    Contents,
    Loading,
    Part,
    Row,
    Section,
    Timer,
    batches,
)
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.state import State


def _dump_retention(state: State) -> Contents:
    keys = state.of(Keys)
    if keys.retention_ms != REMEMBERED_MS or keys.expired_ms >= 0:
        yield keys.retention_ms, keys.expired_ms


def _load_retention(loading: Loading, retention_ms: int, expired_ms: int) -> None:
    keys = loading.state.of(Keys)
    keys.retention_ms, keys.expired_ms = retention_ms, expired_ms


def _dump_keys(state: State) -> Contents:
    return batches(key.plain for key in state.of(Keys))


def _load_keys(loading: Loading, *rows: Row) -> None:
    for row in rows:
        key = KeyRecord.of_plain(row)
        loading.state.of(Keys).add(key._replace(queue=loading.intern(key.queue)))


def _next_ms(state: State) -> int | None:
    keys = state.of(Keys)
    return keys.next_ms() if keys.in_order else None


def _forget_due(state: State) -> bool:
    keys = state.of(Keys)
    if not keys.in_order or keys.forget_due(state.now.wall_ms) is None:
        return False
    state.bytes_used -= sizes.KEY_BYTES
    return True


def _dump_deleted(state: State) -> Contents:
    deleted = state.of(DeletedTasks)
    if not deleted.by_id and deleted.forgotten_ms >= 0:
        yield (deleted.forgotten_ms,)
    for rows in batches(deleted.by_id.items()):
        yield deleted.forgotten_ms, *rows


def _load_deleted(loading: Loading, forgotten_ms: int, *rows: Row) -> None:
    deleted = loading.state.of(DeletedTasks)
    deleted.forgotten_ms = forgotten_ms
    deleted.by_id.update(rows)


IDEMPOTENCY_KEYS = Part(
    records=Keys,
    sections=(
        Section("key_retention", _dump_retention, _load_retention),
        Section("keys", _dump_keys, _load_keys),
    ),
    free=None,
    timers=(Timer(Clock.WALL, _next_ms, _forget_due),),
)
DELETED_TASKS = Part(
    records=DeletedTasks,
    sections=(Section("deleted_tasks", _dump_deleted, _load_deleted),),
    free=None,
)
