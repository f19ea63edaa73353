"""Checks the replies to submissions: which of them are duplicates, and of which task.

The workload `flow_control` checks the opposite for unique tasks: that no duplicate is added.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from quorate.base.values.events import Event
from quorate.base.values.new_task import NO_EXTRAS, Idempotency, NewTask
from quorate.chaos.simulation.invariants.entries import Finding, Replies
from quorate.cluster.state_machine.archive.records import Archive
from quorate.cluster.state_machine.commands import Refusal, Refused, Tick
from quorate.cluster.state_machine.idempotency.records import Keys
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.maintenance.records import Maintenance
from quorate.cluster.state_machine.model import FINAL
from quorate.cluster.state_machine.tasks.commands import (
    SetKeyRetention,
    Submit,
    Submitted,
    SubmittedTask,
)

# An idempotency key, and the queues that its submitter sees. In the simulation, submitters that
# share a key see the same queues or no common one.
_Key = tuple[str, tuple[str, ...] | None]

DAY_MS = 86_400_000


class _FirstUse(NamedTuple):
    """The first submission with an idempotency key."""

    body: bytes
    task_id: str
    wall_ms: int


class DuplicatePromises:
    """Tracks the idempotency keys, and the tasks of which a submission may be a duplicate."""

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self._keys: dict[_Key, _FirstUse] = {}  # Oldest first.
        self._retention_ms = DAY_MS
        self._expired_ms = -1  # Older keys had expired when the retention last changed.
        # How many of the oldest keys have left the memory for the archive. It is recomputed after
        # each entry, and may be negative in between.
        self._archived = 0
        # The tenant of each task that was added, by id.
        self._tenants: dict[str, str | None] = {}
        self._types: dict[str, str] = {}
        self._data: dict[str, bytes] = {}  # Only of unique tasks.
        self._queues: dict[str, str | None] = {}
        self._withdrawn: set[str] = set()  # Those of them that are cancelled or deleted.
        self._purged: set[str] = set()  # Those that were deleted before they had ended.
        self._cancelling: set[str] = set()  # Running tasks that were asked to cancel.

    def after(self, replies: Replies, events: Sequence[Event]) -> Iterator[Finding]:
        """Check one entry."""
        # The order of events and commands within the entry is not known, so a task that has an
        # event in it may not have been withdrawn when a submission arrived.
        self._withdrawn -= {event.task_id for event in events}
        self._purged -= {event.task_id for event in events}
        for command, reply in replies:
            if isinstance(command, SetKeyRetention):
                self._expired_ms = self._kept_since_ms()
                self._retention_ms = command.retention_ms
            elif isinstance(command, Tick):
                self._forget_keys()
            elif isinstance(command, Submit):
                self._forget_keys(only_archived=True)
                yield from self._submitted(command, reply)
        for event in events:
            self._note_event(event)
        self._forget_keys()
        state = self._machine.state
        self._archived = len(self._keys) - len(state.of(Keys)) if state.of(Archive).keys else 0

    def _submitted(self, command: Submit, reply: Submitted | Refused) -> Iterator[Finding]:
        if isinstance(reply, Refused):
            if reply.refusal is Refusal.IDEMPOTENCY_CONFLICT and not self._is_conflict(command):
                yield "one key, one task", f"{reply.detail}, but none of these keys conflicts"
            return
        for task, submitted in zip(command.tasks, reply.tasks, strict=True):
            if not submitted.is_duplicate:
                self._tenants[task.id] = task.spec.tenant
                self._types[task.id] = task.spec.type
                if task.extras and task.extras.unique:
                    self._data[task.id] = task.payload
            elif submitted.task_id != task.id and submitted.task_id in self._queues:
                yield from self._check_duplicate(task, submitted.task_id, command.visible)
            if task.idempotency is not None:
                yield from self._check_key(task, task.idempotency, submitted, command.visible)

    def _check_duplicate(
        self, task: NewTask, earlier: str, visible: tuple[str, ...] | None
    ) -> Iterator[Finding]:
        """Check that *task* may count as a duplicate of the task *earlier*."""
        what = f"{task.id} was answered with {earlier}"
        if visible is not None and self._queues[earlier] not in visible:
            yield "names match only in visible queues", f"{what} of {self._queues[earlier]}"
        extras = task.extras or NO_EXTRAS
        unique = extras.unique
        if unique is None or task.idempotency is not None:
            return
        if unique.in_queue and self._tenants[earlier] != task.spec.tenant:
            yield "tasks of different tenants are no duplicates", what
        owner = self._types[earlier], self._tenants[earlier]
        is_alike = owner == (task.spec.type, task.spec.tenant)
        if not (unique.in_queue or is_alike):
            yield "a unique key counts within one type and tenant", what
        if extras.origin == earlier and not unique.period_ms:
            has_other_data = self._data.get(earlier, task.payload) != task.payload
            if task.delay_ms or has_other_data:
                yield "a unique task can submit its next run", what
        if earlier in self._withdrawn:
            yield "a cancelled or deleted task has no duplicates", what

    def _check_key(
        self,
        task: NewTask,
        idempotency: Idempotency,
        submitted: SubmittedTask,
        visible: tuple[str, ...] | None,
    ) -> Iterator[Finding]:
        """Record a key's first use, and check that later uses have the same body and task id."""
        key, body = idempotency
        now = _FirstUse(body, submitted.task_id, self._machine.wall_time_ms)
        first = self._keys.setdefault((key, visible), now)
        is_unique = task.extras is not None and task.extras.unique is not None
        if first is now and submitted.task_id != task.id and not is_unique:
            yield "a key matches only while it is kept", f"{key!r} returned {submitted.task_id}"
        if first is not now and submitted.task_id in self._purged:
            yield "a deleted task's key is refused", f"{key!r} returned {submitted.task_id}"
        if (first.body, first.task_id) != (now.body, now.task_id):
            later = f"a later submission with body {body!r} returned task {submitted.task_id}"
            yield "one key, one task", f"key {key!r} was first used for {first}, but {later}"

    def _is_conflict(self, command: Submit) -> bool:
        """Whether a key in *command* had another body, earlier or in the same command."""
        bodies = {
            key: first.body for (key, by), first in self._keys.items() if by == command.visible
        }
        keyed = [task.idempotency for task in command.tasks if task.idempotency is not None]
        return any(bodies.setdefault(key, body) != body for key, body in keyed)

    def _note_event(self, event: Event) -> None:
        task_id = event.task_id
        if task_id is None or task_id not in self._tenants:
            return
        self._queues[task_id] = event.queue
        # Completed and expired tasks may also be removed by their retention.
        is_deleted = event.kind == "removed" and event.status not in ("completed", "expired")
        if event.kind != "removed":
            self._purged.discard(task_id)
        elif event.status not in FINAL:
            self._purged.add(task_id)
        if event.kind == "cancel_requested":
            self._cancelling.add(task_id)
        elif event.kind in ("completed", "failed", "cancelled", "expired", "removed"):
            self._cancelling.discard(task_id)
        if event.kind == "cancelled" or is_deleted or task_id in self._cancelling:
            self._withdrawn.add(task_id)
        else:
            self._withdrawn.discard(task_id)

    def _kept_since_ms(self) -> int:
        return max(self._expired_ms, self._machine.wall_time_ms - self._retention_ms)

    def _forget_keys(self, *, only_archived: bool = False) -> None:
        """Forget old keys, by the state machine's clock even if that is wrong.

        An expired key that is still in memory matches until the timers remove it.
        """
        since_ms = self._kept_since_ms()
        state = self._machine.state
        while self._keys and (self._archived > 0 or not only_archived):
            key, first = next(iter(self._keys.items()))
            # An entry whose work budget is used up leaves some old keys to the next one.
            is_postponed = not state.units_left or state.of(Maintenance).mode is not None
            is_still_stored = is_postponed and len(self._keys) <= len(state.of(Keys))
            if first.wall_ms > since_ms or (is_still_stored and not only_archived):
                return
            del self._keys[key]
            self._archived -= 1
