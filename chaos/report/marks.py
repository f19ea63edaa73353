"""The symbols for requests in the charts. Shape shows the operation, and fill shows the outcome.

A request does not count as failed if the task's own state caused the refusal, as when a client
cancels a task that has already ended.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from enum import StrEnum
from typing import NamedTuple

from quorate.chaos.lab.history import Row, Type
from quorate.chaos.report import chart
from quorate.chaos.report.markup import Html, join, tag
from quorate.gateway.schema.problems import PROBLEM_TYPES

# Error codes that are caused by the task's state, not by a failure of the node.
REFUSAL_CODES = frozenset(
    code for code, problem in PROBLEM_TYPES.items() if problem.status in (404, 409, 410)
)
SUBMIT, READ, CANCEL, OTHER = "submit", "read", "cancel", "other"
_KINDS = {"submit": SUBMIT, "task": READ, "cancel": CANCEL}
_SHAPES = {  # SVG paths relative to the mark's centre.
    SUBMIT: "m-2.3 0a2.3 2.3 0 1 0 4.6 0a2.3 2.3 0 1 0-4.6 0",
    READ: "m0-2.3v4.6",
    CANCEL: "m0-3.6l3.6 3.6l-3.6 3.6l-3.6-3.6z",
    OTHER: "m0-3.2l3.2 5.6h-6.4z",
}
_LEGEND_ROW = 17.0
LETTER_WIDE, LETTER_NARROW = 6.2, 7.3  # The narrow version has a larger font.


class Outcome(StrEnum):
    """The outcome of a request."""

    DONE = "done"
    REFUSED = "refused"  # The task's state did not allow it.
    FAILED = "failed"  # Certainly not done.
    UNKNOWN = "unknown"  # Possibly done.


class Point(NamedTuple):
    """A request's position in a chart.

    `end` is the x coordinate of the time at which the client stopped waiting.
    """

    x: float
    y: float
    end: float
    row: Row


class Sample(NamedTuple):
    """An entry of a legend."""

    symbol: Html  # The symbol, 14 units wide. Its coordinates are relative to this legend entry.
    text: str


def kind(row: Row) -> str:
    """Classify the request as submit, read, cancel or other. This decides its symbol's shape."""
    return _KINDS.get(row.f, OTHER)


def outcome(row: Row) -> Outcome:
    """The outcome of the request."""
    if row.type is Type.FAIL:
        return Outcome.REFUSED if row.value in REFUSAL_CODES else Outcome.FAILED
    return Outcome.DONE if row.type is Type.OK else Outcome.UNKNOWN


def is_served(row: Row) -> bool:
    """Whether the node served the request: it was done, or refused because of the task's state."""
    return outcome(row) in (Outcome.DONE, Outcome.REFUSED)


def marks(points: Iterable[Point], *, line_min: float) -> Html:
    """Draw a mark for each request, and a line that shows how long its client waited.

    Lines shorter than *line_min* units are omitted. If identical marks would cover each other, only
    one is drawn.
    """
    shapes: dict[tuple[Outcome, str], set[tuple[float, float]]] = {}
    lines: dict[Outcome, set[tuple[float, float, float]]] = {}
    for x, y, end, row in points:
        # Snap to a grid of 2 by 0.5 units, so that the sets drop marks that cover each other.
        place = (round(x / 2) * 2.0, round(y * 2) / 2)
        shapes.setdefault((outcome(row), kind(row)), set()).add(place)
        if end - x >= line_min:
            lines.setdefault(outcome(row), set()).add((*place, float(round(end))))
    parts = [
        tag("path", d="".join(f"M{x:g} {y:g}H{end:g}" for x, y, end in sorted(segments)),
            class_=f"wait {how}")
        for how, segments in sorted(lines.items())
    ]  # fmt: skip
    parts += [
        tag("path", d="".join(_mark_path(x, y, how, kind_) for x, y in sorted(centres)),
            class_=f"mark {how}")
        for (how, kind_), centres in sorted(shapes.items())
    ]  # fmt: skip
    return join(*parts)


def samples(rows: Sequence[Row]) -> list[Sample]:
    """The legend's entries for the operations and outcomes that occur in *rows*."""
    kinds = {kind(row) for row in rows}
    outcomes = {outcome(row) for row in rows}
    texts = {
        Outcome.DONE: "filled: done",
        Outcome.REFUSED: "hollow: refused, as the task had ended",
        Outcome.FAILED: "struck out: certainly not done",
        Outcome.UNKNOWN: "dashed: may have been done",
    }
    entries = [Sample(_mark(name, Outcome.DONE), name) for name in _SHAPES if name in kinds]
    for how in Outcome:
        if how in outcomes:
            wait = tag("path", d="M0 0H14", class_=f"wait {how}")
            entries.append(Sample(join(wait, _mark(SUBMIT, how)), texts[how]))
    return entries


def legend(entries: Sequence[Sample], scale: chart.Scale, top: float) -> tuple[Html, float]:
    """Draw the legend, wrapped into rows. Return the SVG and the y coordinate of its bottom."""
    parts, x, y = [], float(chart.LEFT), top
    letter = LETTER_WIDE if scale.width == chart.WIDE else LETTER_NARROW
    for entry in entries:
        width = 20 + len(entry.text) * letter + 14
        if x > chart.LEFT and x + width > scale.width - chart.RIGHT:
            x, y = chart.LEFT, y + _LEGEND_ROW
        text = tag("text", entry.text, x=20, y=4)
        parts.append(tag("g", entry.symbol, text, transform=f"translate({x + 3:g} {y:g})"))
        x += width
    return tag("g", *parts, class_="legend"), y + _LEGEND_ROW


def _mark(kind_: str, how: Outcome) -> Html:
    return tag("path", d=_mark_path(3, 0, how, kind_), class_=f"mark {how}")


def _mark_path(x: float, y: float, how: Outcome, kind_: str) -> str:
    place = f"M{x:g} {y:g}"
    struck_out = f"{place}m-3.6 3.6l7.2-7.2" if how is Outcome.FAILED else ""
    return place + _SHAPES[kind_] + struck_out
