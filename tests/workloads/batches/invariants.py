"""Checks the size, the tenants, the wait and the failures of batches.

Only which leases form a batch is read from the state. The rest follows from commands and events.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from math import ceil, inf

from quorate.base.values.events import Event
from quorate.base.values.new_task import Batching
from quorate.chaos.simulation.invariants.entries import Finding, Replies
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.model import PENDING
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.scheduling.commands import Offer
from quorate.cluster.state_machine.tasks.commands import Fail
from tests.workloads.lost_workers.suspects import slot_of


class BatchPromises:
    """Tracks the tasks of batch workers, which all use the same batch options for a type."""

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self._batching: dict[str, Batching] = {}  # By type.
        self._workers: set[str] = set()
        self._sizes: dict[str, int] = {}  # Of each task's newest batch.
        self._sizes_max: dict[str, int] = {}  # Of each task's next batch, after one has failed.
        self._attempts: dict[str, int | None] = {}  # Of the tasks whose batch has just failed.
        self._without_retries: set[str] = set()  # The leased tasks that have only one attempt.
        self._gathering_ms: dict[str, int] = {}  # When each task began to wait for a batch.

    def after(self, replies: Replies, events: Sequence[Event]) -> Iterator[Finding]:
        """Check one entry."""
        for command, _ in replies:
            if isinstance(command, Offer) and command.batching:
                self._workers.add(command.worker_id)
                self._batching |= {row[0]: Batching(*row[1:]) for row in command.batching}
        if not self._batching:
            return
        batch_failures = {
            fail.lease_token for fail, _ in replies if isinstance(fail, Fail) and fail.is_of_batch
        }
        batches: dict[int | str, list[Task]] = defaultdict(list)
        for event in events:
            is_shared = event.lease_token in batch_failures or event.error == "timeout"
            yield from self._check_event(event, is_shared=is_shared)
            task = self._machine.state.task(event.task_id or "")
            is_new = event.kind == "leased" and event.worker_id in self._workers
            if is_new and task and task.run and task.run.lease_token == event.lease_token:
                batches[slot_of(self._machine, task.id)].append(task)
        for tasks in batches.values():
            yield from self._check_batch(tasks)
            yield from self._check_early_start(tasks, events)
        yield from self._check_waits(events)

    def _check_event(self, event: Event, *, is_shared: bool) -> Iterator[Finding]:
        """Check and record an event. *is_shared* says that a failure hit the task's whole batch."""
        task = event.task_id or ""
        if event.kind == "leased":
            self._sizes.pop(task, None)
            if self._attempts.pop(task, event.attempt) != event.attempt:
                yield "a failed batch uses no attempt", f"{task} is in attempt {event.attempt}"
        elif event.kind in ("retrying", "failed") and is_shared and self._sizes.get(task, 1) > 1:
            self._sizes_max[task] = ceil(self._sizes[task] / 2)
            self._attempts[task] = event.attempt
            if event.kind == "retrying" and task in self._without_retries:
                yield "an item without retries is not run again", f"{task} is retried"
            if event.kind == "failed" and task not in self._without_retries:
                yield "an item dies only by its own failure", f"{task} failed with its batch"
        if event.kind in ("completed", "failed", "cancelled", "expired", "removed"):
            self._sizes_max.pop(task, None)
            self._attempts.pop(task, None)

    def _check_batch(self, tasks: list[Task]) -> Iterator[Finding]:
        """Check a batch that was just leased, and record its size."""
        batching, ids = self._batching[tasks[0].spec.type], [task.id for task in tasks]
        self._sizes |= dict.fromkeys(ids, len(ids))
        self._without_retries |= {task.id for task in tasks if task.spec.policy.max_attempts == 1}
        if len(ids) > batching.size:
            yield "a batch has at most its size", f"{ids} are one batch"
        if len(ids) > min(self._sizes_max.get(task_id, inf) for task_id in ids):
            yield "a failed batch is halved", f"{ids} are one batch"
        specs = [task.spec for task in tasks]
        groups = {(spec.queue, spec.type, batching.is_per_tenant and spec.tenant) for spec in specs}
        if len(groups) > 1:
            yield "a batch has one queue, type and, if asked, tenant", f"{ids} are one batch"

    def _check_early_start(self, tasks: list[Task], events: Sequence[Event]) -> Iterator[Finding]:
        """A new item that has no others of its type and queue must not start at once."""
        first = tasks[0]
        is_new = [event.kind for event in events] == ["submitted", "leased"]
        is_immediate = is_new and first.id == events[0].task_id
        if is_immediate and not first.spec.queue_record.by_status[PENDING]:
            yield "an item waits for its batch to fill", f"{first.id} has started at once"

    def _check_waits(self, events: Sequence[Event]) -> Iterator[Finding]:
        """Update and check how long each task has gathered. Any event restarts its task's wait."""
        now_ms, before = self._machine.wall_time_ms, self._gathering_ms
        for event in events:
            before.pop(event.task_id or "", None)
        self._gathering_ms = {}
        for task in self._machine.state.ready.gathering.by_deadline:
            since_ms = self._gathering_ms[task.id] = before.get(task.id, now_ms)
            if now_ms - since_ms > self._batching[task.spec.type].wait_ms:
                yield "an item gathers for its wait at most", f"{task.id} does since {since_ms}"
