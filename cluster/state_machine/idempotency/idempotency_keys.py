"""Finds and stores the idempotency keys of submissions.

Since state machine version 4, a key matches only in the queues that the submitter may see
(*visible*). A record from an older version has no queue, so the queue is taken from its task. If
that task is no longer stored, the record matches only a submission with the same body, unless the
submitter may see all queues.
"""

from __future__ import annotations

from quorate.base.values.new_task import Idempotency, NewTask, is_same_body
from quorate.base.values.rule_versions import DUPLICATE_SCOPES_FROM, KEY_RETENTION_FROM
from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.commands import Noted, Refusal, Refused
from quorate.cluster.state_machine.descriptions import all_fields
from quorate.cluster.state_machine.idempotency.records import (
    KEYS_MAX,
    DeletedTasks,
    KeyRecord,
    Keys,
    slot_of,
)
from quorate.cluster.state_machine.memory import quota
from quorate.cluster.state_machine.queue_patterns import Patterns, matches
from quorate.cluster.state_machine.registry import UPKEEP, handles
from quorate.cluster.state_machine.scope import all_queues
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks.commands import SetKeyRetention


@handles(
    SetKeyRetention,
    code=39,
    since=KEY_RETENTION_FROM,
    traffic=UPKEEP,
    scope=all_queues,
    describe=all_fields,
)
def set_key_retention(state: State, command: SetKeyRetention) -> Noted:
    """Set how long idempotency keys are kept. Keys that are older are then removed."""
    is_set = state.of(Keys).retention_ms == command.retention_ms
    if is_set or state.machine_version < KEY_RETENTION_FROM:
        return Noted(is_news=False)
    state.of(Keys).set_retention(command.retention_ms, state.now.wall_ms)
    return Noted(is_news=True)


def find_key(state: State, idempotency: Idempotency, visible: Patterns) -> KeyRecord | None:
    """The record of an idempotency key. Of several, one with the same body is chosen."""
    found = None
    for record in lookups.known_keys(state, slot_of(idempotency.key)):
        is_same = is_same_body(record.body, idempotency.body)
        if visible is not None:
            queue = record.queue or _queue_of(state, record.task_id)
            is_match = is_same if queue is None else matches(visible, queue)
            if not is_match:
                continue
        if is_same or found is None:
            found = record
    return found


def remember_key(state: State, new: NewTask, task_id: str, idempotency: Idempotency) -> None:
    """Store the idempotency key of the submission *new*, whose reply names the task *task_id*."""
    spec = new.spec
    queue: str | None = None
    if new.extras is not None and new.extras.debounce is not None:
        # The task may have been removed, and a task of a hidden queue may have its id now.
        queue = spec.queue
    elif state.machine_version >= DUPLICATE_SCOPES_FROM:
        queue = _queue_of(state, task_id) or spec.queue
    slot = slot_of(idempotency.key)
    state.of(Keys).add(KeyRecord(slot, idempotency.body, task_id, state.now.wall_ms, queue))


def refuse_more(state: State, count: int) -> Refused | None:
    """A refusal unless *count* more keys can be stored."""
    if len(state.of(Keys)) + count <= KEYS_MAX:
        return None
    advice = "try again later, or without one"
    if state.machine_version >= KEY_RETENTION_FROM:
        advice += f", or {quota.shorter_retention(state)}"
    return Refused(
        Refusal.IDEMPOTENCY_FULL,
        f"{KEYS_MAX} idempotency keys are remembered, which is the limit: {advice}",
        ("keys_full", KEYS_MAX),
    )


def refuse_deleted(state: State, record: KeyRecord) -> Refused | None:
    """A refusal if the task of this key was deleted. The task must have been looked up."""
    deleted = state.of(DeletedTasks)
    deleted_ms = deleted.by_id.get(record.task_id, deleted.forgotten_ms)
    if deleted_ms < record.created_ms or lookups.known_task(state, record.task_id) is not None:
        return None
    how = "was deleted before it completed"
    if record.task_id not in deleted.by_id:
        how = "is gone, and may have been deleted before it completed"
    return Refused(
        Refusal.TASK_DELETED,
        f"the idempotency key belongs to task {record.task_id}, which {how}: to run it again, use"
        " another key",
    )


def _queue_of(state: State, task_id: str) -> str | None:
    task = lookups.known_task(state, task_id)
    return None if task is None else task.spec.queue
