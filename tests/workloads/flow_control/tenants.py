"""Checks round-robin fairness: no tenant starts two tasks while another tenant waits.

The check covers only queues with default settings. Tasks with keys or limits do not count as
waiting, because the key or the limit may be what delays them. Neither does a schedule's task with a
timeout, whose retry may wait for its own earlier run. Nor does a task with steps, which needs a
suitable worker. Under a disk quota, a tenant that uses `notify` may wait for space instead of its
turn. The check is valid only if every worker can run every other task.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from quorate.base.values.events import Event
from quorate.chaos.checkers.events import KEEPS_STATUS, shows_steps
from quorate.chaos.simulation.invariants.entries import Finding, Replies
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.records.settings import NO_SETTINGS
from quorate.cluster.state_machine.scheduling.commands import Offer
from quorate.cluster.state_machine.tasks.last_attempts import sole_tail
from tests.workloads.crowds import tagged_fleet


class _Task(NamedTuple):
    queue: str
    tenant: str | None
    is_free: bool  # True if no key, limit or earlier run can hold the task back.


class TenantTurns:
    """Tracks the waiting tasks of each tenant."""

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self._tasks: dict[str, _Task] = {}
        self._waiting: defaultdict[tuple[str, str | None], set[str]] = defaultdict(set)
        # For each queue and waiting tenant: the tenants that started a task during the wait.
        self._passed_by: defaultdict[tuple[str, str | None], list[str | None]] = defaultdict(list)
        self._notifying: set[tuple[str, str | None]] = set()
        self._has_batches = False

    def after(self, replies: Replies, events: Sequence[Event]) -> Iterator[Finding]:
        """Check one entry."""
        self._has_batches |= any(isinstance(sent, Offer) and sent.batching for sent, _ in replies)
        if self._has_batches:
            return  # This check counts each lease as a turn, so it cannot judge batches.
        # The state shows only the queues' newest settings. A task that started before the settings
        # changed may have started under other settings, such as weights, so it is not checked.
        offsets = (event.offset for event in events if event.kind == "queue_changed")
        changed = max(offsets, default=-1)  # The offset of the last such event, or -1 for none.
        if changed >= 0:
            self._passed_by.clear()
        for event in events:
            if event.kind == "submitted":
                self._note_submission(event)
            task = self._tasks.get(event.task_id or "")
            if task is None or event.task_id is None:
                continue
            if shows_steps(event):
                task = self._tasks[event.task_id] = task._replace(is_free=False)
            if event.kind in KEEPS_STATUS:
                continue
            # A task whose worker was lost must run alone on a worker, so it may start out of order.
            # So may a last attempt that avoids a worker. Such a start still counts as a turn.
            is_picky = self._is_picky(event.task_id)
            if event.kind == "leased":
                self._passed_by.pop((task.queue, task.tenant), None)
                if not is_picky and event.offset > changed:
                    yield from self._check_start(task)
            is_waiting = event.status == "pending" and event.kind != "removed"
            if is_waiting and task.is_free and not is_picky:
                self._waiting[task.queue, task.tenant].add(event.task_id)
            else:
                self._leave(event.task_id, task)
            if event.kind == "removed":
                del self._tasks[event.task_id]

    def _note_submission(self, event: Event) -> None:
        task = self._machine.state.task(event.task_id or "")
        if task is None:
            return  # The task was submitted and removed by the same log entry.
        if task.spec.notify is not None:
            self._notifying.add((task.spec.queue, task.spec.tenant))
        has_key = task.extras is not None and task.extras.key is not None
        may_overrun = task.spec.schedule is not None and task.spec.policy.timeout_ms is not None
        is_free = not (has_key or task.spec.limits or may_overrun)
        self._tasks[task.id] = _Task(task.spec.queue, task.spec.tenant, is_free)

    def _is_picky(self, task_id: str) -> bool:
        task = self._machine.state.task(task_id)
        if task is None or task.run is None:
            return False
        return task.run.is_suspect or sole_tail(task) is not None

    def _leave(self, task_id: str, task: _Task) -> None:
        key = task.queue, task.tenant
        self._waiting[key].discard(task_id)
        if not self._waiting[key]:
            self._passed_by.pop(key, None)

    def _could_any_start(self, name: str) -> bool:
        """Whether each waiting task of a queue could have started in place of the one that did."""
        queue = self._machine.state.tables.queues.by_name.get(name)
        return queue is not None and queue.settings == NO_SETTINGS and name != tagged_fleet.QUEUE

    def _check_start(self, task: _Task) -> Iterator[Finding]:
        """Record the start as passing each waiting tenant, and report a second pass."""
        if not self._could_any_start(task.queue):
            self._passed_by.clear()
            return
        for (name, tenant), waiting in self._waiting.items():
            if name != task.queue or tenant == task.tenant or not waiting:
                continue
            if self._machine.state.disk.quotas and (name, tenant) in self._notifying:
                continue
            passed_by = self._passed_by[name, tenant]
            if task.tenant in passed_by:
                yield "tenants take turns", f"{task.tenant} started two tasks while {tenant} waits"
            passed_by.append(task.tenant)


class QueueTurns(TenantTurns):
    """Checks the queues of `RoundRobinFleet`, as if they were the tenants of one queue.

    A queue may be the last of one round and the first of the next, so two starts are allowed.
    """

    def _note_submission(self, event: Event) -> None:
        if event.task_id and event.queue in tagged_fleet.ROUND_ROBIN_QUEUES:
            self._tasks[event.task_id] = _Task(queue="", tenant=event.queue, is_free=True)

    def _check_start(self, task: _Task) -> Iterator[Finding]:
        for (name, tenant), waiting in self._waiting.items():
            if waiting and tenant != task.tenant:
                passed_by = self._passed_by[name, tenant]
                passed_by.append(task.tenant)
                if passed_by.count(task.tenant) > 2:
                    yield "queues take turns", f"{task.tenant} started three while {tenant} waits"


class TaggedTurns(TenantTurns):
    """Checks the queue of `TaggedFleet` instead, while each tag has a worker with a free slot."""

    _was_staffed = _is_checked = False

    def after(self, replies: Replies, events: Sequence[Event]) -> Iterator[Finding]:
        """Check one entry. With several commands, a worker may have been missing in between."""
        groups = self._machine.state.groups.by_queue.get(tagged_fleet.QUEUE, ())
        free = [group for group in groups if group.available.first and not group.node.is_suspended]
        is_staffed = {tag for group in free for tag in group.tags} >= set(tagged_fleet.TAGS)
        self._is_checked = len(replies) == 1 and is_staffed and self._was_staffed
        self._was_staffed = is_staffed
        tagged = [event for event in events if event.queue == tagged_fleet.QUEUE]
        return super().after(replies, tagged)

    def _could_any_start(self, name: str) -> bool:
        return self._is_checked and name == tagged_fleet.QUEUE
