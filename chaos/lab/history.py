"""A history: the requests that clients sent and the replies they got, one row per request.

This module defines the rows, and functions that compute outages and latencies from them. All times
of a history are readings of one monotonic clock, in seconds.

The outcomes of requests have Jepsen's names: a request with `ok` took effect, one with `fail`
certainly did not, and one with `info` may have taken effect. As in Jepsen, a "process" is one
logical client. After an `info`, that process sends no more requests, and the client continues under
a new process name.
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from enum import StrEnum
from itertools import pairwise
from typing import Any, NamedTuple, TextIO

PROCESS_NUMBER = "#"  # When `client3` has been replaced twice, its name is `client3#2`.
ABANDONED = "abandoned"  # The `value` of a request for which the client stopped waiting.
FOREVER = float("inf")
# If clients send nothing for longer than this, the pause does not count as an outage.
PAUSE_SECONDS = 0.5
_WRITES = frozenset({"submit", "cancel", "retry", "signal", "complete", "fail", "release"})


class Type(StrEnum):
    """What a client knows about the outcome of its request."""

    OK = "ok"
    FAIL = "fail"
    INFO = "info"


class Row(NamedTuple):
    """One request, from the call to the reply.

    `f` is Jepsen's name for the operation, such as `submit`, `task` (a read) or `complete`. `args`
    are its arguments. `value` holds the relevant fields of the reply if the outcome is `ok`, and
    the error code if it is `fail`. `index` is the log index in the reply, 0 if there was none.
    """

    process: str
    f: str
    args: Mapping[str, Any]
    request_id: str
    invoked: float
    returned: float  # Infinity while there is no reply.
    type: Type
    value: Any = None
    node: str = ""
    index: int = 0  # type: ignore[assignment]  # Hides tuple.index.

    @property
    def client(self) -> str:
        """The name of the client, which stays the same when its process is replaced."""
        return self.process.partition(PROCESS_NUMBER)[0]

    @property
    def task_id(self) -> str | None:
        """The id of the task that this request is about.

        For a successful submission, this is the id in the reply. It differs from the submitted id
        if the request repeated an idempotency key.
        """
        if self.f == "submit" and self.type is Type.OK and "id" in self.value:
            return str(self.value["id"])
        return self.args.get("id")


_RETURNED = Row._fields.index("returned")


class Recorder:
    """Builds a history by adding a row whenever a request ends."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self.clock = clock
        self.rows: list[Row] = []
        # The requests in flight, by number: the fields of their `Row` up to `invoked`.
        self._open: dict[int, tuple[str, str, Mapping[str, Any], str, float]] = {}
        self._count = 0

    def invoke(self, process: str, f: str, args: Mapping[str, Any], *, request_id: str) -> int:
        """Record that *process* sends a request now; returns the number to pass to `end`."""
        self._count += 1
        self._open[self._count] = (process, f, args, request_id, self.clock())
        return self._count

    def end(
        self, number: int, type_: Type, value: Any = None, *, node: str = "", index: int = 0
    ) -> Row:
        """Record that the request got its reply now, or that the client gave up."""
        process, f, args, request_id, invoked = self._open.pop(number)
        row = Row(process, f, args, request_id, invoked, self.clock(), type_, value, node, index)
        self.rows.append(row)
        return row

    def history(self) -> list[Row]:
        """Return every row in the order of the calls. Requests in flight count as `info`."""
        waiting = (Row(*call, returned=FOREVER, type=Type.INFO) for call in self._open.values())
        return sorted([*self.rows, *waiting], key=_invoked)


def successor(process: str) -> str:
    """Return the new name for the client *process* after a request with an unknown outcome."""
    name, _, number = process.partition(PROCESS_NUMBER)
    return f"{name}{PROCESS_NUMBER}{int(number or 0) + 1}"


def write_rows(rows: Iterable[Row], file: TextIO) -> None:
    """Write *rows* as JSON, one per line."""
    for row in rows:
        returned = None if row.returned == FOREVER else row.returned
        line = [*row[:_RETURNED], returned, *row[_RETURNED + 1 :]]
        file.write(json.dumps(line, ensure_ascii=False) + "\n")


def read_rows(lines: Iterable[str]) -> Iterator[Row]:
    """Read what `write_rows` wrote.

    Raises:
        ValueError: a line is not a valid row; the message says which and why.
    """
    for number, line in enumerate(lines, start=1):
        try:
            fields = json.loads(line)
            process, f, args, request_id, invoked, returned, type_, value, node, index = fields
            ended = FOREVER if returned is None else float(returned)
            row = Row(process, f, args, request_id, invoked, ended, Type(type_), value, node, index)
        except (TypeError, ValueError) as error:
            raise ValueError(f"line {number} is not a row of a history: {error}") from None
        yield row


def _invoked(row: Row) -> float:
    return row.invoked


class Gap(NamedTuple):
    """A period in which no write was acknowledged."""

    since: float
    seconds: float

    def __str__(self) -> str:
        return f"{self.seconds:.2f} s, starting at {self.since:.2f} s"


def acknowledgements(rows: Iterable[Row]) -> list[float]:
    """Return when each successful submission was acknowledged, earliest first."""
    return sorted(row.returned for row in rows if row.f == "submit" and row.type is Type.OK)


def longest_gap(rows: Iterable[Row], since: float, until: float) -> Gap:
    """Return the longest period between *since* and *until* without an acknowledged submission."""
    within = [moment for moment in acknowledgements(rows) if since < moment < until]
    gaps = [Gap(earlier, later - earlier) for earlier, later in pairwise([since, *within, until])]
    return max(gaps, key=lambda gap: gap.seconds)


def longest_outage(rows: Iterable[Row]) -> Gap | None:
    """Return the longest period in which clients sent submissions, but no write succeeded.

    Unlike `longest_gap`, this ignores periods in which no client was submitting. Returns None if
    there were no submissions at all.
    """
    writes = [row for row in rows if row.f in _WRITES]
    submissions = sorted((row for row in writes if row.f == "submit"), key=_invoked)
    if not submissions:
        return None
    last = max(row.returned if row.returned < FOREVER else row.invoked for row in submissions)
    first = submissions[0].invoked
    done = (row.returned for row in writes if row.type is Type.OK and first <= row.returned <= last)
    edges = pairwise([first, *sorted(done), last])
    longest = Gap(first, 0.0)
    # An outage lies between two successful writes, so a shorter interval cannot hold a longer one.
    for begin, end in sorted(edges, key=lambda edge: edge[0] - edge[1]):  # Longest first.
        if end - begin <= longest.seconds:
            break
        tried = [Gap(begin, 0.0), *_submitting_periods(submissions, begin, end)]
        longest = max(longest, *tried, key=lambda gap: gap.seconds)
    return longest


def _submitting_periods(submissions: Iterable[Row], begin: float, end: float) -> Iterator[Gap]:
    """Yield the periods between *begin* and *end* in which clients kept sending submissions.

    A pause longer than `PAUSE_SECONDS` ends a period, unless a submission has failed. After a
    failure, nothing shows that the cluster works again before *end*.
    """
    since = until = -FOREVER  # No period yet: the first one that is yielded is empty.
    for row in submissions:
        if row.returned <= begin or row.invoked >= end:
            continue
        if row.invoked > until + PAUSE_SECONDS:
            yield Gap(since, max(0.0, until - since))
            since = max(begin, row.invoked)
        has_failed = row.type is not Type.OK and row.invoked >= begin and row.value != ABANDONED
        until = end if has_failed else max(until, min(end, row.returned))
    yield Gap(since, max(0.0, until - since))


def outage(rows: Iterable[Row], since: float) -> float:
    """Return how long it took after *since* until a new submission was acknowledged."""
    began_since = [row for row in rows if row.invoked >= since]
    return min(acknowledgements(began_since), default=FOREVER) - since


def format_outage(seconds: float) -> str:
    """Format a duration that `outage` returned."""
    return f"{seconds:.2f} s" if seconds < FOREVER else "never during the run"


def slowest(rows: Iterable[Row]) -> float:
    """Return the duration of the slowest request, successful or not, or 0 if *rows* is empty."""
    return max((row.returned - row.invoked for row in rows), default=0.0)
