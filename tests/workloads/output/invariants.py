"""Checks the output and the logs of tasks: what is stored, and what readers get.

The checker builds a model of both from the commands and events of the log, and never queries the
state machine. It assumes that output stays below its limit, and that the cluster's memory is not
full. `workflows/invariants/output.py` checks which values a task with steps keeps.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain
from typing import Any

from quorate.base.values.constants import LOGS_BYTES_MAX
from quorate.base.values.events import Event
from quorate.chaos.checkers.accounting import FINAL
from quorate.chaos.simulation.history import Attempt
from quorate.chaos.simulation.invariants.entries import Finding, Replies
from quorate.cluster.state_machine.disk.part import SetDiskQuota
from quorate.cluster.state_machine.output.commands import Appended, Emit, KeepLogs
from quorate.cluster.state_machine.output.queries import GetLogs, GetOutput, Logs, OutputPage
from quorate.cluster.state_machine.records.streams import size_of
from quorate.cluster.state_machine.tasks.commands import Accepted, Complete, Fail
from quorate.cluster.state_machine.workflows.commands import AddSteps, Restart, Suspend


@dataclass(slots=True)
class _Task:
    token: int = 0  # Of its newest lease.
    has_ended: bool = False
    has_steps: bool = False
    output: list[bytes | None] = field(default_factory=list)  # None is a value that is gone.
    logs: list[bytes] = field(default_factory=list)


def judge_output(
    replies: Mapping[int, Replies], events: Sequence[Event], reads: Sequence[Attempt]
) -> Iterator[Finding]:
    """Check the entries of a log with their *events*, and the *reads* that succeeded."""
    events_at: dict[int, list[Event]] = defaultdict(list)
    reads_at: dict[int, list[Attempt]] = defaultdict(list)
    for event in events:
        events_at[event.index].append(event)
    for read in reads:
        reads_at[read.index].append(read)
    model = _Model()
    for index in sorted({*replies, *reads_at}):
        for command, reply in replies.get(index, ()):
            yield from model.command(command, reply)
        for event in events_at[index]:
            model.event(event)
        yield from chain.from_iterable(map(model.read, reads_at[index]))


class _Model:
    """The expected output and logs of each task.

    For each entry, call `command` (which checks and updates), then `event`, and then `read`.
    """

    def __init__(self) -> None:
        self._tasks: dict[str | None, _Task] = defaultdict(_Task)
        # The offset after the last value received, by the command's op and the lease token.
        self._received: dict[tuple[str, int], int] = defaultdict(int)
        self._refused: set[int] = set()  # The leases of which a batch was refused.
        self._has_quota = False  # If so, values may be dropped early.

    def command(self, command: object, reply: Any) -> Iterator[Finding]:
        self._has_quota |= isinstance(command, SetDiskQuota)
        if isinstance(command, Emit | KeepLogs):
            if isinstance(reply, Appended):
                yield from self._append(command, reply)
            # A dead letter takes a late result, but no output. Its worker must not send both.
            elif not self._tasks[command.task_id].has_ended:
                self._refused.add(command.lease_token)
        elif isinstance(command, AddSteps | Suspend | Restart) and isinstance(reply, Accepted):
            self._tasks[command.task_id].has_steps = True
        elif isinstance(command, Complete | Fail) and isinstance(reply, Accepted):
            what = f"lease {command.lease_token} of {command.task_id} had a batch refused"
            if command.lease_token in self._refused and not reply.is_duplicate:
                yield "a run whose outcome counts can store its output", what

    def _append(self, command: Emit | KeepLogs, reply: Appended) -> Iterator[Finding]:
        task, batch = self._tasks[command.task_id], (command.op, command.lease_token)
        what = f"{command.op} of {command.task_id} with lease {command.lease_token}"
        if command.lease_token != task.token or task.has_ended:
            yield "only a task's current run can append", f"{what}; newest lease: {task.token}"
        received = self._received[batch]
        new = command.values[max(0, received - command.offset) :]
        if reply.added != len(new):
            yield "each value is stored once", f"{what} added {reply.added}, not {len(new)}"
        self._received[batch] = max(received, command.offset + len(command.values))
        # A gap means that the worker has skipped a batch. The cluster then drops all before it.
        has_gap = command.offset > received
        # What a disk quota drops cannot be predicted, so the model takes that from the reply.
        dropped = reply.dropped if self._has_quota else 0
        if isinstance(command, Emit):
            gone = task.output.count(None) + dropped  # Values are dropped from the front.
            earlier = [None] * command.offset if has_gap else task.output
            task.output = [*earlier, *new]
            task.output[:gone] = [None] * gone
            return
        if has_gap:  # The reply counts the lines before the gap, and those in it.
            dropped = max(0, dropped - len(task.logs) - (command.offset - received))
        task.logs = [*(() if has_gap else task.logs), *new][dropped:]
        while size_of(task.logs) > LOGS_BYTES_MAX:
            del task.logs[0]

    def event(self, event: Event) -> None:
        task = self._tasks[event.task_id]
        if event.kind == "removed":
            del self._tasks[event.task_id]
            return
        if task.has_ended and event.status not in FINAL:  # Somebody has retried it.
            task.output, task.logs = [], []
        task.has_ended = event.status in FINAL
        if event.kind == "leased":
            task.token, task.output = event.lease_token or 0, []

    def read(self, read: Attempt) -> Iterator[Finding]:
        query, found = read.request, read.value
        where = f"{read.process} at index {read.index} on {read.node}: {query}"
        if isinstance(query, GetLogs) and isinstance(found, Logs):
            if list(found.lines) != self._tasks[query.task_id].logs:
                yield "a task keeps the newest lines of all its runs", where
        elif isinstance(query, GetOutput) and isinstance(found, OutputPage):
            for rule in _broken_by_page(self._tasks[query.task_id], query, found):
                yield rule, f"{where} got {found}"


def _broken_by_page(task: _Task, query: GetOutput, page: OutputPage) -> Iterator[str]:
    """Yield the rules that *page* breaks."""
    if task.has_steps:  # See `workflows/invariants/output.py`.
        return
    is_same_run = query.after.lease_token == task.token
    if page.is_restarted != (not is_same_run and query.after.count > 0):
        yield "a reader learns that a new run has replaced its values"
    rest = task.output[query.after.count if is_same_run else 0 :]
    missed = rest.count(None)
    if page.missed != missed:
        yield "a reader learns that it has missed values"
    elif list(page.values) != ([] if missed else rest[: query.limit]):
        yield "a reader gets the values of the newest run, in order and once"
    if page.status.is_final and missed + len(page.values) < len(rest):
        yield "a reader gets all values before the task's end"
