"""The latency chart: the duration of each request, plotted against the time when it was sent.

Marks that would cover each other are drawn once, so that the size of the page stays limited.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence

from quorate.chaos.checkers.evidence import Evidence
from quorate.chaos.lab.history import Row, Type
from quorate.chaos.report import chart, marks
from quorate.chaos.report.chart import LEFT, Scale
from quorate.chaos.report.markup import Html, join, tag

# The range of the latency axis. Requests outside it are drawn at its nearest end.
LEAST_SECONDS, MOST_SECONDS = 0.001, 10.0
HEIGHT = 200.0
_TOP = 14.0
# Minimum length of a request's line. A shorter line would be hidden by the request's symbol.
_LINE_MIN = 8.0
_DECADES = ((0.001, "1 ms"), (0.01, "10 ms"), (0.1, "100 ms"), (1.0, "1 s"), (10.0, "10 s"))


def latency(evidence: Evidence) -> Html:
    """Draw the latency chart, in one version for wide and one for narrow screens."""
    span = chart.span_of(evidence)
    caption = tag(
        "span",
        "The height of a mark shows how long the request took, on a logarithmic scale. Each mark"
        " is placed at the time when the request was sent, and a line extends from it to the time"
        " of the answer. Unanswered requests are drawn at the top.",
    )
    return chart.figure(
        "latency", caption, lambda width, prefix: _draw(evidence, Scale(span, width), prefix)
    )


def quantiles(rows: Sequence[Row]) -> tuple[float, float, float] | None:
    """Median, 99th percentile and maximum latency in seconds, or None if nothing was answered."""
    latencies = sorted(row.returned - row.invoked for row in rows if math.isfinite(row.returned))
    if not latencies:
        return None
    count = len(latencies)
    return latencies[count // 2], latencies[count * 99 // 100], latencies[-1]


def format_seconds(seconds: float) -> str:
    """A duration as text: `3.1 ms`, `2.50 s`."""
    return f"{seconds:.2f} s" if seconds >= 1 else f"{seconds * 1000:.3g} ms"


def _draw(evidence: Evidence, scale: Scale, prefix: str) -> Html:
    bottom = _TOP + HEIGHT
    grid = []
    for seconds, label in _DECADES:
        y = round(_y(seconds), 1)
        ends = {"x1": LEFT, "x2": scale.width - chart.RIGHT, "y1": y, "y2": y}
        grid.append(tag("line", **ends, class_="base"))
        grid.append(tag("text", label, x=LEFT - 8, y=y + 4, class_="end"))
    legend, height = marks.legend(marks.samples(evidence.rows), scale, bottom + 36)
    body = join(
        chart.shades(scale, evidence.faults, _TOP, bottom),
        chart.time_axis(scale, _TOP, bottom),
        *grid,
        marks.marks(_points(evidence.rows, scale), line_min=_LINE_MIN),
        legend,
    )
    title = "Latency of requests over time"
    return chart.svg(prefix, title, _describe(evidence.rows), scale.width, height, body)


def _y(seconds: float) -> float:
    within = min(max(seconds, LEAST_SECONDS), MOST_SECONDS)
    share = math.log(within / LEAST_SECONDS) / math.log(MOST_SECONDS / LEAST_SECONDS)
    return _TOP + HEIGHT * (1 - share)


def _points(rows: Sequence[Row], scale: Scale) -> Iterator[marks.Point]:
    for row in rows:
        y = _y(row.returned - row.invoked)
        yield marks.Point(scale.x(row.invoked), y, scale.x(row.returned), row)


def _describe(rows: Sequence[Row]) -> str:
    done = [row for row in rows if row.type is Type.OK]
    figures = quantiles(done)
    if figures is None:
        return "No request succeeded."
    median, high, slowest = map(format_seconds, figures)
    others = ", ".join(
        f"{sum(row.type is type_ for row in rows)} {word}"
        for type_, word in ((Type.FAIL, "failed"), (Type.INFO, "unknown"))
    )
    return (
        f"{len(done)} requests succeeded: median {median}, 99th percentile {high},"
        f" maximum {slowest}; {others}."
    )
