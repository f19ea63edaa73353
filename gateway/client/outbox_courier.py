"""Submits the rows of an outbox, and decides what the cluster's answers mean for them.

It locks no row. Several couriers may submit the same row, because a repetition is a duplicate. So a
courier that hangs or dies holds up nobody. `relays.py` decides when a courier works.
"""

from __future__ import annotations

import asyncio
import json
import logging
from collections.abc import Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from quorate.cluster.errors import QuorateError
from quorate.gateway.client.errors import RequestRefused
from quorate.gateway.client.outbox_rows import Row, Store, key_of
from quorate.gateway.client.portal import Portal
from quorate.gateway.client.submissions import Submission

if TYPE_CHECKING:
    from quorate.gateway.client.client import Client

ROWS_MAX = 250  # In one statement of the database.
REQUEST_CHARACTERS = 1 << 20  # A request ends with the row that reaches this size.
PATIENCE_SECONDS = 2.0  # Short, because the rows are safe and are tried again.

# These refusals say that the row itself is wrong. All others may pass: 401 and 403 concern the
# token of this process, which may be in the middle of a rotation, or lack a role that others have.
_FINAL_STATUSES = frozenset({400, 409, 413, 422})
_UPGRADE_PENDING = "upgrade_pending"  # A 409 that passes.
_OF_QUEUE = frozenset({"queue_full", "forbidden"})  # They hold for all tasks of one queue.
_OF_CLUSTER = frozenset({"unauthorized", "cluster_full", "idempotency_full"})

log = logging.getLogger("quorate.outbox")

# The event loop for clients, and for async database drivers. Its thread starts on first use.
portal = Portal("quorate-outbox")


class Courier:
    """Delivers rows of one store. Its methods block, and several threads may call them."""

    def __init__(self, store: Store, client: Client) -> None:
        self._store = store
        self._client = client
        # Rows that only need to be deleted. If that fails, they are not submitted again.
        self._delivered: set[str] = set()

    def deliver(self, ids: Sequence[str]) -> RequestRefused | None:
        """Submit those of the rows that wait. Returns why some have to wait longer, if they do.

        Raises:
            QuorateError: the cluster takes no tasks now.
            Exception: the database failed.
        """
        delay = None
        for batch in batches([each for each in ids if each not in self._delivered]):
            rows = self._store.read(batch)
            if not rows:
                continue
            sending = self._send(sorted(rows))  # Dependencies are older than their dependants.
            delay = delay or sending.delay
            for task, error in sorted(sending.early, key=lambda early: early[0].row.id):
                delay = self._send_dependant(task, error) or delay
        return delay

    def _send(self, rows: Sequence[Row]) -> _Sending:
        sending = _Sending(self._client)
        portal.run(sending.send(rows))
        self._delivered.update(sending.delivered)
        for row_id, reason in sending.refused.items():
            self._refuse(row_id, reason)
        if sending.failure is not None:
            raise sending.failure
        return sending

    def _send_dependant(self, task: _Task, error: RequestRefused) -> RequestRefused | None:
        """Handle a row whose dependency was unknown. It waits if that may still be in the table.

        A task with an id of the application's choice may be in any older row. The table is read
        before the last try, because another courier may have delivered the dependency meanwhile.
        """
        older = [each for each in self._store.waiting(after="", limit=1) if each < task.row.id]
        if older or any(map(self._store.read, batches(task.body["depends_on"]))):
            return error
        sending = self._send([task.row])
        for _, refusal in sending.early:
            self._refuse(task.row.id, _reason(refusal))
        return sending.delay

    def _refuse(self, row_id: str, reason: str) -> None:
        log.error("the row %s of the outbox was refused, and is kept: %s", row_id, reason)
        self._store.refuse(row_id, reason)

    def has_delivered(self, row_id: str) -> bool:
        """Whether this courier has submitted the row, and has not deleted it yet."""
        return row_id in self._delivered

    def delete_delivered(self) -> None:
        """Delete the rows whose tasks the cluster has stored."""
        # In order, so that two transactions that delete the same rows do not deadlock.
        for batch in batches(sorted(self._delivered.copy())):
            self._store.delete(batch)
            self._delivered.difference_update(batch)


def batches(ids: Sequence[str]) -> list[Sequence[str]]:
    """Split *ids* into parts that fit into one statement."""
    return [ids[start : start + ROWS_MAX] for start in range(0, len(ids), ROWS_MAX)]


class _Task(NamedTuple):
    row: Row
    body: dict[str, Any]

    @property
    def queue(self) -> tuple[str, str]:
        """Equal for tasks that go to the same queue. A type may have a queue of its own."""
        return self.body["type"], str(self.body.get("queue"))


class _Sending:
    """One attempt to submit some rows, and what became of each."""

    def __init__(self, client: Client) -> None:
        self.delivered: list[str] = []
        self.refused: dict[str, str] = {}  # The reason for each row.
        self.early: list[tuple[_Task, RequestRefused]] = []  # A dependency of each is unknown.
        self.delay: RequestRefused | None = None  # Why some rows have to wait.
        self.failure: QuorateError | None = None  # Why all further rows have to wait.
        self._client = client
        self._closed_queues: set[tuple[str, str]] = set()

    async def send(self, rows: Iterable[Row]) -> None:
        """Submit the rows. A request has one trace context, so each trace has its own."""
        by_trace: dict[str | None, tuple[dict[str, str], list[_Task]]] = {}
        for row in rows:
            try:
                task = _Task(row, Submission.from_json(row.submission).body())
                if row.trace not in by_trace:
                    by_trace[row.trace] = (dict(json.loads(row.trace or "{}")), [])
            except (TypeError, ValueError) as error:
                self.refused[row.id] = f"the row cannot be read: {error}"
            else:
                by_trace[row.trace][1].append(task)
        async with asyncio.TaskGroup() as group:
            for headers, tasks in by_trace.values():
                group.create_task(self._send_trace(tasks, headers))

    async def _send_trace(self, tasks: list[_Task], headers: dict[str, str]) -> None:
        for request in _requests(tasks):
            await self._submit(request, headers)

    async def _submit(self, tasks: list[_Task], headers: dict[str, str]) -> None:
        """Submit the tasks together. If that is refused, find the cause by halving them."""
        tasks = [task for task in tasks if task.queue not in self._closed_queues]
        if not tasks or self.failure is not None:
            return
        error = await self._refusal_of(tasks, headers)
        if error is None:
            self.delivered += (task.row.id for task in tasks)
        elif isinstance(error, QuorateError) and _is_of_cluster(error):
            self.failure = error
        elif len(tasks) > 1:
            await self._submit(tasks[: len(tasks) // 2], headers)
            await self._submit(tasks[len(tasks) // 2 :], headers)
        else:
            self._judge(tasks[0], error)

    async def _refusal_of(self, tasks: list[_Task], headers: dict[str, str]) -> Exception | None:
        try:
            # The client's middleware has run already, when the rows were made.
            await self._client._caller.call(
                "submit_batch",
                {"tasks": [task.body for task in tasks]},
                extras=headers,
                patience_seconds=PATIENCE_SECONDS,
            )
        except (QuorateError, TypeError, ValueError, OverflowError) as error:
            return error
        return None

    def _judge(self, task: _Task, error: Exception) -> None:
        row_id = task.row.id
        if not isinstance(error, RequestRefused):
            self.refused[row_id] = f"the row cannot be sent: {error}"
        elif _proves_delivery(task, error):
            self.delivered.append(row_id)
        elif error.code == "invalid" and task.body.get("depends_on"):
            self.early.append((task, error))
        elif error.status in _FINAL_STATUSES and error.code != _UPGRADE_PENDING:
            self.refused[row_id] = _reason(error)
        else:
            self.delay = error
            if error.code in _OF_QUEUE:
                self._closed_queues.add(task.queue)


def _reason(error: RequestRefused) -> str:
    return str(error).replace("tasks[0].", "")


def _is_of_cluster(error: QuorateError) -> bool:
    return not isinstance(error, RequestRefused) or error.code in _OF_CLUSTER


def _proves_delivery(task: _Task, error: RequestRefused) -> bool:
    """Whether the cluster knows a key or an id that only this row has.

    A repeated submission may seem to have another body after the cluster has been upgraded.
    """
    if error.code == "idempotency_conflict":
        return task.body.get("idempotency_key") == key_of(task.row.id)
    return error.code == "id_conflict" and task.body["id"] == task.row.id


def _requests(tasks: Iterable[_Task]) -> Iterator[list[_Task]]:
    request: list[_Task] = []
    characters = 0
    for task in tasks:
        request.append(task)
        characters += len(task.row.submission)
        if characters >= REQUEST_CHARACTERS:
            yield request
            request, characters = [], 0
    if request:
        yield request
