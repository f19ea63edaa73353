"""Human-readable pages of the applied log: decoded entries, without payloads and secrets.

`raw_page` is fast and runs on the event loop. Decoding a page is slow and can run on any thread.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import chain
from typing import Any, NamedTuple

from quorate.base.values.events import Event
from quorate.cluster import codec
from quorate.cluster.codec import LogEntry
from quorate.cluster.raft import membership
from quorate.cluster.raft.log import PLACEHOLDER, REGULAR, Log, entry_gone
from quorate.cluster.raft.membership import CONFIGURATION
from quorate.cluster.raft.segments import Entry
from quorate.cluster.replication.event_stream import EventRange
from quorate.cluster.state_machine.handlers import COMMANDS

ENTRIES_MAX = 1_000  # The maximum number of entries on a page.
BYTES_MAX = 4 * 1024 * 1024  # The maximum page size, unless the first entry alone is larger.
# The maximum number of commands on a page. Each submitted task and each event counts as a command.
COMMANDS_MAX = 2_000
EVENTS_MAX = 1_000  # The maximum number of events shown for one entry.


class EntryView(NamedTuple):
    """A log entry. Both times are None for a no-op or a configuration entry.

    If an entry has too many commands for a page, `{"op": "more", "count": n}` stands for the rest.
    *events* is None if the events were not requested or are no longer kept.
    """

    index: int  # type: ignore[assignment]  # The log index; hides tuple.index.
    term: int
    cluster_time_ms: int | None
    wall_time_ms: int | None
    commands: tuple[dict[str, Any], ...]
    events: tuple[Event, ...] | None = None  # The first `EVENTS_MAX` events.
    events_left_out: int = 0


@dataclass(frozen=True, slots=True)
class RawPage:
    """Undecoded log entries, and the range of entries that this node has."""

    log: Log
    entries: Sequence[Entry]
    # Whether the newest entries were requested. If they do not all fit, the oldest are left out.
    is_tail: bool
    first: int
    last: int
    calendar_offset_ms: int  # Add this to an entry's wall time to get the date.
    event_range: EventRange | None = None  # The events of the entries, if they were requested.

    def views(self) -> tuple[EntryView, ...]:
        """Decode the entries that fit on the page. Takes up to a few hundred milliseconds.

        Raises:
            UnsupportedVersion, WireError: this program cannot decode an entry.
            EntriesGone, StorageError: see `Log.read`.
        """
        if not self.is_tail:
            return tuple(self._within_bounds(self.entries))
        return tuple(reversed([*self._within_bounds(reversed(self.entries))]))

    def _within_bounds(self, entries: Iterable[Entry]) -> Iterable[EntryView]:
        size = count = 0
        events = self._events()
        for entry in self.log.read(entries):
            view = _with_events(_view(entry, self.calendar_offset_ms), events)
            size += len(entry[0])
            is_first = count == 0
            count += sum(map(_weight, view.commands)) + len(view.events or ())
            if not is_first and (size > BYTES_MAX or count > COMMANDS_MAX):
                return
            yield view

    def _events(self) -> Mapping[int, Sequence[Event]]:
        """The events of each entry. An entry is left out if any of its events may be missing."""
        events: dict[int, list[Event]] = {}
        if self.event_range is not None:
            complete = range(self.event_range.complete_from, self.last + 1)
            events = {index: [] for _, index, _ in self.entries if index in complete}
            for event in chain.from_iterable(self.event_range.groups):
                if event.index in events:
                    events[event.index].append(event)
        return events


def raw_page(
    log: Log,
    *,
    from_index: int | None,
    before_index: int | None = None,
    limit: int,
    applied_index: int,
    calendar_offset_ms: int = 0,
) -> RawPage:
    """Return applied entries starting at *from_index*, or the newest ones if it is None.

    With *before_index*, only entries before this index are returned.

    Raises:
        EntriesGone: the log no longer has the entry *from_index*. Without *from_index*, this is
            raised if the log no longer has the entry just before *before_index*.
    """
    limit = min(limit, ENTRIES_MAX)
    first, last = _span(log, applied_index)
    newest = last if before_index is None else min(last, before_index - 1)
    required_index = from_index
    if required_index is None and before_index is not None:
        required_index = before_index - 1
    if required_index is not None and 0 < required_index < first:
        raise entry_gone(required_index, first)
    start = max(first, newest - limit + 1) if from_index is None else from_index
    end = min(start + limit, newest + 1)
    entries = log[start - log.first_index : end - log.first_index] if start < end else []
    return RawPage(
        log,
        entries,
        is_tail=from_index is None,
        first=first,
        last=last,
        calendar_offset_ms=calendar_offset_ms,
    )


def _span(log: Log, applied_index: int) -> tuple[int, int]:
    """The first and the last entry that can be shown; last < first if there is none."""
    if not len(log):
        return 1, 0
    # Skip the first entry if it is only a placeholder, because it has no content to show.
    content, _, _ = log[0]
    first = log.first_index + 1 if content == PLACEHOLDER else log.first_index
    return first, max(first - 1, min(log.last_index, applied_index))


def _view(entry: Entry, calendar_offset_ms: int) -> EntryView:
    content, index, term = entry
    if content[:1] != REGULAR:
        return EntryView(index, term, None, None, (_describe_raft_entry(content),))
    described = describe(codec.unpack_entry(content[1:]))
    commands = tuple(_truncate_commands(described["commands"]))
    date_ms = described["wall_time_ms"] + calendar_offset_ms
    return EntryView(index, term, described["cluster_time_ms"], date_ms, commands)


def _with_events(view: EntryView, events: Mapping[int, Sequence[Event]]) -> EntryView:
    if view.index not in events:
        return view
    entry_events = events[view.index]
    left_out = max(0, len(entry_events) - EVENTS_MAX)
    return view._replace(events=tuple(entry_events[:EVENTS_MAX]), events_left_out=left_out)


def _truncate_commands(commands: Iterable[dict[str, Any]]) -> Iterable[dict[str, Any]]:
    weight_left = COMMANDS_MAX
    left_out = 0
    for command in commands:
        weight = _weight(command)
        if weight_left <= 0:
            left_out += weight
            continue
        if weight > weight_left:
            left_out += weight - weight_left
            yield {**command, "tasks": command["tasks"][:weight_left]}
        else:
            yield command
        weight_left -= weight
    if left_out:
        yield {"op": "more", "count": left_out}


def _weight(command: dict[str, Any]) -> int:
    return max(1, len(command.get("tasks", ())))


def _describe_raft_entry(content: bytes) -> dict[str, Any]:
    """Describe one of Raft's own entries: a configuration or a leader's no-op."""
    if content[:1] != CONFIGURATION:
        return {"op": "no_op"}
    members = membership.unpack(content).members
    return {
        "op": "configure",
        "members": [{"id": member.id, "raft": member.raft} for member in members],
    }


def describe(entry: LogEntry) -> dict[str, Any]:
    """The entry as plain values, without the content of payloads and `meta`."""
    return {
        "cluster_time_ms": entry.cluster_time_ms,
        "wall_time_ms": entry.wall_time_ms,
        "commands": [
            {"op": command.op, "origin": group.origin, **COMMANDS[type(command)].describe(command)}
            for group in entry.groups
            for command in group.commands
        ],
    }
