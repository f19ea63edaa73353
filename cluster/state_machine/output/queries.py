"""Queries for the output and the logs of a task, and their answers."""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple

from quorate.cluster.state_machine.model import PROCESSING, TaskStatus
from quorate.cluster.state_machine.new_task import DEFAULT_NAMESPACE
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.registry import answers
from quorate.cluster.state_machine.scope import Hides, no_queue
from quorate.cluster.state_machine.state import State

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


@dataclass(frozen=True, slots=True)
class GetOutput(Query[OutputPage | None]):
    """The output of a task's newest run; None if the task does not exist."""

    task_id: str
    after: OutputCursor = BEGINNING
    limit: int = PAGE_VALUES_MAX
    namespace: str = DEFAULT_NAMESPACE


@answers(GetOutput, scope=no_queue, hides=Hides.ANSWER)
def get_output(state: State, query: GetOutput) -> OutputPage | None:
    """The next page of the output, if the task exists."""
    task = state.task(query.namespace, query.task_id)
    if task is None:
        return None
    run, after = task.run, query.after
    page = OutputPage(task.spec.queue, task.status, after)
    if run is None or run.lease_token is None or run.lease_token < after.lease_token:
        return page
    if run.lease_token > after.lease_token:
        page = page._replace(is_restarted=after.count > 0, next=OutputCursor(run.lease_token))
    # A new lease replaces the output at once, although its memory is freed only by the next `Emit`.
    output, count = run.output, page.next.count
    if output is None or output.lease_token != run.lease_token:
        return page
    missed = max(0, output.dropped - count)
    values = () if missed else output.read(count, query.limit)
    count += missed + len(values)
    return page._replace(
        status=PROCESSING if count < output.end else task.status,
        next=OutputCursor(run.lease_token, count),
        run=run.deliveries,
        values=values,
        missed=missed,
    )


class Logs(NamedTuple):
    """The newest lines that a task's runs have logged."""

    queue: str
    lines: tuple[bytes, ...] = ()
    dropped: int = 0  # How many older lines are gone.


@dataclass(frozen=True, slots=True)
class GetLogs(Query[Logs | None]):
    """The logs of a task; None if the task does not exist."""

    task_id: str
    namespace: str = DEFAULT_NAMESPACE


@answers(GetLogs, scope=no_queue, hides=Hides.ANSWER)
def get_logs(state: State, query: GetLogs) -> Logs | None:
    """All lines that are kept, if the task exists."""
    task = state.task(query.namespace, query.task_id)
    if task is None:
        return None
    logs = None if task.run is None else task.run.logs
    if logs is None:
        return Logs(task.spec.queue)
    return Logs(task.spec.queue, logs.read(logs.dropped, len(logs)), logs.dropped)
