"""Long polls of readers that follow one task with a cursor."""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import partial
from typing import NamedTuple, TypeVar

from quorate.cluster.results import Consistency, QueryResult
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.tasks.queries import GetStatus
from quorate.gateway.access.scopes import unknown_task
from quorate.gateway.schema import queries
from quorate.gateway.schema.queries import WAIT_SECONDS_MAX, Reading
from quorate.gateway.server.service import Service
from quorate.protocol.validation import field_types
from quorate.protocol.validation.field_types import Check
from quorate.protocol.validation.fields import Field, FieldValues

A = TypeVar("A")

WAIT = Field(
    "wait",
    field_types.decimal_text(field_types.wait_seconds),
    f"Seconds to wait if there is nothing new; {WAIT_SECONDS_MAX:g} at most.",
    default=0,
)


class Poll(NamedTuple):
    cursor: str | None
    wait_seconds: float
    reading: Reading


def check_cursor(pattern: str) -> Check[str]:
    matches = re.compile(pattern).fullmatch

    def read(value: object) -> str:
        if isinstance(value, str) and matches(value):
            return value
        actual = field_types.format_value(value)
        raise field_types.refused(f"must be the `next` value of an earlier response, not {actual}")

    return Check(read, {"type": "string", "pattern": f"^{pattern}$"})


def cursor_field(pattern: str, description: str) -> Field[str]:
    return Field("cursor", check_cursor(pattern), description)


def query_with(cursor: Field[str]) -> queries.QueryParser[Poll]:
    """The query of a long poll: its *cursor*, `wait`, and how fresh the read must be."""
    return queries.query_of(partial(poll_of, cursor=cursor), cursor, WAIT, *queries.FRESHNESS)


def poll_of(fields: FieldValues, cursor: Field[str]) -> Poll:
    seconds = min(fields[WAIT] / 1000, WAIT_SECONDS_MAX)
    return Poll(fields.get(cursor, None), seconds, queries.reading_of(fields))


async def read_change(
    service: Service,
    task_id: str,
    query: Query[A | None],
    poll: Poll,
    is_changed: Callable[[A], bool],
) -> QueryResult[A | None]:
    """Repeat *query* after each event of the task, until *is_changed* holds or the wait is over."""
    until = service.now() + poll.wait_seconds
    with service.notifier.task_changing(task_id) as wakeup:
        result = await service.read(query, poll.reading)
        while result.value is not None and not is_changed(result.value):
            if service.is_stopping or service.now() >= until:
                break
            async with service.while_visible(
                GetStatus(task_id, skips_archive=True), unknown_task(task_id)
            ):
                if not await wakeup.wait(until):
                    break
            since = Reading(Consistency.STALE, max(result.index, wakeup.index))
            result = await service.read(query, since)
        return result
