"""The rows of an outbox: tasks that an application stores in its own database transaction.

It knows no database and no ORM: `quorate.sqlalchemy` and `quorate.django` each have a `Store`.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Any, NamedTuple, Protocol

from quorate.base.values.constants import PAYLOAD_BYTES_MAX
from quorate.client.client import Client, many_tasks
from quorate.client.defaults import sources
from quorate.client.long_fields import check_options
from quorate.client.read_only import check_call
from quorate.client.submissions import Submission, check_data, requested
from quorate.conversion.sizes import Oversized, check_size
from quorate.conversion.values import plain, to_text
from quorate.protocol.validation.field_types import Invalid
from quorate.protocol.validation.signal_fields import check_signal_id, check_signal_name
from quorate.protocol.validation.task_options import NOT_OF_RECIPIENT, SUBMISSION
from quorate.protocol.wire.debounce import ordering_key
from quorate.protocol.wire.encoding import pack
from quorate.protocol.wire.ids import new_alias, new_id, normalized

TABLE = "quorate_outbox"
ID_CHARACTERS = 36
# How the row of a signal or a message begins. Its object has the name of the `call`, the `request`,
# an ordering `key`, and for a signal its task in `depends_on`.
CALL_PREFIX = '{"call":'

# The rows that this process has added while it had a test's cluster. That cluster gets no others.
rows_of_tests: set[str] = set()


class TooLarge(Oversized):
    """A task's data is too large for an outbox."""


class Row(NamedTuple):
    """A task, a signal or a message that waits to be sent. Its fields are the table's columns."""

    id: str  # The task's id too, unless the application has chosen another one.
    submission: str  # As `Submission.to_json` writes it, with all that makes it safe to repeat.
    trace: str | None  # The trace context of the transaction, as a JSON object of headers.


class Store(Protocol):
    """The table of an outbox. Each call is a short transaction, and any thread may make it.

    A row *waits* unless it has a refusal. A call must neither see nor wait for the rows of open
    transactions, whatever isolation level the application has chosen.
    """

    # Whether only the application's own connection can see the table, as with SQLite in memory. A
    # relay then starts no thread, and works only in `flush`.
    is_private: bool
    # Whether a deletion in the background could fail the application's next transaction.
    has_one_writer: bool
    stays_connected: bool  # Whether a worker keeps its connection while the table is empty.

    def waiting(self, *, after: str, limit: int, containing: Sequence[str] = ()) -> Sequence[str]:
        """Return the first ids of waiting rows that are greater than *after*, in order.

        With *containing*, only of rows whose submission has one of these texts.
        """

    def read(self, ids: Sequence[str]) -> Sequence[Row]:
        """Return those of the rows that are committed and wait."""

    def delete(self, ids: Sequence[str]) -> None:
        """Delete those of the rows that exist."""

    def refuse(self, row_id: str, reason: str) -> None:
        """Set the refusal of a row."""

    def explain(self, ids: Sequence[str], reason: str) -> None:
        """Set the last error of rows that go on waiting."""

    def release(self) -> None:
        """Close the connections that were opened for the calling thread. Later calls still work."""


def groups_to_write(ids: Sequence[str], *, is_mysql: bool) -> list[Sequence[str]]:
    """Split *ids* into those that one UPDATE or DELETE may name.

    For several keys MySQL may scan the table, and then waits for each row of an open transaction.
    """
    return [[row_id] for row_id in sorted(ids)] if is_mysql else [ids]


def new_row(submission: Submission[Any], client: Client) -> tuple[str, Row]:
    """Return the task's id and its row, with all that *client* would add to a submission now.

    The submission is checked here, because no caller is left to see an error when it is sent.

    Raises:
        TypeError: *submission* is not a `Submission`, or its data cannot be sent.
        ValueError: an option is invalid.
        TooLarge: the data does not fit into a row.
    """
    if not isinstance(submission, Submission):
        raise TypeError(f"{submission!r} is not a submission: pass `handler.submission(…)`")
    check_call("submit", {})
    outgoing = many_tasks([submission])
    with client._middleware(outgoing):
        (body,) = outgoing.tasks
        # An id that the application has chosen may be repeated, so it cannot be the table's key.
        row_id = new_id() if "id" in submission.options else body["id"]
        try:
            check_size(body["data"], PAYLOAD_BYTES_MAX, f"{body['type']}: data")
        except Oversized as error:
            raise TooLarge(*error.args) from None
        try:
            if "debounce" in body and "id" not in submission.options:
                row_id = body["id"] = _alias_of(plain(body))
            body.setdefault("idempotency_key", key_of(row_id))
            text = to_text(body)
        except Exception as error:
            check_options(body)
            check_data([submission], error)
            raise
        _check(body, characters=len(text))
    return str(body["id"]).lower(), _row(row_id, text, outgoing.headers)


def signal_key(task_id: str) -> str:
    """The ordering key of the rows with signals for a task."""
    return f"signal:{str(task_id).lower()}"


def message_key(task: Submission[Any]) -> str:
    """The ordering key of the rows with messages for *task*. Only the cluster knows equal tasks."""
    return str(requested(task.options).get("key") or f"message:{task.type}")


def signal_row(request: dict[str, Any]) -> Row:
    """Return the row for a request of `signal`. Raises as `new_row` does."""
    if (task_id := normalized(str(request["task_id"]))) is None:
        raise ValueError(f"the id of a task must be a UUID, not {request['task_id']!r}")
    return _call_row("signal", request, {}, key=signal_key(task_id), depends_on=[task_id])


def message_row(key: str, request: dict[str, Any], headers: dict[str, str]) -> Row:
    """Return the row for a request of `send`. Raises as `new_row` does."""
    task = request["task"]
    if names := sorted(NOT_OF_RECIPIENT.intersection(task)):
        raise ValueError(f"{task['type']}: {names[0]} cannot be given for the task of a message")
    _check(task, characters=len(to_text(task)))
    return _call_row("send", request, headers, key=key, depends_on=task.get("depends_on", []))


def _call_row(call: str, request: dict[str, Any], headers: dict[str, str], **order: Any) -> Row:
    check_call(call, request)
    for field, check in (("name", check_signal_name), ("id", check_signal_id)):
        try:
            check.read(plain(request[field]))
        except Invalid as invalid:
            raise ValueError(f"the {field} of a signal {invalid.errors[0][1]}") from None
    return _row(new_id(), to_text({"call": call, **order, "request": request}), headers)


def _row(row_id: str, text: str, headers: dict[str, str]) -> Row:
    if sources.tests:
        rows_of_tests.add(row_id)
    return Row(row_id, text, json.dumps(headers) if headers else None)


def key_of(row_id: str) -> str:
    """The idempotency key of a row. The cluster remembers it after the task has been removed."""
    return f"outbox:{row_id}"


def text_of(name: str, value: object) -> str:
    """What the submission in each row contains whose field *name* has this *value*."""
    return to_text({name: value})[1:-1]


def _alias_of(body: dict[str, Any]) -> str:
    """An id by which the cluster finds the task even if the submission joins an earlier one."""
    return new_alias(ordering_key(body["type"], body, body["data"]))


def _check(body: dict[str, Any], *, characters: int) -> None:
    if SUBMISSION.read(body).errors:
        # Check again as the node will see it, with lists for tuples and strings for UUIDs.
        errors = SUBMISSION.read(plain(body)).errors
        if errors:
            raise ValueError(f"{body['type']}: {', '.join(' '.join(error) for error in errors)}")
    # Pack the data only if it could be too large. That takes less than 3 bytes for each character
    # of the text: at worst, a float has 4 characters here and 9 bytes in the cluster.
    if characters * 3 > PAYLOAD_BYTES_MAX:
        size = len(pack(plain(body["data"])))
        if size > PAYLOAD_BYTES_MAX:
            raise TooLarge(
                f"{body['type']}: data has {size:,} bytes, the limit is {PAYLOAD_BYTES_MAX:,}"
            )
