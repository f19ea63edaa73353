"""Query parameters that many routes have: how fresh a read must be, and which page it returns."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, Generic, NamedTuple, TypeVar

from quorate.cluster.results import Consistency
from quorate.gateway.schema import problems
from quorate.protocol.validation import field_types
from quorate.protocol.validation.field_types import Check
from quorate.protocol.validation.fields import Field, FieldValues, Shape

T_co = TypeVar("T_co", covariant=True)
C = TypeVar("C", bound=int | str)

LIST_LIMIT = 50
LIST_LIMIT_MAX = 1_000  # Higher values are capped, not refused.
# The maximum time that a request may wait. Higher values are capped, not refused.
WAIT_SECONDS_MAX = 60.0
_CONSISTENCIES = {level.value: level for level in Consistency}
_check_index = field_types.integer_text(field_types.integer(0, (1 << 63) - 1))


@dataclass(frozen=True)
class QueryParser(Generic[T_co]):
    """The parameters of a route's query, and the function that turns them into its argument."""

    shape: Shape
    parse: Callable[[Mapping[str, object]], T_co]


def query_shape(*fields: Field[Any]) -> Shape:
    """The shape of a query. It needs no name, because OpenAPI lists each parameter separately."""
    return Shape("", *fields, what="the query")


def query_of(convert: Callable[[FieldValues], T_co], *fields: Field[Any]) -> QueryParser[T_co]:
    """A query with these *fields*. The handler gets the result of *convert* for their values."""
    shape = query_shape(*fields)
    return QueryParser(shape, lambda query: convert(problems.parse(shape, query)))


def fields_query(*fields: Field[Any]) -> QueryParser[FieldValues]:
    """A query that the handler gets as its validated *fields*."""
    return query_of(lambda values: values, *fields)


# For handlers that take no query: `NO_QUERY` refuses all parameters, `IGNORED_QUERY` ignores them.
NO_QUERY: QueryParser[Any] = query_of(lambda _fields: None)
IGNORED_QUERY: QueryParser[Any] = QueryParser(query_shape(), lambda _query: None)


class Reading(NamedTuple):
    """How fresh a read must be."""

    consistency: Consistency
    min_index: int


STALE = Reading(Consistency.STALE, 0)
FRESH = Reading(Consistency.LINEARIZABLE, 0)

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
FRESHNESS = (CONSISTENCY, MIN_INDEX)


def reading_of(fields: FieldValues) -> Reading:
    """How fresh a read must be, from a query that has the fields `FRESHNESS`."""
    return Reading(fields[CONSISTENCY], fields.get(MIN_INDEX, 0))


def limit_of(fields: FieldValues, default: int = LIST_LIMIT) -> int:
    """The size of a page, from a query that has the field `LIMIT`."""
    return min(fields.get(LIMIT, default), LIST_LIMIT_MAX)


READING = query_of(reading_of, *FRESHNESS)


class PageRequest(NamedTuple, Generic[C]):
    """Which page of a list to read."""

    limit: int
    cursor: C | None
    reading: Reading


class Paging(Generic[C]):
    """The parameters and cursors of one list.

    Each list's cursors have their own prefix, so that cursors of other lists are refused. Clients
    must treat cursors as opaque, so their format can change. A cursor needs no escaping in a URL.
    """

    def __init__(
        self,
        prefix: str,
        pattern: str,
        convert: Callable[[str], C],
        write: Callable[[C], str],
        limit: int,
    ) -> None:
        def read(value: object) -> C:
            if isinstance(value, str) and re.fullmatch(prefix + pattern, value):
                return convert(value.removeprefix(prefix))
            raise field_types.refused("must be the `next` value of an earlier page of this list")

        check = Check(read, {"type": "string", "pattern": f"^{prefix}{pattern}$"})
        self._prefix = prefix
        self._write: Callable[[C], str] = write
        self._limit = limit
        self._cursor: Field[C] = Field("cursor", check, "The `next` value of the previous page.")
        self.fields: tuple[Field[Any], ...] = (LIMIT, self._cursor, *FRESHNESS)
        self.query: QueryParser[PageRequest[C]] = query_of(self.request_of, *self.fields)

    def request_of(self, fields: FieldValues) -> PageRequest[C]:
        """The page that a query asks for. The query has `fields`, and may have others."""
        cursor = fields.get(self._cursor, None)
        return PageRequest(limit_of(fields, self._limit), cursor, reading_of(fields))

    def format_cursor(self, cursor: C | None) -> str | None:
        """Format *cursor* as the field `next` of a response. None means the last page."""
        if cursor is None:
            return None
        return self._prefix + self._write(cursor)


def paging_by_name(prefix: str) -> Paging[str]:
    """A list that is sorted by name. The size of a page defaults to the maximum."""
    return Paging(prefix, "[A-Za-z0-9][A-Za-z0-9._:-]{0,127}", str, str, LIST_LIMIT_MAX)


def paging_by_number(prefix: str, *, limit: int) -> Paging[int]:
    """A list whose cursors are numbers. *limit* is the default size of a page."""
    return Paging(prefix, "[0-9a-f]{1,15}", lambda digits: int(digits, 16), "{:x}".format, limit)


def paging_by_text(prefix: str, *, characters_max: int) -> Paging[str]:
    """A list that is sorted by any text. Its cursors have the text's UTF-8 in hexadecimal."""
    return Paging(
        prefix,
        f"([0-9a-f]{{2}}){{1,{4 * characters_max}}}",
        lambda digits: bytes.fromhex(digits).decode(errors="replace"),
        lambda text: text.encode().hex(),
        LIST_LIMIT,
    )


def dotted(name: str) -> str:
    """`meta.NAME` for the parameter `meta[NAME]`, which generated clients send. Others stay."""
    field, bracket, member = name.partition("[")
    return f"{field}.{member[:-1]}" if bracket and member.endswith("]") else name
