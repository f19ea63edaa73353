"""Draws the messages between simulated nodes as a sequence diagram: an SVG without scripts.

Each node is a vertical line, and time runs downwards. Every message and every event has a row of
its own, so labels cannot overlap. A message that is sent repeatedly is drawn only once, with a
count.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from math import ceil
from typing import NamedTuple
from xml.sax.saxutils import escape

COLUMN, LEFT, RIGHT = 300, 130, 60  # Distance between two nodes, and the margins.
ROW, EVENT_ROW = 23, 30
# A repeated message gets a new row if the pause before it is longer than this.
TOGETHER_SECONDS = 0.1
SLOW_SECONDS = 0.005  # A message that takes at least this long is labelled with its delay.
LEGEND_COLUMNS, LEGEND_ROW = 3, 20


class Arrow(NamedTuple):
    """One frame sent from one node to another."""

    sent_at: float
    arrived_at: float
    source: str
    target: str
    kind: str


class Mark(NamedTuple):
    """An event, described by a sentence that usually begins with the name of a node."""

    at: float
    text: str


class Meaning(NamedTuple):
    """The plain-English label of a kind of message, and the group that decides its colour."""

    text: str
    group: str


class Group(NamedTuple):
    """A group of messages in the legend."""

    colour: str
    text: str
    dashes: str = ""


GROUPS: Mapping[str, Group] = {
    "entries": Group("#1d4ed8", "the leader sends new log entries"),
    "confirmed": Group("#0e7490", "a follower confirms log entries"),
    "votes": Group("#b91c1c", "an election: requests for votes, and votes"),
    "requests": Group("#7e22ce", "requests of clients, forwarded to the leader"),
    "signs": Group("#6b7280", "heartbeats and pings: the sender is alive", "2 4"),
    "others": Group("#a16207", "everything else", "8 3"),
}
MEANINGS: Mapping[str, Meaning] = {
    "append_entries": Meaning("new log entries", "entries"),
    "committed": Meaning("which entries are committed", "entries"),
    "next_node_idx": Meaning("confirms entries", "confirmed"),
    "heartbeat": Meaning("heartbeat", "signs"),
    "heartbeat_ack": Meaning("answers the heartbeat", "signs"),
    "ping": Meaning("ping", "signs"),
    "pre_vote": Meaning("would you vote for me?", "votes"),
    "pre_vote_granted": Meaning("yes, I would", "votes"),
    "request_vote": Meaning("vote for me", "votes"),
    "response_vote": Meaning("you have my vote", "votes"),
    "campaign": Meaning("start an election now", "votes"),
    "stale_term": Meaning("your term is over", "votes"),
    "replica": Meaning("commands, and answers to them", "requests"),
    "greeting": Meaning("connects", "others"),
    "proof": Meaning("proves that it knows the secret", "others"),
    "snapshot": Meaning("part of a snapshot", "others"),
    "disks": Meaning("what it knows about the nodes' disks", "others"),
    "bytes": Meaning("part of a message", "others"),
}
_STATES = {  # The state of a node after each kind of event.
    re.compile(r"(\S+) leads term \d+"): "leads",
    re.compile(r"(\S+) no longer leads term \d+"): "runs",
    re.compile(r"(\S+) is up"): "runs",
    re.compile(r"(\S+) is down\b.*"): "down",
}
_STYLE = """
svg { font: 12px system-ui, sans-serif; background: #fff; }
text { fill: #1f2937; paint-order: stroke; stroke: #fff; stroke-width: 4px; }
.name { font-size: 16px; font-weight: 700; text-anchor: middle; }
.label { text-anchor: middle; font-size: 11px; }
.time { fill: #6b7280; font-size: 11px; text-anchor: end; }
.event { font-weight: 700; }
.runs { stroke: #d1d5db; stroke-width: 2; }
.leads { stroke: #93c5fd; stroke-width: 12; }
.down { stroke: #fca5a5; stroke-width: 4; stroke-dasharray: 2 6; }
"""


@dataclass(slots=True)
class Row:
    """One row: an event, or a message that may have been sent several times."""

    first: Arrow | Mark
    last_at: float
    count: int = 1


def draw(
    names: Sequence[str],
    arrows: Iterable[Arrow],
    marks: Sequence[Mark],
    *,
    since: float,
    until: float,
) -> str:
    """Draw all *arrows*, and the events between *since* and *until*.

    Events before *since* only determine the state of each node at the start.
    """
    in_window = [mark for mark in marks if since <= mark.at <= until]
    states = dict.fromkeys(names, "runs")
    for mark in marks:
        if mark.at < since:
            states |= _changes(mark, names)
    columns = {name: LEFT + COLUMN * (at + 0.5) for at, name in enumerate(names)}
    width = LEFT + COLUMN * len(names) + RIGHT
    between_nodes = [arrow for arrow in arrows if {arrow.source, arrow.target} <= columns.keys()]
    legend, top = _legend(between_nodes, width, f"Messages from {since:.2f} s to {until:.2f} s")
    lines, rows, bottom = _body(_rows(between_nodes, in_window), columns, states, top + 44)
    heads = [_text(x, top + 24, name, "name") for name, x in columns.items()]
    heads += [_text(x, bottom + 24, name, "name") for name, x in columns.items()]
    size = f'viewBox="0 0 {width} {bottom + 44}" width="{width}" height="{bottom + 44}"'
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" {size}>',
        f"<style>{_STYLE}</style>",
        *legend,
        *lines,
        *rows,
        *heads,
        "</svg>",
    ]
    return "\n".join(parts) + "\n"


def _rows(arrows: Iterable[Arrow], marks: Iterable[Mark]) -> list[Row]:
    """Order everything by time. Repeated messages share a row if no event is between them."""
    rows: list[Row] = []
    joined: dict[tuple[str, str, str], Row] = {}
    items: list[Arrow | Mark] = [*arrows, *marks]
    for item in sorted(items, key=_moment):
        if isinstance(item, Mark):
            joined.clear()
            rows.append(Row(item, item.at))
            continue
        key = (item.source, item.target, item.kind)
        row = joined.get(key)
        if row is not None and item.sent_at - row.last_at <= TOGETHER_SECONDS:
            row.count += 1
            row.last_at = item.sent_at
            continue
        joined[key] = Row(item, item.sent_at)
        rows.append(joined[key])
    return rows


def _body(
    rows: Iterable[Row], columns: Mapping[str, float], states: dict[str, str], top: float
) -> tuple[list[str], list[str], float]:
    """Return the SVG for the nodes' vertical lines, the SVG for the rows, and the bottom edge."""
    lines, drawn = [], []
    y, last_time_label = top, ""
    since = dict.fromkeys(columns, top)
    for row in rows:
        y += EVENT_ROW if isinstance(row.first, Mark) else ROW
        time = f"{_moment(row.first):.3f} s"
        if time != last_time_label:
            drawn.append(_text(LEFT - 20, y + 4, time, "time"))
            last_time_label = time
        if isinstance(row.first, Arrow):
            drawn += _message(row, row.first, columns, y)
            continue
        drawn.append(_event(row.first, columns, y))
        for name, state in _changes(row.first, columns).items():
            lines.append(_line(columns[name], since[name], y, states[name]))
            since[name], states[name] = y, state
    bottom = y + ROW
    lines += [_line(x, since[name], bottom, states[name]) for name, x in columns.items()]
    return lines, drawn, bottom


def _message(row: Row, arrow: Arrow, columns: Mapping[str, float], y: float) -> Iterator[str]:
    meaning = MEANINGS.get(arrow.kind, Meaning(arrow.kind.replace("_", " "), "others"))
    group = GROUPS[meaning.group]
    begin, end = columns[arrow.source], columns[arrow.target]
    side = 1 if end > begin else -1
    label = meaning.text + (f", {row.count} times" if row.count > 1 else "")
    took = arrow.arrived_at - arrow.sent_at
    if took >= SLOW_SECONDS:
        label += f", arrives after {took * 1000:.0f} ms"
    dashes = f' stroke-dasharray="{group.dashes}"' if group.dashes else ""
    title = f"{arrow.kind}, {arrow.source} to {arrow.target}, {arrow.sent_at:.4f} s"
    yield (
        f'<g><title>{escape(title)}</title><path d="M{begin:g} {y:g}H{end - 8 * side:g}"'
        f' stroke="{group.colour}" stroke-width="1.5"{dashes}/>'
        f'<path d="M{end:g} {y:g}l{-9 * side} -4v8z" fill="{group.colour}"/></g>'
    )
    # The label is between the sender and the next node, so it crosses no node's line.
    yield _text(begin + side * COLUMN / 2, y - 4, label, "label")


def _event(mark: Mark, columns: Mapping[str, float], y: float) -> str:
    x = columns.get(mark.text.partition(" ")[0])
    if x is None:
        return _text(LEFT, y + 4, mark.text, "event")
    return f'<circle cx="{x:g}" cy="{y:g}" r="5"/>' + _text(x + 12, y + 4, mark.text, "event")


def _legend(arrows: Iterable[Arrow], width: float, title: str) -> tuple[list[str], float]:
    """Draw a legend for the colours and lines in use. Return its SVG and its bottom edge."""
    used = {MEANINGS[arrow.kind].group if arrow.kind in MEANINGS else "others" for arrow in arrows}
    samples = [
        (f'stroke="{group.colour}" stroke-width="2" stroke-dasharray="{group.dashes}"', group.text)
        for name, group in GROUPS.items()
        if name in used
    ]
    samples += [('class="leads"', "the node leads"), ('class="down"', "the node is down")]
    parts = [_text(20, 28, title, "event")]
    parts.append(
        _text(20, 48, "Time runs downwards. A repeated message is drawn once, with a count.", "")
    )
    step = (width - 40) / LEGEND_COLUMNS
    for number, (style, text) in enumerate(samples):
        x, y = 20 + step * (number % LEGEND_COLUMNS), 72 + LEGEND_ROW * (number // LEGEND_COLUMNS)
        parts.append(f'<path d="M{x:g} {y}h30" {style}/>' + _text(x + 38, y + 4, text, ""))
    return parts, 72 + LEGEND_ROW * ceil(len(samples) / LEGEND_COLUMNS)


def _changes(mark: Mark, names: Iterable[str]) -> dict[str, str]:
    """Return the event's node and its new state, if the event changes a node's state."""
    for pattern, state in _STATES.items():
        match = pattern.fullmatch(mark.text)
        if match and match[1] in names:
            return {match[1]: state}
    return {}


def _moment(item: Arrow | Mark) -> float:
    return item.at if isinstance(item, Mark) else item.sent_at


def _line(x: float, top: float, bottom: float, state: str) -> str:
    return f'<path d="M{x:g} {top:g}V{bottom:g}" class="{state}"/>'


def _text(x: float, y: float, text: str, class_: str) -> str:
    return f'<text x="{x:g}" y="{y:g}" class="{class_}">{escape(text)}</text>'
