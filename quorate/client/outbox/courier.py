"""Submits the rows of an outbox, and decides what the cluster's replies mean for them.

It locks no row. Several couriers may submit the same row, because a repetition is a duplicate. So a
courier that hangs or dies holds up nobody. `relays.py` decides when a courier works.

A *delay* is a temporary error, after which the row waits for another attempt. A row is *early* if
the cluster may not know its dependencies yet. Row ids sort by age. A row with an ordering key is
submitted only after the older rows with that key, so a delay of one *holds* the key.
The row of a signal or a message always has such a key, and takes a request of its own.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby
from typing import TYPE_CHECKING, Any, NamedTuple

from quorate.base.errors import QuorateError
from quorate.client.callers import DefaultCallers
from quorate.client.defaults import sources
from quorate.client.errors import RequestRefused
from quorate.client.outbox.rows import CALL_PREFIX, Row, Store, key_of, rows_of_tests, text_of
from quorate.client.portal import Portal
from quorate.client.submissions import Submission
from quorate.conversion.values import from_text

if TYPE_CHECKING:
    from quorate.client.client import Client

ROWS_MAX = 250  # In one statement of the database.
REQUEST_CHARACTERS = 1 << 20  # A request ends with the row that reaches this size.
PATIENCE_SECONDS = 2.0  # Short, because the rows are safe and are tried again.
OLDER_ROWS_MAX = 1_000  # How many rows are submitted in search of a dependency with a chosen id.
IDS_MAX = 10_000  # How many ids one query of the table returns.
_TEXTS_MAX = 16  # For how many ordering keys one query of the table searches.
_DELAYS_MAX = 100_000  # For how many rows a courier remembers the kind of their last error.

# These refusals say that the row itself is wrong. Others may be temporary: 401 and 403 concern this
# process's token, which may be in the middle of a rotation, or lack a role that others have.
_FINAL_STATUSES = frozenset({400, 409, 413, 422})
_UPGRADE_PENDING = "upgrade_pending"  # This 409 is temporary.
# Refusals that apply to all tasks of one type and queue, and refusals that apply to all tasks.
_QUEUE_WIDE = frozenset({"queue_full", "forbidden", "type_refused"})
_CLUSTER_WIDE = frozenset({"unauthorized", "cluster_full", "idempotency_full"})

log = logging.getLogger("quorate.outbox")

# The event loop for clients, and for async database drivers. Its thread starts on first use.
portal = Portal("quorate-outbox")

Held = dict[str, RequestRefused]  # For each ordering key that is held: why its row waits.


class Courier:
    """Delivers rows of one store. Its methods block, and several threads may call them."""

    def __init__(self, store: Store, client: Client) -> None:
        self._store = store
        self._client = client
        # Rows that only need to be deleted. If that fails, they are not submitted again.
        self._delivered: set[str] = set()
        self._delays: dict[str, QuorateError] = {}  # Why rows wait, until that is stored.
        self._stored_delays: dict[str, str] = {}  # The kind of error that each row has.

    def deliver(self, ids: Sequence[str], held: Held | None = None) -> RequestRefused | None:
        """Submit the waiting rows among *ids*. Returns a temporary refusal, if there was one.

        Older rows with their ordering keys go first. A caller that goes through the whole table in
        order saves the search for those, by giving the same *held* to each call.

        Raises:
            QuorateError: the cluster takes no tasks now.
            Exception: the database failed.
        """
        delay, has_older, held = None, held is not None, {} if held is None else held
        unsent = self._unsent(sorted(ids))
        for number, batch in enumerate(batches(unsent)):
            rows = self._store.read(batch)
            if not has_older and (keys := _keys_of(rows)):
                has_older = True  # One search serves all batches, because it reads the whole table.
                later = unsent[(number + 1) * ROWS_MAX :]
                if older := self._older_with(keys | _keys_of(self._read_all(later))):
                    older_delay = self.deliver([*older, *batch, *later], held)
                    return delay or older_delay
            batch_delay = self._deliver_rows(rows, held) if rows else None
            delay = delay or batch_delay
            # A task recognises only its newest 1,000 signals if another courier repeats them.
            if len(unsent) > ROWS_MAX and any(map(_is_call, rows)):
                self.delete_delivered()
        return delay

    def _read_all(self, ids: Sequence[str]) -> Iterator[Row]:
        return (row for batch in batches(ids) for row in self._store.read(batch))

    def _unsent(self, ids: Iterable[str]) -> list[str]:
        """Leave out delivered rows. A test's cluster gets only rows of tests, and no other does."""
        if isinstance(self._client._callers, DefaultCallers):
            ids = (id_ for id_ in ids if (id_ in rows_of_tests) == bool(sources.tests))
        return [id_ for id_ in ids if id_ not in self._delivered]

    def _older_with(self, keys: dict[str, Any]) -> list[str]:
        """The other waiting rows that may have to be submitted before the rows of *keys*."""
        wanted, newest, found = set(keys.values()), max(keys), [""]
        # The database compares each row with each text, so many keys get one text that fits all.
        texts = [text_of("key", key) for key in wanted] if len(wanted) <= _TEXTS_MAX else ['"key":']
        while found[-1] < newest:
            page = self._store.waiting(after=found[-1], limit=IDS_MAX, containing=texts)
            found += page
            if len(page) < IDS_MAX:
                break
        ids = self._unsent(id_ for id_ in found[1:] if id_ < newest and id_ not in keys)
        # The text may be in the data of a row with another key, which has older rows of its own.
        return [id_ for id_, key in _keys_of(self._read_all(ids)).items() if key in wanted]

    def _deliver_rows(self, rows: Sequence[Row], held: Held) -> RequestRefused | None:
        sending = self._send(sorted(rows), held)  # Dependencies are older than their dependants.
        delay = sending.delay
        for task, error in sorted(sending.early, key=lambda early: early[0].row.id):
            dependant_delay = self._send_dependant(task, error)
            delay = delay or dependant_delay
        return delay

    def deliver_with_dependencies(self, row_id: str) -> RequestRefused | None:
        """Like `deliver`, for one row and the rows that it needs."""
        delay = self.deliver([row_id])
        if _is_early(delay):  # Try again with the rows that it names as dependencies.
            delay = self._deliver_graph(self._graph_of(row_id))
        if _is_early(delay):  # A task with an id of the application's choice may be in any row.
            oldest = self._store.waiting(after="", limit=OLDER_ROWS_MAX)
            self._deliver_graph([id_ for id_ in oldest if id_ < row_id])
            delay = self._deliver_graph(self._graph_of(row_id))
        return delay

    def _graph_of(self, row_id: str) -> list[str]:
        """The id of a row, and those of its direct and indirect dependencies, oldest first."""
        found, new = {row_id}, [row_id]
        while new:
            rows = self._read_all(new)
            new = list({id_ for row in rows for id_ in _dependencies_of(row)} - found)
            found.update(new)
        return sorted(found)

    def _deliver_graph(self, ids: list[str]) -> RequestRefused | None:
        """Repeat `deliver` while that helps. Rows of different traces may overtake each other."""
        while (delay := self.deliver(ids)) is not None:
            left = sorted(row.id for row in self._read_all(self._unsent(ids)))
            if len(left) == len(ids):  # This round has delivered nothing.
                break
            ids = left
        return delay

    def _send(self, rows: Sequence[Row], held: Held) -> _Sending:
        """Submit the rows once, and record the outcomes. The caller must handle the early ones."""
        sending = _Sending(self._client, held)
        portal.run(sending.send(rows))
        self._delivered.update(sending.delivered)
        for row_id, reason in sending.refused.items():
            self._refuse(row_id, reason)
        self._delays.update(sending.delays)
        if sending.failure is not None:
            raise sending.failure
        return sending

    def _send_dependant(self, task: _Task, error: RequestRefused) -> RequestRefused | None:
        """Handle a row whose dependency was unknown. It waits if that may still be in the table.

        A task with an id of the application's choice may be in any older row. The table is read
        before the last try, because another courier may have delivered the dependency meanwhile.
        """
        older = [id_ for id_ in self._store.waiting(after="", limit=1) if id_ < task.row.id]
        if older or any(map(self._store.read, batches(task.body["depends_on"]))):
            self._delays[task.row.id] = error
            return error
        sending = self._send([task.row], {})
        for _, refusal in sending.early:
            self._refuse(task.row.id, _reason(refusal))
        return sending.delay

    def _refuse(self, row_id: str, reason: str) -> None:
        log.error("the row %s of the outbox was refused, and is kept: %s", row_id, reason)
        self._store.refuse(row_id, reason)

    @property
    def has_delivered(self) -> bool:
        """Whether this courier has submitted rows that it has not deleted yet."""
        return bool(self._delivered)

    def store_delays(self) -> None:
        """Store why rows wait. A row is written again only for another kind of error."""
        delays, self._delays = self._delays.copy(), {}
        if len(self._stored_delays) > _DELAYS_MAX:
            self._stored_delays.clear()
        changes: dict[tuple[str, str], list[str]] = {}
        for row_id, error in delays.items():
            kind = error.code if isinstance(error, RequestRefused) else type(error).__name__
            if self._stored_delays.get(row_id) != kind:
                changes.setdefault((kind, _reason(error)), []).append(row_id)
        for (kind, reason), ids in changes.items():
            for batch in batches(sorted(ids)):
                self._store.explain(batch, f"{kind}: {reason}")
                self._stored_delays.update(dict.fromkeys(batch, kind))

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
    headers: dict[str, str]  # The trace context.

    @property
    def queue(self) -> tuple[str, str]:
        """Equal for tasks that go to the same queue. A type may have a queue of its own."""
        if "call" in self.body:
            return self.body["call"], self.key
        return self.body["type"], str(self.body.get("queue"))

    @property
    def key(self) -> str:
        """The ordering key. It is empty if there is none."""
        return str(self.body.get("key", ""))


class _Sending:
    """One attempt to submit some rows, and what became of each."""

    def __init__(self, client: Client, held: Held) -> None:
        self.delivered: list[str] = []
        self.refused: dict[str, str] = {}  # The reason for each row.
        self.early: list[tuple[_Task, RequestRefused]] = []  # A dependency may not exist yet.
        self.delay: RequestRefused | None = None  # Why some rows have to wait.
        self.failure: QuorateError | None = None  # Why all further rows have to wait.
        self.delays: dict[str, QuorateError] = {}  # The error for each row that has to wait.
        self._client = client
        self._held = held
        self._closed_queues: dict[tuple[str, str], RequestRefused] = {}

    async def send(self, rows: Iterable[Row]) -> None:
        """Submit the rows. A request has one trace context, so each trace has its own."""
        tasks = []
        for row in rows:
            try:
                tasks.append(_Task(row, _body_of(row), dict(json.loads(row.trace or "{}"))))
            except (TypeError, ValueError) as error:
                self.refused[row.id] = f"the row cannot be read: {error}"
        if any("key" in task.body for task in tasks):
            for _, of_trace in groupby(tasks, _trace_of):
                await self._send_trace(list(of_trace))
            return
        async with asyncio.TaskGroup() as group:
            for _, of_trace in groupby(sorted(tasks, key=_trace_of), _trace_of):
                group.create_task(self._send_trace(list(of_trace)))

    async def _send_trace(self, tasks: list[_Task]) -> None:
        for request in _requests(tasks):
            await self._submit(request, tasks[0].headers)

    async def _submit(self, tasks: list[_Task], headers: dict[str, str]) -> None:
        """Submit the tasks together. If that is refused, find the cause by halving them."""
        tasks = self._without_delayed(tasks)
        if not tasks:
            return
        error = await self._refusal_of(tasks, headers)
        if error is None:
            self.delivered += (task.row.id for task in tasks)
        elif isinstance(error, QuorateError) and _is_cluster_wide(error):
            self.failure = error
            self.delays.update((task.row.id, error) for task in tasks)
        elif len(tasks) > 1:
            await self._submit(tasks[: len(tasks) // 2], headers)
            await self._submit(tasks[len(tasks) // 2 :], headers)
        else:
            self._record_refusal(tasks[0], error)

    def _without_delayed(self, tasks: list[_Task]) -> list[_Task]:
        """Record a delay for each task that has to wait with an earlier one. Return the rest."""
        for task in tasks:
            error = self._closed_queues.get(task.queue) or self._held.get(task.key)
            if error is not None:
                self._delay(task, error)
            elif self.failure is not None:
                self.delays[task.row.id] = self.failure
        return [task for task in tasks if task.row.id not in self.delays]

    async def _refusal_of(self, tasks: list[_Task], headers: dict[str, str]) -> Exception | None:
        """Submit the tasks in one request. Returns the error, or None if they are stored."""
        first = tasks[0].body
        name = first.get("call", "submit_batch")
        body = first.get("request") or {"tasks": [task.body for task in tasks]}
        try:
            # The client's middleware has run already, when the rows were made.
            await self._client._caller.call(
                name, body, extras=headers, patience_seconds=PATIENCE_SECONDS
            )
        except (QuorateError, TypeError, ValueError, OverflowError) as error:
            return error
        return None

    def _record_refusal(self, task: _Task, error: Exception) -> None:
        """Record the outcome of a single task that the cluster did not take."""
        row_id = task.row.id
        if not isinstance(error, RequestRefused):
            self.refused[row_id] = f"the row cannot be sent: {error}"
        elif _proves_delivery(task, error):
            self.delivered.append(row_id)
        elif _is_early(error) and task.body.get("depends_on"):
            self.early.append((task, error))
            self._hold(task, error)
        elif error.status in _FINAL_STATUSES and error.code != _UPGRADE_PENDING:
            self.refused[row_id] = _reason(error)
        else:
            self._delay(task, error)
            if error.code in _QUEUE_WIDE:
                self._closed_queues[task.queue] = error

    def _delay(self, task: _Task, error: RequestRefused) -> None:
        self.delay = self.delays[task.row.id] = error
        self._hold(task, error)

    def _hold(self, task: _Task, error: RequestRefused) -> None:
        if task.key:
            self._held.setdefault(task.key, error)


def _trace_of(task: _Task) -> str:
    return task.row.trace or ""


def _is_early(error: RequestRefused | None) -> bool:
    """Whether the refusal of a dependant may mean that a dependency is unknown."""
    return error is not None and error.code in ("invalid", "task_unknown")


def _is_call(row: Row) -> bool:
    return row.submission.startswith(CALL_PREFIX)


def _body_of(row: Row) -> dict[str, Any]:
    """The request, with the data as it was stored.

    `Submission.body` must not get the data: because the outbox has added an id and a key, it would
    encrypt the data deterministically.
    """
    if _is_call(row):
        return dict(from_text(row.submission))
    submission = Submission.from_json(row.submission)
    data, submission.data = submission.data, None
    return submission.body() | {"data": data}


def _field_of(row: Row, name: str) -> Any:
    if f'"{name}"' in row.submission:
        with contextlib.suppress(TypeError, ValueError):  # The row is refused when it is sent.
            return _body_of(row).get(name)
    return None


def _keys_of(rows: Iterable[Row]) -> dict[str, Any]:
    """The ordering keys of the rows that have one, by the rows' ids."""
    return {row.id: key for row in rows if (key := _field_of(row, "key")) is not None}


def _dependencies_of(row: Row) -> list[str]:
    return [str(task_id).lower() for task_id in _field_of(row, "depends_on") or ()]


def _reason(error: QuorateError) -> str:
    return str(error).replace("tasks[0].", "")  # The position in a batch means nothing in a row.


def _is_cluster_wide(error: QuorateError) -> bool:
    return not isinstance(error, RequestRefused) or error.code in _CLUSTER_WIDE


def _proves_delivery(task: _Task, error: RequestRefused) -> bool:
    """Whether the cluster knows a key or an id that only this row has, or has deleted its task.

    A repeated submission may seem to have another body after the cluster has been upgraded.
    """
    if error.code == "idempotency_conflict":
        return task.body.get("idempotency_key") == key_of(task.row.id)
    if error.code == "task_deleted":
        return True
    return error.code == "id_conflict" and task.body.get("id") == task.row.id


def _requests(tasks: Iterable[_Task]) -> Iterator[list[_Task]]:
    request: list[_Task] = []
    characters = 0
    for task in tasks:
        if (is_alone := _is_call(task.row)) and request:
            yield request
            request = []
        request.append(task)
        characters += len(task.row.submission)
        if is_alone or characters >= REQUEST_CHARACTERS:
            yield request
            request, characters = [], 0
    if request:
        yield request
