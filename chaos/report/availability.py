"""The availability chart: what happened to each node and worker, and to the requests, over time."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence

from quorate.chaos.checkers.evidence import Evidence
from quorate.chaos.checkers.serving import PROBE
from quorate.chaos.lab.history import Row
from quorate.chaos.report import chart, marks
from quorate.chaos.report.chart import RIGHT, Scale
from quorate.chaos.report.lanes import Lane, node_lane, run_class, worker_lane
from quorate.chaos.report.marks import Outcome, Sample
from quorate.chaos.report.markup import Html, join, tag

OUTCOME_LABELS = {
    Outcome.DONE: "done",
    Outcome.REFUSED: "refused by a rule",
    Outcome.FAILED: "failed",
    Outcome.UNKNOWN: "unknown",
}
_RUN_LABELS = {
    "done": "task completed",
    "ended": "task cancelled or failed",
    "lost": "task taken back from the worker, or unfinished",
}


def writes(rows: Iterable[Row]) -> list[Row]:
    """The requests that change something."""
    return [row for row in rows if marks.kind(row) != marks.READ]


def count_outcomes(rows: Iterable[Row], node: str) -> list[int]:
    """Count the writes to *node* by outcome, in the order of `OUTCOME_LABELS`."""
    counts = Counter(marks.outcome(row) for row in writes(rows) if node_of(row) == node)
    return [counts[outcome] for outcome in OUTCOME_LABELS]


def node_of(row: Row) -> str:
    """The node that the request was sent to."""
    return row.node or str(row.args.get("node", ""))


def availability_chart(evidence: Evidence) -> Html:
    """Draw the availability chart, in one version for wide and one for narrow screens."""
    rows = writes(evidence.rows)
    span = chart.span_of(evidence)
    caption = tag(
        "span",
        "Each node's row shows the writes that were sent to it, and each worker's row shows the"
        " tasks that it held until their results were stored. A line shows how long a client waited"
        " for its answer. A node's row is empty while its clients are idle or wait for reads.",
        " Shaded areas are faults, numbered as in the table below." if evidence.faults else None,
    )
    return chart.figure(
        "strip", caption, lambda width, prefix: _draw(evidence, rows, Scale(span, width), prefix)
    )


def _draw(evidence: Evidence, write_rows: Sequence[Row], scale: Scale, prefix: str) -> Html:
    probe_times = [row.invoked for row in write_rows if row.process.startswith(PROBE)]
    label_height = chart.ROW if probe_times else 0
    fault_bars, top = chart.fault_rows(scale, evidence.faults, 4 + label_height)
    lanes = [
        node_lane(node, evidence, [row for row in write_rows if node_of(row) == node], scale)
        for node in evidence.nodes
    ]
    lanes += [worker_lane(worker, evidence, scale) for worker in evidence.workers]
    lanes_svg, bottom = _stack_lanes(lanes, scale, top + 4)
    legend, height = marks.legend(_samples(evidence, write_rows), scale, bottom + 36)
    body = join(
        chart.shades(scale, evidence.faults, top, bottom),
        chart.time_axis(scale, top, bottom),
        _final_check(scale.x(min(probe_times)), bottom) if probe_times else None,
        fault_bars,
        lanes_svg,
        legend,
    )
    description = "; ".join(_describe(node, evidence.rows) for node in evidence.nodes)
    title = "Nodes, workers and requests over time"
    return chart.svg(prefix, title, description, scale.width, height, body)


def _final_check(x: float, bottom: float) -> Html:
    """Mark the time after which all writes belong to the final check, not to the experiment."""
    x = round(x, 1)
    text = "final check with new tasks"
    if x > chart.LEFT + len(text) * chart.LETTER_WIDTH:
        label = tag("text", f"{text} →", x=x - 4, y=12, class_="end")
    else:
        label = tag("text", text, x=x + 4, y=12)
    return join(tag("line", x1=x, x2=x, y1=2, y2=bottom, class_="final"), label)


def _stack_lanes(lanes: Iterable[Lane], scale: Scale, top: float) -> tuple[Html, float]:
    """Stack the chart's lanes vertically. Return the SVG and the y coordinate of its bottom."""
    parts, y = [], top
    for lane in lanes:
        parts.append(tag("g", lane.svg, transform=f"translate(0 {y:g})"))
        y += lane.height
        line_y = round(y - 6, 1)
        parts.append(tag("line", x1=0, x2=scale.width - RIGHT, y1=line_y, y2=line_y, class_="base"))
    return join(*parts), y - 6


def _samples(evidence: Evidence, write_rows: Sequence[Row]) -> list[Sample]:
    classes = {run_class(run) for run in evidence.worker_runs if run.worker in evidence.workers}
    runs = [_run_sample(how, text) for how, text in _RUN_LABELS.items() if how in classes]
    return marks.samples(write_rows) + runs


def _run_sample(how: str, text: str) -> Sample:
    return Sample(tag("rect", x=0, y=-3, width=14, height=5.5, class_=f"run {how}"), text)


def _describe(node: str, rows: Sequence[Row]) -> str:
    counts = count_outcomes(rows, node)
    parts = (f"{n} {label}" for n, label in zip(counts, OUTCOME_LABELS.values(), strict=True))
    return f"{node}: {sum(counts)} writes, {', '.join(parts)}"
