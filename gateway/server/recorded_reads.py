"""Records in the audit trail who has read the content of tasks, for `--audit-reads-by`.

No content may be sent before its record is committed. Like `auditing.py`, it keeps neither content
nor what was searched for.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from itertools import takewhile
from typing import Any, NamedTuple

from quorate.base.errors import NotCommitted, QuorateError
from quorate.cluster.replica import Replica
from quorate.cluster.state_machine.audit.recording import Announce, Audited, Subject
from quorate.cluster.state_machine.audit.trail import Trail
from quorate.cluster.state_machine.output.queries import GetLogs, GetOutput
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.read_only.searches.queries import GetTask, ListDead, ListTasks
from quorate.cluster.state_machine.uploads.queries import GetChunk
from quorate.cluster.state_machine.workflows.queries import GetNewestStep, GetSteps
from quorate.gateway.schema.problems import Problem
from quorate.gateway.server.auditing import subject_of
from quorate.protocol.wire.ids import wall_ms

REPEAT_MS = 3_600_000  # For this long, the same read by the same caller is not recorded again.
READ_ACTIONS = ("read_task", "list_tasks", "read_log")
READ_TASK, LIST_TASKS, READ_LOG = READ_ACTIONS


class Read(NamedTuple):
    """A read of content, as its record describes it."""

    action: str
    subject: Subject


OF_LOG = Read(READ_LOG, subject_of({}))


def of_task(task_id: str) -> Read:
    """The read of any part of one task."""
    return Read(READ_TASK, subject_of({}, task_id))


def of_query(query: Query[Any], result: Any) -> Read | None:
    """The read to record for this query; None if its *result* has no content of tasks."""
    if isinstance(query, GetTask | GetSteps | GetNewestStep | GetOutput | GetLogs | GetChunk):
        return None if result is None else of_task(query.task_id)
    if isinstance(query, ListTasks) and result.tasks:
        return _of_list({"worker": query.filter.worker_id, **query.filter._asdict()})
    if isinstance(query, ListDead) and result.tasks:
        return _of_list({"status": "failed", "queue": query.queue, "type": query.type})
    return None


def queues_in(query: Query[Any], result: Any) -> set[str]:
    """The queues of the whole tasks in *result*."""
    if isinstance(query, ListTasks | ListDead):
        return {task.queue for task in result.tasks}
    return {result.queue} if isinstance(query, GetTask) and result is not None else set()


def _of_list(filters: Mapping[str, object]) -> Read:
    """The read of a list. Times are left out, because the dashboard moves them with each poll."""
    named = {name: filters[name] for name in filters if not name.endswith(("_ms", "_id"))}
    return Read(LIST_TASKS, subject_of({name: named[name] or None for name in sorted(named)}))


class RecordedReads:
    """Writes the records. The trail itself says which exist, so all nodes leave out repetitions."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self._writing: dict[tuple[str, Read], asyncio.Future[Any]] = {}

    async def record(self, by: str, read: Read, *, timeout_seconds: float) -> None:
        """Return once the trail has a recent record of this read.

        Raises:
            Problem: 503 if the record cannot be written. The content must not be sent.
        """
        if self._is_recorded(by, read):
            return
        try:
            writing = self._writing.get((by, read)) or self._write(by, read, timeout_seconds)
            await asyncio.shield(writing)  # A page of the dashboard sends its requests together.
        except QuorateError as error:
            detail = f"the audit trail must record this read, and cannot be written now: {error}"
            raise Problem("no_quorum", detail) from None

    def _is_recorded(self, by: str, read: Read) -> bool:
        section = self._replica.machine.state.of(Trail).by_action.get(read.action)
        records = () if section is None else section.by_caller.get(by, ())
        now_ms = wall_ms()
        newest_first = reversed(records)
        recent = takewhile(lambda record: abs(now_ms - record.date_ms) < REPEAT_MS, newest_first)
        return any((record.target, record.details) == read.subject for record in recent)

    def _write(self, by: str, read: Read, timeout_seconds: float) -> asyncio.Future[Any]:
        if not self._replica.status().has_quorum:  # A stale read must not hang.
            raise NotCommitted("this node sees no quorum")

        def forget(done: asyncio.Future[Any]) -> None:
            del self._writing[by, read]
            if not done.cancelled():
                done.exception()  # All readers may have left, and asyncio would then log it.

        command = Audited(Announce(), read.action, by, (read.subject,))
        writing = self._replica.propose_nowait(command, timeout_seconds=timeout_seconds)
        self._writing[by, read] = writing
        writing.add_done_callback(forget)
        return writing
