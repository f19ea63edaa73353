"""Checks that the events of the log respect limits, ordering keys and task uniqueness.

The checker tracks the options of each task, the limits and the queue settings. It uses only simple
lists and scans, so it does not depend on the data structures of the state machine's scheduler.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import takewhile
from typing import Any, NamedTuple

from quorate.base.values.events import Event
from quorate.base.values.new_task import NO_EXTRAS, TaskSpec, Unique, UniqueAmong
from quorate.chaos.checkers.events import KEEPS_STATUS, shows_steps
from quorate.chaos.simulation.invariants.entries import Finding, Replies
from quorate.cluster.state_machine.commands import Command
from quorate.cluster.state_machine.flow_control.commands import (
    DeleteLimit,
    SetLimit,
    SetQueue,
    SettingsChanged,
)
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.records.settings import (
    NO_SETTINGS,
    LimitSettings,
    QueueSettings,
    Rate,
)
from quorate.cluster.state_machine.records.steps import RETRIED
from quorate.cluster.state_machine.records.tasks import steps_of
from tests.workloads.overruns import Overruns

_ENDS = ("completed", "failed", "cancelled", "expired", "removed")


class _Submitted(NamedTuple):
    """The options with which a task was submitted."""

    id: str
    spec: TaskSpec
    key: str | None
    unique: Unique | None

    @property
    def identity(self) -> tuple[object, ...] | None:
        """Unique tasks with the same identity are equal for every submitter."""
        if self.unique is None:
            return None
        type_ = None if self.unique.in_queue else self.spec.type
        return self.spec.queue, self.unique.digest, type_, self.spec.tenant


class _Share(NamedTuple):
    """How many units of a limit a task uses, and how many the limit allows."""

    # Identifies the limit by its kind (`queue`, `tenant` or `limit`) and its name. If the limit
    # applies to each tenant separately, the tuple also includes the tenant.
    limit: tuple[str | None, ...]
    units: int
    concurrency: int | None
    rate: Rate | None


class FlowPromises:
    """Tracks every task until it is removed, and checks each submission and each start."""

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine  # The caller applies the log entries to this state machine.
        self._tasks: dict[str, _Submitted] = {}
        # For each queue and key, the tasks that are due and unfinished, in order.
        self._lines: defaultdict[tuple[str, str], list[str]] = defaultdict(list)
        self._running: dict[str, _Submitted] = {}
        self._late_runs = Overruns()
        self._timed_out: dict[int | None, _Submitted] = {}  # The task of each overrun, by token.
        # The ids of unfinished unique tasks, by identity.
        self._unfinished: defaultdict[object, list[str]] = defaultdict(list)
        # Which task was last submitted and when, by identity. Only for tasks that must be unique
        # within a time period.
        self._recent: dict[object, tuple[str, int]] = {}
        self._cancelling: set[str] = set()  # A retry may keep the request of a task with steps.
        # For each rate limit, the times at which its tasks started.
        self._starts: defaultdict[tuple[str | None, ...], list[int]] = defaultdict(list)
        # The pending tasks in the order of their arrival, and whether each is still in that place.
        # A task that a worker has returned may be elsewhere.
        self._pending: dict[str, bool] = {}
        self._limits: dict[str, LimitSettings] = {}
        self._queues: dict[str, QueueSettings] = {}

    def follow(self, machine: StateMachine) -> None:
        """Switch to *machine*, which is a copy of the state machine that was checked so far."""
        self._machine = machine

    def after(self, replies: Replies, events: Sequence[Event]) -> Iterator[Finding]:
        """Check one entry."""
        changes = [
            command
            for command, reply in replies
            if isinstance(reply, SettingsChanged) and not reply.is_duplicate
        ]
        for command in changes:
            if isinstance(command, DeleteLimit) and len(replies) == 1:
                yield from self._check_deletion(command.name)
            self._apply_settings(command)
        # If an entry changes settings and also has other commands, it is not certain which settings
        # applied to a task.
        is_certain = not changes or len(replies) == 1
        self._late_runs.begin_entry(self._machine.state, [command for command, _ in replies])
        for event in events:
            is_overrun = self._late_runs.note_event(self._machine.state, event) is not None
            if is_overrun and event.task_id in self._tasks:
                self._timed_out[event.lease_token] = self._tasks[event.task_id]
            yield from self._check_event(event, is_certain=is_certain)

    def _check_deletion(self, name: str) -> Iterator[Finding]:
        for task_id in (*self._pending, *self._running):
            if name in dict(self._tasks[task_id].spec.limits):
                yield "a limit stays while tasks name it", f"{task_id} names {name}"

    def _apply_settings(self, command: Command[Any]) -> None:
        if isinstance(command, SetQueue):
            self._queues[command.queue] = command.settings
        elif isinstance(command, SetLimit):
            self._limits[command.name] = command.settings
        elif isinstance(command, DeleteLimit):
            self._limits.pop(command.name, None)
        self._starts.clear()

    def _check_event(self, event: Event, *, is_certain: bool) -> Iterator[Finding]:
        """Check an event, then record it. Limits are checked only if their settings are certain."""
        if event.kind == "submitted":
            task = self._machine.state.task(event.task_id or "")
            if task is None:
                return  # The task was submitted and removed by the same log entry.
            extras = task.extras or NO_EXTRAS
            new = _Submitted(
                task.id, task.spec.plain._replace(has_steps=False), extras.key, extras.unique
            )
            self._tasks[task.id] = new
            origin = self._machine.state.task(extras.origin or "")
            steps = origin and steps_of(origin)
            if not (steps and steps.next_task == task.id):  # `messages/` checks such a task.
                is_next = task.run_at_ms is not None or not origin or origin.payload != task.payload
                yield from self._check_unique(new, extras.origin if is_next else None)
        submitted = self._tasks.get(event.task_id or "")
        if submitted is not None and shows_steps(event):
            submitted = submitted._replace(spec=submitted.spec._replace(has_steps=True))
            self._tasks[submitted.id] = submitted
        if submitted is not None and event.kind == "cancel_requested":
            self._cancelling.add(submitted.id)
        if submitted is None or event.kind in KEEPS_STATUS:
            return
        if event.kind == "leased":
            if is_certain:
                yield from self._check_savings(submitted)
            yield from self._check_start(submitted, is_certain=is_certain)
            yield from self._check_prefetch(submitted, event)
        else:
            self._running.pop(submitted.id, None)
        self._move(submitted, event)

    def _move(self, task: _Submitted, event: Event) -> None:
        """Update the lists after a task changed its status."""
        has_ended = event.kind in _ENDS
        if has_ended and not task.spec.has_steps:
            self._cancelling.discard(task.id)
        self._pending.pop(task.id, None)
        if event.status == "pending" and not has_ended:
            self._pending[task.id] = event.kind != "released"
        if task.unique is not None:
            unfinished = self._unfinished[task.identity]
            is_withdrawn = event.kind in ("cancelled", "removed")
            if is_withdrawn and self._recent.get(task.identity, ("", 0))[0] == task.id:
                del self._recent[task.identity]
            if has_ended and task.id in unfinished:
                unfinished.remove(task.id)
            elif not has_ended and task.id not in unfinished:
                unfinished.append(task.id)
        if task.key is not None:
            line = self._lines[task.spec.queue, task.key]
            is_held = event.kind == "failed" and task.spec.holds_key
            awaits_dependencies = event.kind == "blocked" and event.worker_id is None
            has_claim = event.status == "pending" or (awaits_dependencies and self._keeps_key(task))
            is_debounced = event.kind == "scheduled"
            leaves_line = has_ended or ((awaits_dependencies or is_debounced) and not has_claim)
            if has_claim and task.id not in line:
                line.append(task.id)
            elif leaves_line and not is_held and task.id in line:
                line.remove(task.id)
        if event.kind == "removed":
            del self._tasks[task.id]

    def _keeps_key(self, task: _Submitted) -> bool:
        """Whether a workflow waits for a retried child, or a cancel has woken it with its key."""
        record = self._machine.state.task(task.id)
        if task.id in self._cancelling and record is not None and record.has_key:
            return True
        steps = None if record is None else steps_of(record)
        return steps is not None and any(step.fate == RETRIED for step in steps.open_steps())

    def _check_unique(self, new: _Submitted, origin: str | None) -> Iterator[Finding]:
        """If *new* must be unique, check that it had no duplicate, and begin its period if any.

        *origin* has submitted it for later, or with other data.
        """
        unique = new.unique
        if unique is None:
            return
        key = new.identity
        others = [task_id for task_id in self._unfinished[key] if task_id not in self._cancelling]
        if unique.among is UniqueAmong.WAITING:
            others = [task_id for task_id in others if task_id not in self._running]
            others = [task_id for task_id in others if not self._tasks[task_id].spec.has_steps]
        if origin in others:
            since_origin = set(takewhile(lambda id_: id_ != origin, reversed(self._tasks)))
            others = [task_id for task_id in others if task_id in since_origin]
        if unique.among is not UniqueAmong.RECENT and others:
            yield "a unique task is submitted once", f"{new.id} is equal to {others}"
        if unique.among is UniqueAmong.RECENT:
            now_ms = self._machine.wall_time_ms
            # Without an earlier task, the default makes the period count as over.
            since_ms = now_ms - self._recent.get(key, ("", -unique.period_ms))[1]
            if since_ms < unique.period_ms and self._recent[key][0] not in self._cancelling:
                yield (
                    "a unique task is submitted once",
                    f"{new.id} duplicates a task from {since_ms} ms ago",
                )
            self._recent[key] = new.id, now_ms

    def _check_savings(self, task: _Submitted) -> Iterator[Finding]:
        """Check that a starting task leaves units for an earlier task that needs several.

        The earlier task is certainly first in line only if the two differ in nothing else. If it
        has enough free units, it may be waiting for a third task, and an equal demand may pass.
        """
        spec = task.spec
        demand = sum(units for _, units in spec.limits)
        if not self._pending[task.id] or self._queues.get(spec.queue, NO_SETTINGS) != NO_SETTINGS:
            return
        taken = {share.limit: share.units for share in self._shares(task)}
        # The pending tasks that arrived before this one.
        for task_id in takewhile(task.id.__ne__, self._pending):
            other = self._tasks[task_id]
            is_earlier = self._pending[task_id] and other.spec.priority >= spec.priority
            if not is_earlier or other.key or len(other.spec.limits) != 1:
                continue
            if _line_of(other.spec) != _line_of(spec):
                continue
            for limit, units, concurrency, _ in self._shares(other):
                is_saved = limit in taken and concurrency is not None and 1 < units <= concurrency
                free = (concurrency or 0) - self._used(limit)
                may_pass = units <= min(free, demand)
                if is_saved and not may_pass and taken[limit] + units > free:
                    yield (
                        "freed units are saved for the first in line",
                        f"{task.id} took units of {limit} that {task_id} needs",
                    )

    def _check_prefetch(self, task: _Submitted, leased: Event) -> Iterator[Finding]:
        """Check that a task does not wait in a busy worker while others wait for its key."""
        behind = [] if task.key is None else self._lines[task.spec.queue, task.key][1:]
        workers = self._machine.state.tables.workers
        worker = workers.get(leased.worker_id or "")
        if behind and worker and leased.lease_token in list(worker.leases)[worker.slots :]:
            yield "a task whose key is awaited is not prefetched", f"{behind} wait for {task.id}"

    def _check_start(self, task: _Submitted, *, is_certain: bool) -> Iterator[Finding]:
        """Check the key, the limits and the rates of a starting task, then count it as running."""
        now_ms = self._machine.cluster_time_ms
        if task.key is not None:
            first = self._lines[task.spec.queue, task.key][0]
            if first != task.id:
                yield "tasks with a key run in order", f"{task.id} started before {first}"
            if self._is_key_kept(task):
                yield "a run keeps its key after a timeout", f"{task.id} started beside such a run"
        missing = [name for name, _ in task.spec.limits if name not in self._limits]
        if is_certain and missing:
            yield "a task waits for a limit that does not exist", f"{task.id} lacks {missing}"
        for limit, units, concurrency, rate in self._shares(task):
            used = self._used(limit)
            if is_certain and concurrency is not None and used + units > concurrency:
                yield (
                    "no limit is exceeded",
                    f"{task.id} started while {used} units of {limit} were in use",
                )
            if is_certain and rate is not None and not self._is_in_time(limit, rate, now_ms):
                yield "no rate is exceeded", f"{task.id} started too early for {limit}"
            if is_certain and rate is not None:  # The rate may have been set after this start.
                self._starts[limit] += [now_ms] * units
        self._running[task.id] = task

    def _shares(self, task: _Submitted) -> Iterator[_Share]:
        spec = task.spec
        queue = self._queues.get(spec.queue, NO_SETTINGS)
        yield _Share(("queue", spec.queue), 1, queue.max_concurrency, queue.rate)
        tenant = "tenant", spec.queue, spec.tenant
        yield _Share(tenant, 1, queue.tenant_concurrency, queue.tenant_rate)
        for name, units in spec.limits:
            limit = self._limits.get(name)
            if limit is not None:
                owner = ("limit", name, spec.tenant) if limit.per_tenant else ("limit", name)
                yield _Share(owner, units, limit.concurrency, limit.rate)

    def _overruns(self) -> list[_Submitted]:
        """The task of each run that has timed out and goes on."""
        return [
            self._timed_out[token] for token in self._late_runs.by_token if token in self._timed_out
        ]

    def _is_key_kept(self, task: _Submitted) -> bool:
        kept = [(run.spec.queue, run.key) for run in self._overruns() if run.key is not None]
        return (task.spec.queue, task.key) in kept

    def _used(self, limit: tuple[str | None, ...]) -> int:
        runs = [*self._running.values(), *self._overruns()]
        taken = [share for task in runs for share in self._shares(task)]
        return sum(share.units for share in taken if share.limit == limit)

    def _is_in_time(self, limit: tuple[str | None, ...], rate: Rate, now_ms: int) -> bool:
        """Whether a task may start now without exceeding *rate*.

        The rate is checked over the interval from each earlier start until now.
        """
        starts = self._starts[limit]
        return all(
            (len(starts) - at - rate.burst) * rate.period_ms < (now_ms - began_ms) * rate.count + 1
            for at, began_ms in enumerate(starts)
        )


def _line_of(spec: TaskSpec) -> tuple[object, ...]:
    """Tasks that are equal in these fields start in the order of priority and arrival."""
    started = (spec.priority, spec.has_steps) if spec.has_steps or spec.is_child else None
    return spec.queue, spec.tenant, spec.type, spec.requires, started
