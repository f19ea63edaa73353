"""The audit trail as a part of the state, and its query."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from itertools import dropwhile, islice
from typing import NamedTuple

from quorate.cluster.state_machine.audit.trail import RETENTION_MS, Record, Trail
from quorate.cluster.state_machine.parts import (
    Clock,
    Contents,
    Loading,
    Part,
    Row,
    Section,
    Timer,
    batches,
)
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.registry import answers
from quorate.cluster.state_machine.scope import Hides, all_queues
from quorate.cluster.state_machine.state import State


class TrailPage(NamedTuple):
    """A page of records, the newest first, with the trail's retention and its counts of drops."""

    records: tuple[Record, ...]
    next: int | None
    retention_ms: int
    dropped: tuple[tuple[str, int], ...]  # See `Trail.dropped`.


@dataclass(frozen=True, slots=True)
class ReadTrail(Query[TrailPage]):
    """The records with numbers below *cursor* that match every filter that is set."""

    limit: int
    cursor: int | None = None
    action: str | None = None
    without: tuple[str, ...] = ()  # Actions to leave out.
    by: Callable[[str], bool] | None = None  # Takes the name of a caller.
    target: str | None = None
    from_ms: int | None = None
    before_ms: int | None = None
    mentions: tuple[str, ...] = ()  # Details with one of these texts count as on the target.

    def matches(self, record: Record) -> bool:
        """Whether *record* passes the filters."""
        return (
            self.action in (None, record.action)
            and record.action not in self.without
            and (self.by is None or (record.by is not None and self.by(record.by)))
            and (
                self.target in (None, record.target)
                or any(text in record.details for text in self.mentions)
            )
            and (self.from_ms is None or record.date_ms >= self.from_ms)
            and (self.before_ms is None or record.date_ms < self.before_ms)
        )


@answers(ReadTrail, scope=all_queues, hides=Hides.NOTHING)
def read_trail(state: State, query: ReadTrail) -> TrailPage:
    """A full page, unless it is the last. The trail is small enough to be searched at once."""
    trail = state.of(Trail)
    cursor = trail.newest_number + 1 if query.cursor is None else query.cursor
    older = dropwhile(lambda record: record.number >= cursor, reversed(trail.by_number.values()))
    matching = filter(query.matches, older)
    records = tuple(islice(matching, query.limit))
    next_cursor = records[-1].number if next(matching, None) else None
    return TrailPage(records, next_cursor, trail.retention_ms, tuple(sorted(trail.dropped.items())))


def _next_ms(state: State) -> int | None:
    trail: Trail = state.records[Trail]
    return None if trail.oldest is None else trail.oldest.wall_ms + trail.retention_ms


def _expire(state: State) -> bool:
    trail: Trail = state.records[Trail]
    if trail.oldest is None or state.now.wall_ms < trail.oldest.wall_ms + trail.retention_ms:
        return False
    trail.remove(trail.oldest)
    return True


def _dump_trail(state: State) -> Contents:
    trail = state.of(Trail)
    if trail.newest_number or trail.retention_ms != RETENTION_MS:
        yield trail.newest_number, trail.retention_ms, *trail.dropped.items()


def _load_trail(loading: Loading, newest_number: int, retention_ms: int, *dropped: Row) -> None:
    trail = loading.state.of(Trail)
    trail.newest_number, trail.retention_ms = newest_number, retention_ms
    trail.dropped.update(dropped)


def _dump_records(state: State) -> Contents:
    return batches(state.of(Trail).by_number.values(), lambda record: record.size)


def _load_records(loading: Loading, *rows: Row) -> None:
    for row in rows:
        loading.state.of(Trail).append(Record(*row))


AUDIT = Part(
    records=Trail,
    sections=(
        Section("audit", _dump_trail, _load_trail),
        Section("audit_records", _dump_records, _load_records),
    ),
    free=None,
    timers=(Timer(Clock.WALL, _next_ms, _expire),),
)
