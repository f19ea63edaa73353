"""Queries for the output and the logs of a task, and their results."""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple

from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.model import PROCESSING, TaskStatus
from quorate.cluster.state_machine.queries import READ_BYTES_MAX, Query
from quorate.cluster.state_machine.records.sources import Source, Sources
from quorate.cluster.state_machine.records.streams import Stream
from quorate.cluster.state_machine.registry import answers
from quorate.cluster.state_machine.scope import Hides, no_queue
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.workflows.steps import step_output

PAGE_VALUES_MAX = 2_000  # Twice a batch, so that a reader can catch up with a busy writer.


class OutputCursor(NamedTuple):
    """A reader's place: after *count* values of the run with this lease. It is valid on any node.

    Lease tokens never repeat, not even if a task's id is used again or a backup is restored.
    """

    lease_token: int = 0
    count: int = 0  # type: ignore[assignment]  # Hides tuple.count.


BEGINNING = OutputCursor()


class OutputPage(NamedTuple):
    """The values that follow a cursor."""

    queue: str
    # The task's status at `next`: `processing` while more values follow.
    status: TaskStatus
    next: OutputCursor
    run: int = 0  # Which lease of the task has emitted the values, counted from 1.
    values: tuple[bytes, ...] = ()
    is_restarted: bool = False  # A new run has replaced the values before the cursor.
    missed: int = 0  # How many values after the cursor are gone. If any, the page has no values.
    sources: tuple[Source, ...] = ()  # Of each value, if the task has steps.
    rewound: int = 0  # How many values before the cursor were replaced: see `GetOutput.rewinds`.


@dataclass(frozen=True, slots=True)
class GetOutput(Query[OutputPage | None]):
    """The output of a task's newest run; None if the task does not exist."""

    task_id: str
    after: OutputCursor = BEGINNING
    limit: int = PAGE_VALUES_MAX
    # Whether the reader can discard only its newest values when a step runs again. If not, it
    # starts from the beginning.
    rewinds: bool = False


@answers(GetOutput, scope=no_queue, hides=Hides.RESULT)
def get_output(state: State, query: GetOutput) -> OutputPage | None:
    """The next page of the output, if the task exists."""
    task = lookups.read_task(state, query.task_id)
    if task is None:
        return None
    run, after = task.run, query.after
    page = OutputPage(task.spec.queue, task.status, after)
    if run is None or run.lease_token is None:
        return page
    output = step_output.current(run)
    sources = None if output is None else output.sources
    # The lease that last replaced values. A cursor with an older token may point past such values.
    epoch = run.lease_token if sources is None else sources.epoch
    if epoch > after.lease_token:
        page = _after_replacement(page, query, epoch, sources)
    if output is None or epoch < after.lease_token:  # In the second case, the cursor is ahead.
        return page
    count = page.next.count
    missed = max(0, output.dropped - count)
    values = () if missed else _read(state, output, count, query.limit)
    if sources is not None and values:
        page = page._replace(sources=sources.read(count - output.dropped, len(values)))
    count += missed + len(values)
    return page._replace(
        status=PROCESSING if count < output.end else task.status,
        next=OutputCursor(epoch, count),
        run=run.deliveries,
        values=values,
        missed=missed,
    )


def _read(state: State, stream: Stream, number: int, limit: int) -> tuple[bytes, ...]:
    """Like `Stream.read`, with the contents of stored values."""
    values = []
    for value in stream.read(number, limit):
        if isinstance(value, bytes):
            values.append(value)
        elif state.has_read(READ_BYTES_MAX):  # Steps may have replaced most of each body.
            break
        else:
            values.append(state.read(value.body)[value.begin : value.end])
    return tuple(values)


def _after_replacement(
    page: OutputPage, query: GetOutput, epoch: int, sources: Sources | None
) -> OutputPage:
    """Move the reader back to the last of its values that is still valid."""
    token, count = query.after
    kept = 0 if sources is None else min(count, sources.unchanged_since(token))
    if kept == count or (kept and query.rewinds):
        return page._replace(rewound=count - kept, next=OutputCursor(epoch, kept))
    return page._replace(is_restarted=True, next=OutputCursor(epoch))


class Logs(NamedTuple):
    """The newest lines that a task's runs have logged."""

    queue: str
    lines: tuple[bytes, ...] = ()
    dropped: int = 0  # How many older lines are gone.


@dataclass(frozen=True, slots=True)
class GetLogs(Query[Logs | None]):
    """The logs of a task; None if the task does not exist."""

    task_id: str


@answers(GetLogs, scope=no_queue, hides=Hides.RESULT)
def get_logs(state: State, query: GetLogs) -> Logs | None:
    """All lines that are kept, if the task exists."""
    task = lookups.read_task(state, query.task_id)
    if task is None:
        return None
    logs = None if task.run is None else task.run.logs
    if logs is None:
        return Logs(task.spec.queue)
    return Logs(task.spec.queue, _read(state, logs, logs.dropped, len(logs)), logs.dropped)
