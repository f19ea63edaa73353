"""Shared parts of the two charts: time scale, ticks, shaded faults, and the SVG frame."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

from quorate.chaos.checkers.evidence import Evidence, Fault
from quorate.chaos.report.markup import Html, join, tag

WIDE, NARROW = 1080, 480  # Widths of a figure in SVG units, for wide and narrow screens.
LEFT, RIGHT = 68, 10  # Margins beside the plot, for labels.
TICKS_WIDE, TICKS_NARROW = 10, 5
LETTER_WIDTH = 5.6  # Average width of a letter.
LABEL_WIDTH_MIN = 13.0  # A fault's bar must be this wide to be labelled with the fault's number.
ROW = 15.0  # Height of a row of faults.


class Span(NamedTuple):
    """A period of time."""

    begin: float
    end: float


class Scale(NamedTuple):
    """Maps times to horizontal positions."""

    span: Span
    width: int

    def x(self, moment: float) -> float:
        """The horizontal position of a time; times outside `span` map to the nearest edge."""
        within = min(max(moment, self.span.begin), self.span.end) - self.span.begin
        width = self.width - LEFT - RIGHT
        return LEFT + width * within / (self.span.end - self.span.begin)


def span_of(evidence: Evidence) -> Span:
    """Return the period that the charts show.

    It begins with the first request or fault. It ends with the last response, the end of the last
    fault, or the start of the last task, whichever is latest.
    """
    begins = [row.invoked for row in evidence.rows]
    begins += [fault.injected for fault in evidence.faults]
    ends = [fault.healed for fault in evidence.faults]
    ends += [row.returned for row in evidence.rows if math.isfinite(row.returned)]
    ends += [run.begin for run in evidence.worker_runs]
    begin = min(begins, default=0.0)
    return Span(begin, max([*begins, *ends, begin + 1.0]))


def ticks(begin: float, end: float, count: int) -> list[float]:
    """Return roughly *count* round numbers between *begin* and *end*, as axis ticks."""
    rough = (end - begin) / count
    power = 10.0 ** math.floor(math.log10(rough))
    step = next(step for step in (1, 2, 5, 10) if step * power >= rough) * power
    first = math.ceil(begin / step)
    last = math.floor(end / step + 1e-9)  # Rounding must not drop a tick that is exactly at *end*.
    return [number * step for number in range(first, last + 1)]


def figure(name: str, caption: Html, draw: Callable[[int, str], Html]) -> Html:
    """Draw a figure twice, for wide and for narrow screens.

    *draw* is called with the width and a prefix for element ids.
    """
    versions = [
        tag("div", draw(width, f"{name}-{kind}"), class_=kind)
        for kind, width in (("wide", WIDE), ("narrow", NARROW))
    ]
    return tag("figure", *versions, tag("figcaption", caption))


def svg(prefix: str, title: str, description: str, width: int, height: float, body: Html) -> Html:
    """An SVG image with a title and a description for screen readers."""
    return tag(
        "svg",
        tag("title", title, id=f"{prefix}-title"),
        tag("desc", description, id=f"{prefix}-desc"),
        body,
        viewBox=f"0 0 {width} {height:g}",
        role="img",
        aria_labelledby=f"{prefix}-title {prefix}-desc",
    )


def time_axis(scale: Scale, top: float, bottom: float) -> Html:
    """Draw vertical grid lines, and label each with its time in seconds."""
    count = TICKS_WIDE if scale.width == WIDE else TICKS_NARROW
    parts = []
    for moment in ticks(*scale.span, count):
        x = round(scale.x(moment), 1)
        parts.append(tag("line", x1=x, x2=x, y1=top, y2=bottom, class_="grid"))
        parts.append(tag("text", f"{moment:g} s", x=x, y=bottom + 16, class_="middle"))
    return join(*parts)


def shades(scale: Scale, faults: Sequence[Fault], top: float, bottom: float) -> Html:
    """A shaded area for each fault, from its start until it was undone."""
    parts = []
    for fault in faults:
        x, width = _extent(scale, fault)
        parts.append(tag("rect", x=x, y=top, width=width, height=bottom - top, class_="shade"))
        parts += [
            tag("line", x1=edge, x2=edge, y1=top, y2=bottom, class_="edge")
            for edge in (x, round(x + width, 1))
        ]
    return join(*parts)


def fault_rows(scale: Scale, faults: Sequence[Fault], top: float) -> tuple[Html, float]:
    """Draw the faults as numbered bars. Return the SVG and the y coordinate of its bottom.

    Bars that would overlap are put in separate rows.
    """
    parts = []
    ends = [-math.inf]  # For each row, the x coordinate from which it is free.
    for number, fault in enumerate(faults, start=1):
        x, width = _extent(scale, fault)
        row = next((row for row, end in enumerate(ends) if end <= x), len(ends))
        ends[row : row + 1] = [x + width + 1]  # Replaces the row's end, or appends a row.
        y = top + row * ROW
        parts.append(tag("rect", x=x, y=y, width=width, height=ROW - 3, class_="fault"))
        label = f"#{number} {fault.name}: {fault.target}"
        if width > len(label) * LETTER_WIDTH + 8:
            parts.append(tag("text", label, x=x + 4, y=y + 10, class_="onfault"))
        elif width >= LABEL_WIDTH_MIN:
            middle = round(x + width / 2, 1)
            parts.append(tag("text", number, x=middle, y=y + 10, class_="middle onfault"))
    title = tag("text", "faults", x=LEFT - 8, y=top + 10, class_="end") if faults else None
    return join(title, *parts), top + (len(ends) * ROW if faults else 0)


def bars(rects: Iterable[tuple[float, float, float, float]], class_: str) -> Html:
    """Draw (left, top, width, height) bars as a single SVG path, since there may be thousands."""
    path = "".join(f"M{x:.1f} {y:.1f}h{w:.1f}v{h:.1f}h-{w:.1f}z" for x, y, w, h in rects)
    return tag("path", d=path, class_=class_) if path else join()


def _extent(scale: Scale, fault: Fault) -> tuple[float, float]:
    x = round(scale.x(fault.injected), 1)
    return x, round(max(2.0, scale.x(fault.healed) - x), 1)
