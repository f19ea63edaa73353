"""Checks the retries that workers choose: their delays, snoozes, and pauses of limits.

The checker keeps its own list of pauses, from the commands that were accepted. A *snooze* is a
`Fail` that does not count as an attempt. The `_check` methods that take an event also update the
model, so they must see the events in order.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from quorate.base.values.events import Event
from quorate.base.values.new_task import TaskSpec
from quorate.chaos.simulation.invariants.entries import Finding, Replies
from quorate.cluster.state_machine.commands import Refused
from quorate.cluster.state_machine.flow_control import saver_search, usage
from quorate.cluster.state_machine.flow_control.commands import DeleteLimit, ResumeLimit, SetLimit
from quorate.cluster.state_machine.flow_control.queries import GetLimit
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.maintenance.records import Maintenance
from quorate.cluster.state_machine.tasks.backoff import backoff_ms
from quorate.cluster.state_machine.tasks.commands import Accepted, Fail

# The wall time at which each tenant's pause ends. The key None is for a limit that all share.
Pauses = dict[str | None, int]

_OUTCOMES = ("retrying", "snoozed", "failed", "cancelled")


class RetryPromises:
    """Follows every task until it is removed, and every pause until it ends."""

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine  # The caller applies the log entries to this state machine.
        self._specs: dict[str, TaskSpec] = {}
        self._attempts: dict[str, int] = {}  # The attempt of each task's newest lease.
        self._snoozed: set[str] = set()  # The tasks whose newest run was snoozed.
        self._due_ms: dict[str, int] = {}  # When each retry with a chosen delay is due.
        self._per_tenant: dict[str, bool] = {}  # For each limit that exists.
        self._pauses: dict[str, Pauses] = {}  # By limit.

    def follow(self, machine: StateMachine) -> None:
        """Switch to *machine*, which is a copy of the state machine that was checked so far."""
        self._machine = machine

    def is_paused(self, spec: TaskSpec) -> bool:
        """Whether a pause keeps tasks of this *spec* from starting."""
        ends = [self._pauses.get(name, {}).get(self._owner(name, spec)) for name, _ in spec.limits]
        return any(end is not None and end > self._machine.wall_time_ms for end in ends)

    def after(self, replies: Replies, events: Sequence[Event]) -> Iterator[Finding]:
        """Check one entry."""
        changes = [
            command
            for command, reply in replies
            if isinstance(command, SetLimit | DeleteLimit | ResumeLimit)
            and not isinstance(reply, Refused)
            and not (isinstance(command, SetLimit) and reply.is_duplicate)
        ]
        for change in changes:
            self._change(change)
        changed = {change.name for change in changes}
        failures = {
            (command.task_id, command.lease_token): command
            for command, reply in replies
            if isinstance(command, Fail) and isinstance(reply, Accepted) and not reply.is_duplicate
        }
        for event in events:
            command = failures.get((event.task_id or "", event.lease_token or 0))
            if command is not None and event.kind in _OUTCOMES:
                yield from self._check_failure(command, event, changed)
            else:
                yield from self._check_event(event)
        # The model does not track the order of a pause and a change of its limit within one entry.
        # So it copies the pauses of the changed limits from the state machine.
        if any(command.pause is not None for command in failures.values()):
            self._pauses.update({name: self._read_pauses(name) for name in changed})
        yield from self._check_timers()
        if self._machine.state.flow.pauses.first is not None:
            yield from self._check_savings()

    def _change(self, command: SetLimit | DeleteLimit | ResumeLimit) -> None:
        """End the pauses that *command* ends. `SetLimit` does so only if `per_tenant` changes."""
        name = command.name
        if isinstance(command, ResumeLimit) and command.tenant is not None:
            self._pauses.get(name, {}).pop(command.tenant, None)
            return
        if isinstance(command, SetLimit):
            if self._per_tenant.get(name) == command.settings.per_tenant:
                return
            self._per_tenant[name] = command.settings.per_tenant
        self._pauses[name] = {}

    def _check_failure(self, command: Fail, event: Event, changed: set[str]) -> Iterator[Finding]:
        """Check an accepted `Fail`, and record the snooze, delay and pause that it asks for."""
        task_id, spec = command.task_id, self._specs[command.task_id]
        now_ms, delay_ms = self._machine.wall_time_ms, command.retry_after_ms
        if not command.counts:
            if event.kind in ("retrying", "failed"):
                yield "a snooze is no failure", f"{task_id} is {event.kind} after a snooze"
            elif event.kind == "snoozed" and command.step is None:
                self._snoozed.add(task_id)
        if delay_ms is not None and event.status == "retrying" and command.step is None:
            self._due_ms[task_id] = now_ms + delay_ms
        if command.pause is None or command.pause in changed:
            return
        if command.step is None and command.pause not in dict(spec.limits):
            yield "a task pauses only its own limits", f"{task_id} paused {command.pause}"
        if delay_ms is None:
            attempt = self._attempts[task_id]
            delay_ms = backoff_ms(spec.policy.backoff, task_id=task_id, attempt=attempt)
        pauses, owner = self._pauses[command.pause], self._owner(command.pause, spec)
        pauses[owner] = max(pauses.get(owner, 0), now_ms + delay_ms)

    def _check_event(self, event: Event) -> Iterator[Finding]:
        task_id = event.task_id or ""
        if event.kind in ("step", "warning", "woken", "overdue"):
            return
        due_ms = self._due_ms.pop(task_id, None)
        if event.kind == "submitted":
            task = self._machine.state.task(task_id)
            if task is not None:
                self._specs[task_id] = task.spec.plain
        elif event.kind == "ready" and due_ms is not None and due_ms > self._machine.wall_time_ms:
            yield "a retry waits for the chosen time", f"{task_id} was ready before {due_ms}"
        elif event.kind == "leased" and task_id in self._specs:
            yield from self._check_start(task_id, event.attempt or 0)
        elif event.kind in ("cancelled", "expired", "removed"):
            self._snoozed.discard(task_id)

    def _check_start(self, task_id: str, attempt: int) -> Iterator[Finding]:
        if self.is_paused(self._specs[task_id]):
            yield "no task starts under a paused limit", f"{task_id} started"
        if task_id in self._snoozed and attempt != self._attempts[task_id]:
            yield "a snooze uses no attempt", f"{task_id} went on with attempt {attempt}"
        self._snoozed.discard(task_id)
        self._attempts[task_id] = attempt

    def _check_timers(self) -> Iterator[Finding]:
        if self._machine.state.of(Maintenance).mode is not None:
            return
        now_ms = self._machine.wall_time_ms
        for task_id, due_ms in self._due_ms.items():
            if due_ms <= now_ms:
                yield "a retry waits for the chosen time", f"{task_id} still waits after {due_ms}"
        for name, pauses in self._pauses.items():
            expected = {owner: end for owner, end in pauses.items() if end > now_ms}
            if (actual := self._read_pauses(name)) != expected:
                yield "a pause lasts as long as was asked", f"{name}: {actual}, not {expected}"

    def _check_savings(self) -> Iterator[Finding]:
        """Check that no task that could start waits for units saved for a task that is paused."""
        state = self._machine.state
        for task in state.tables.listing:
            head = task.spec.task_list
            if head is None or head.tasks.first is not task or not usage.is_free(state, task.spec):
                continue
            saving = saver_search.saving_against(state, task)
            saver = None if saving is None else saving.saver
            if saver is not None and self.is_paused(saver.spec.plain):
                yield "a paused limit saves no units", f"{task.id} waits for {saver.id}"

    def _owner(self, name: str, spec: TaskSpec) -> str | None:
        return spec.tenant if self._per_tenant.get(name) else None

    def _read_pauses(self, name: str) -> Pauses:
        view = self._machine.answer(GetLimit(name))
        ends = () if view is None else ((None, view.paused_until_ms), *view.paused_tenants)
        offset_ms = self._machine.calendar_offset_ms
        return {owner: end - offset_ms for owner, end in ends if end is not None}
