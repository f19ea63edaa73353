"""Query parameters: which ones each path accepts, and how they are read."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, NamedTuple

from quorate.cluster.results import Consistency
from quorate.cluster.state_machine.flow_control.queries import ListLimits
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.schedules.queries import ListSchedules
from quorate.cluster.state_machine.scheduling.queries import ListQueues, ListWorkers
from quorate.cluster.state_machine.searches.failures import ListFailures
from quorate.cluster.state_machine.searches.queries import ListDead, ListTasks
from quorate.gateway.schema import field_types, task_filters
from quorate.gateway.schema.field_types import Check
from quorate.gateway.schema.fields import Field, Members, Shape
from quorate.gateway.schema.requests import WAIT_SECONDS_MAX
from quorate.gateway.schema.task_filters import PARAMETERS, QUEUE, TYPE, WITHOUT_STATUS

LIST_LIMIT = 50
LIST_LIMIT_MAX = 1_000  # Higher values are capped, not refused.
# Each list's cursors have their own prefix, so that cursors of other lists are refused.
TASKS, WORKERS, DEAD, QUEUES, SCHEDULES, LIMITS = "t", "w", "d", "q", "s", "l"
_CONSISTENCIES = {level.value: level for level in Consistency}
_check_index = field_types.integer_text(field_types.integer(0, (1 << 63) - 1))


class Reading(NamedTuple):
    """How fresh a read must be."""

    consistency: Consistency
    min_index: int


STALE = Reading(Consistency.STALE, 0)
FRESH = Reading(Consistency.LINEARIZABLE, 0)


def _check_number(list_: str) -> Check[int]:
    pattern = rf"{list_}[0-9a-f]{{1,15}}"

    def read(value: object) -> int:
        if isinstance(value, str) and re.fullmatch(pattern, value):
            return int(value[1:], 16)
        raise field_types.refused(_NO_CURSOR)

    return Check(read, {"type": "string", "pattern": f"^{pattern}$"})


def _check_name(list_: str) -> Check[str]:
    pattern = rf"{list_}[A-Za-z0-9][A-Za-z0-9._:-]{{0,127}}"

    def read(value: object) -> str:
        if isinstance(value, str) and re.fullmatch(pattern, value):
            return value.removeprefix(list_)
        raise field_types.refused(_NO_CURSOR)

    return Check(read, {"type": "string", "pattern": f"^{pattern}$"})


_NO_CURSOR = "must be the `next` value of an earlier page of this list"
_NEXT = "The `next` value of the previous page."

CONSISTENCY = Field(
    "consistency",
    field_types.one_of(_CONSISTENCIES),
    "`stale` reads this node's state without asking the leader; it may miss recent writes.",
    default=Consistency.LINEARIZABLE.value,
)
MIN_INDEX = Field(
    "min_index",
    _check_index,
    "The read reflects at least this log index. Pass the `Quorate-Applied-Index` header of an "
    "earlier response.",
)
LIMIT = Field(
    "limit",
    field_types.integer_text(field_types.integer(1, (1 << 63) - 1)),
    f"Maximum number of items; values above {LIST_LIMIT_MAX:,} are capped.",
)
TASK_CURSOR = Field("cursor", _check_number(TASKS), _NEXT)
WORKER_CURSOR = Field("cursor", _check_number(WORKERS), _NEXT)
DEAD_CURSOR = Field("cursor", _check_number(DEAD), _NEXT)
QUEUE_CURSOR = Field("cursor", _check_name(QUEUES), _NEXT)
SCHEDULE_CURSOR = Field("cursor", _check_name(SCHEDULES), _NEXT)
LIMIT_CURSOR = Field("cursor", _check_name(LIMITS), _NEXT)
FROM_INDEX = Field(
    "from",
    field_types.integer_text(field_types.integer(1, (1 << 63) - 1)),
    "Index of the first entry; if omitted, the newest entries are returned.",
)
BEFORE_INDEX = Field(
    "before",
    field_types.integer_text(field_types.integer(1, (1 << 63) - 1)),
    "Return only entries before this index.",
)
WITH_EVENTS = Field(
    "events",
    field_types.one_of({"true": True, "false": False}),
    "`true`: add the events that each entry caused.",
    default="false",
)
WAIT = Field(
    "wait",
    field_types.decimal_text(field_types.wait_seconds),
    f"Seconds to wait for the task to end; {WAIT_SECONDS_MAX:g} at most.",
    default=0,
)

_FRESHNESS = (CONSISTENCY, MIN_INDEX)


def _query(name: str, *fields: Field[Any], unserved: frozenset[str] = frozenset()) -> Shape:
    return Shape(name, *fields, what="the query", unserved=unserved)


NOTHING = _query("NoQuery")
READING = _query("Reading", *_FRESHNESS)
TASK_READING = _query("TaskReading", WAIT, *_FRESHNESS)
# `parent` is reserved by the public API; this version does not support it.
LISTING = _query(
    *("Listing", *PARAMETERS, LIMIT, TASK_CURSOR, *_FRESHNESS),
    unserved=frozenset({"parent"}),
)
FAILURE_LISTING = _query("FailureListing", *WITHOUT_STATUS, LIMIT, *_FRESHNESS)
ROSTER = _query("Roster", LIMIT, WORKER_CURSOR, *_FRESHNESS)
QUEUE_LISTING = _query("QueueListing", LIMIT, QUEUE_CURSOR, *_FRESHNESS)
SCHEDULE_LISTING = _query("ScheduleListing", LIMIT, SCHEDULE_CURSOR, *_FRESHNESS)
LIMIT_LISTING = _query("LimitListing", LIMIT, LIMIT_CURSOR, *_FRESHNESS)
LOG_PAGE = _query("LogPage", FROM_INDEX, BEFORE_INDEX, LIMIT, WITH_EVENTS)
DEAD_LISTING = _query("DeadListing", QUEUE, TYPE, LIMIT, DEAD_CURSOR, *_FRESHNESS)


class LogPage(NamedTuple):
    """The requested part of the log; without `from_index`, its newest entries."""

    from_index: int | None
    before_index: int | None
    limit: int
    has_events: bool


def log_page(query: Mapping[str, object]) -> LogPage:
    """Parse the query parameters for reading the log: the range, and whether to include events."""
    members = _read(LOG_PAGE, query)
    return LogPage(
        members.get(FROM_INDEX, None),
        members.get(BEFORE_INDEX, None),
        _limit(members),
        members[WITH_EVENTS],
    )


def listing(query: Mapping[str, object]) -> tuple[ListTasks, Reading]:
    """Parse the query parameters for listing tasks: filters, pagination and read consistency."""
    members = LISTING.read(task_filters.parameters(query))
    wanted = task_filters.filter_of(members)
    members.close()
    tasks = ListTasks(wanted, _limit(members), members.get(TASK_CURSOR, None))
    return tasks, _reading(members)


def failure_listing(query: Mapping[str, object]) -> tuple[ListFailures, int, Reading]:
    """Parse the query parameters for listing failures: filters, `limit` and read consistency."""
    members = FAILURE_LISTING.read(task_filters.parameters(query))
    wanted = task_filters.filter_of(members)
    members.close()
    failures = ListFailures(wanted._replace(status=TaskStatus.FAILED))
    return failures, _limit(members), _reading(members)


def roster(query: Mapping[str, object]) -> tuple[ListWorkers, Reading]:
    """Parse the query parameters for listing workers. The page size defaults to the maximum."""
    members = _read(ROSTER, query)
    limit = _limit(members, LIST_LIMIT_MAX)
    return ListWorkers(limit=limit, cursor=members.get(WORKER_CURSOR, None)), _reading(members)


def queue_listing(query: Mapping[str, object]) -> tuple[ListQueues, Reading]:
    """Parse the query parameters for listing queues. The page size defaults to the maximum."""
    members = _read(QUEUE_LISTING, query)
    limit = _limit(members, LIST_LIMIT_MAX)
    return ListQueues(limit=limit, cursor=members.get(QUEUE_CURSOR, None)), _reading(members)


def schedule_listing(query: Mapping[str, object]) -> tuple[ListSchedules, Reading]:
    """Parse the query parameters for listing schedules.

    The page size defaults to the maximum.
    """
    members = _read(SCHEDULE_LISTING, query)
    limit = _limit(members, LIST_LIMIT_MAX)
    return ListSchedules(limit, members.get(SCHEDULE_CURSOR, None)), _reading(members)


def limit_listing(query: Mapping[str, object]) -> tuple[ListLimits, Reading]:
    """Parse the query parameters for listing limits. The page size defaults to the maximum."""
    members = _read(LIMIT_LISTING, query)
    limit = _limit(members, LIST_LIMIT_MAX)
    return ListLimits(limit, members.get(LIMIT_CURSOR, None)), _reading(members)


def dead_listing(query: Mapping[str, object]) -> tuple[ListDead, Reading]:
    """Parse the query for listing dead letters: filters, pagination and read consistency."""
    members = _read(DEAD_LISTING, query)
    dead = ListDead(
        queue=members.get(QUEUE, None),
        type=members.get(TYPE, None),
        limit=_limit(members),
        cursor=members.get(DEAD_CURSOR, None),
    )
    return dead, _reading(members)


def task_reading(query: Mapping[str, object]) -> tuple[float, Reading]:
    """How long to wait for a task's end, in seconds, and how fresh the read must be."""
    members = _read(TASK_READING, query)
    return min(members[WAIT] / 1000, WAIT_SECONDS_MAX), _reading(members)


def reading(query: Mapping[str, object]) -> Reading:
    """Parse the read consistency parameters, and reject any other query parameter."""
    return _reading(_read(READING, query))


def nothing(query: Mapping[str, object]) -> None:
    """Check that there are no query parameters."""
    if query:
        _read(NOTHING, query)


def cursor_text(list_: str, cursor: int | str | None) -> str | None:
    """Encode a pagination cursor. Clients must treat it as opaque, so its format can change."""
    if cursor is None:
        return None
    return f"{list_}{cursor}" if isinstance(cursor, str) else f"{list_}{cursor:x}"


def _read(shape: Shape, query: Mapping[str, object]) -> Members:
    members = shape.read(query)
    members.close()
    return members


def _limit(members: Members, default: int = LIST_LIMIT) -> int:
    return min(members.get(LIMIT, default), LIST_LIMIT_MAX)


def _reading(members: Members) -> Reading:
    return Reading(members[CONSISTENCY], members.get(MIN_INDEX, 0))
