"""The lanes of the availability chart: one horizontal band for each node and each worker.

A node's lane contains the writes that were sent to it, and a worker's lane contains the tasks that
it ran. Each write is drawn as a line from request to reply, so an outage appears as long lines and
not as empty space.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby, pairwise
from typing import NamedTuple, TypeVar

from quorate.chaos.checkers.evidence import EVERYONE, Evidence, Fault, Observation
from quorate.chaos.lab.history import Row, longest_outage
from quorate.chaos.lab.worker_runs import PAUSES, UNFINISHED, WorkerRun
from quorate.chaos.report import chart, marks
from quorate.chaos.report.chart import LEFT, Scale, Span
from quorate.chaos.report.markup import Html, join, tag

SILENT_SECONDS = 1.0  # A node is shown as absent if it reported nothing for longer than this.
# A node's last status report may be recorded up to this long after the node was killed.
OVERLAP_SECONDS = 0.3
GAP_SECONDS = 0.5  # The chart marks a period without writes only if it lasts at least this long.
# Requests or tasks that overlap in time are drawn in separate rows, up to this number of rows. If
# all rows are taken, the rest are drawn over each other in the last row.
ROWS_MAX = 6
_BAR, _ROW, _MARGIN = 14.0, 7.5, 12.0  # Heights in SVG units.
# Minimum length of a request's line. A shorter line would be hidden by the request's symbol.
_LINE_MIN = 6.0

T = TypeVar("T")
_Bar = tuple[str, str, Span]  # A state to draw: its CSS class, its label and its period.


class Lane(NamedTuple):
    """The drawing of a lane, and its height."""

    svg: Html
    height: float


def node_lane(node: str, evidence: Evidence, writes: Sequence[Row], scale: Scale) -> Lane:
    """Draw the lane of a node, with the writes that were sent to it.

    The lane also shows when the node was the leader, had a fault, or acknowledged no writes.
    """
    leading = [("leads", "leads", span) for span in _leader_spans(evidence.observations, node)]
    faults = _fault_bars(node, evidence.faults)
    outages = [("away", "out of service", span) for span in _outages(evidence.observations, node)]
    absences = [("away", "no answer", span) for span in _absences(evidence, node)]
    lines = [[*leading, *absences, *faults]]
    if any(_overlap(led, fault) for _, _, led in leading for _, _, fault in faults):
        # The node still claimed to lead during the fault, so draw the two in separate rows.
        lines = [[*leading, *absences], faults]
    clusters = list(_cluster_bars(evidence.observations, node))
    lines += [bars for bars in (outages, clusters) if bars]
    parts = [_draw_bars(line, scale, at * _BAR) for at, line in enumerate(lines)]
    y = len(lines) * _BAR
    gap = longest_outage(writes)
    if gap is not None and gap.seconds >= GAP_SECONDS:
        silent = Span(gap.since, gap.since + gap.seconds)
        label = f"no write via {node} for {gap.seconds:.1f} s"
        parts.append(_draw_bars([("gap", label, silent)], scale, y))
        y += _BAR
    for label, rows in _by_label(writes).items():
        placed = _assign_rows((scale.x(row.invoked), scale.x(row.returned), row) for row in rows)
        parts.append(tag("text", label, x=LEFT - 8, y=y + 8, class_="end"))
        points = (marks.Point(x, y + 5 + _ROW * at, end, row) for at, x, end, row in placed)
        parts.append(marks.marks(points, line_min=_LINE_MIN))
        y += 4 + _ROW * _row_count(placed)
    return Lane(_with_name(node, parts), y + _MARGIN)


def worker_lane(worker: str, evidence: Evidence, scale: Scale) -> Lane:
    """Draw the lane of a worker, with a bar for each of its faults and each task that it ran."""
    runs = [run for run in evidence.worker_runs if run.worker == worker]
    placed = _assign_rows((scale.x(run.begin), scale.x(run.end), run) for run in runs)
    bars: dict[str, set[tuple[float, float, float, float]]] = {}
    for at, x, end, run in placed:
        width = max(1.5, float(round(end - x)) - 1)  # Leaves a gap before the next task.
        box = (float(round(x)), _BAR + 1 + _ROW * at, width, _ROW - 2)
        bars.setdefault(run_class(run), set()).add(box)
    parts = [_draw_bars(_fault_bars(worker, evidence.faults), scale, 0.0)]
    parts += [chart.bars(sorted(boxes), f"run {how}") for how, boxes in sorted(bars.items())]
    parts.append(tag("text", "tasks", x=LEFT - 8, y=_BAR + 8, class_="end"))
    return Lane(_with_name(worker, parts), _BAR + 4 + _ROW * _row_count(placed) + _MARGIN)


def _with_name(name: str, parts: Iterable[Html]) -> Html:
    return join(tag("text", name, x=LEFT - 8, y=10, class_="end name"), *parts)


def _draw_bars(states: Iterable[_Bar], scale: Scale, y: float) -> Html:
    """Draw a labelled bar for each state. A label that does not fit is put beside its bar."""
    visible = [(class_, text, span) for class_, text, span in states if span.begin < scale.span.end]
    taken = [(scale.x(span.begin), scale.x(span.end)) for _class, _text, span in visible]
    parts = []
    for class_, text, span in visible:
        x, width = round(scale.x(span.begin), 1), scale.x(span.end) - scale.x(span.begin)
        place = {"x": x, "y": y + 1, "width": round(max(2.0, width), 1), "height": _BAR - 3}
        parts.append(tag("rect", **place, class_=f"state {class_}"))
        text_width = len(text) * chart.LETTER_WIDTH
        if width > text_width + 6:
            parts.append(tag("text", text, x=round(x + 4, 1), y=y + 10, class_="on"))
            continue
        right_of, left_of = x + width + 3, x - 3
        # For each side of the bar: the label's left edge, its SVG anchor, and its CSS classes.
        sides = ((right_of, right_of, "beside"), (left_of - text_width, left_of, "beside end"))
        for left, anchor, style in sides:
            if _is_free(left, left + text_width, taken, scale):
                taken.append((left, left + text_width))
                parts.append(tag("text", text, x=round(anchor, 1), y=y + 10, class_=style))
                break
    return join(*parts)


def _is_free(left: float, right: float, taken: Iterable[tuple[float, float]], scale: Scale) -> bool:
    """Whether the space from *left* to *right* is inside the chart, and has no bar or text."""
    is_inside = left >= LEFT and right <= scale.width - chart.RIGHT
    return is_inside and all(right <= begin or end <= left for begin, end in taken)


def _fault_bars(name: str, faults: Sequence[Fault]) -> list[_Bar]:
    return [
        ("fault", fault.name, Span(fault.injected, fault.healed))
        for fault in faults
        if fault.target in (name, EVERYONE)
    ]


def _overlap(leading: Span, fault: Span) -> bool:
    """Whether the node led for the whole fault, or for longer than a late report explains."""
    shared = min(leading.end, fault.end) - max(leading.begin, fault.begin)
    return shared >= min(OVERLAP_SECONDS, fault.end - fault.begin)


def _by_label(writes: Sequence[Row]) -> dict[str, list[Row]]:
    """Group the writes by operation, submissions first, and sort each group by time."""
    groups: dict[str, list[Row]] = {}
    for row in sorted(writes, key=lambda row: (marks.kind(row) != marks.SUBMIT, row.invoked)):
        groups.setdefault(f"{marks.kind(row)}s", []).append(row)
    return groups


def run_class(run: WorkerRun) -> str:
    """The CSS class of the bar that shows *run*."""
    if run.how in ("released", UNFINISHED):
        return "lost"
    return "done" if run.how in ("completed", *PAUSES) else "ended"


def _assign_rows(spans: Iterable[tuple[float, float, T]]) -> list[tuple[int, float, float, T]]:
    """Assign each (left, right, content) span to the first free row, and prepend the row number.

    A span shorter than `_LINE_MIN` does not block its row for later spans.
    """
    ends: list[float] = []
    placed = []
    for x, end, content in spans:
        at = next((at for at, taken in enumerate(ends) if taken <= x), len(ends))
        at = min(at, ROWS_MAX - 1)
        reach = end if end - x >= _LINE_MIN else x
        if at == len(ends):
            ends.append(reach)
        else:
            ends[at] = max(ends[at], reach)
        placed.append((at, x, end, content))
    return placed


def _row_count(placed: Sequence[tuple[int, float, float, T]]) -> int:
    return max((at for at, *_rest in placed), default=0) + 1


def _absences(evidence: Evidence, node: str) -> Iterator[Span]:
    """Yield the periods in which *node* reported no status and had no injected fault."""
    seen = [view.at for view in evidence.observations if view.node == node]
    for before, after in pairwise(seen):
        healed = [
            fault.healed
            for fault in evidence.faults
            if fault.target in (node, EVERYONE) and fault.injected < after and fault.healed > before
        ]
        begin = max([before, *healed])
        if after - begin > SILENT_SECONDS:
            yield Span(begin, after)


def _outages(observations: Sequence[Observation], node: str) -> Iterator[Span]:
    """Yield the periods in which *node* reported that it had halted or diverged."""
    node_views = (view for view in observations if view.node == node)
    for is_out, group in groupby(node_views, key=lambda view: view.is_out_of_service):
        if is_out:
            times = [view.at for view in group]
            yield Span(times[0], times[-1])


def _cluster_bars(observations: Sequence[Observation], node: str) -> Iterator[_Bar]:
    """If the run had several clusters, yield the periods in which *node* belonged to each."""
    ids = list(dict.fromkeys(view.cluster_id for view in observations if view.cluster_id))
    if len(ids) <= 1:
        return
    node_views = (view for view in observations if view.node == node and view.cluster_id)
    for cluster_id, group in groupby(node_views, key=lambda view: view.cluster_id):
        times = [view.at for view in group]
        age = "old" if cluster_id == ids[0] else "new"
        yield age, f"{age} cluster", Span(times[0], times[-1])


def _leader_spans(observations: Sequence[Observation], node: str) -> list[Span]:
    """The times at which *node* reported that it was the leader."""
    spans: list[Span] = []
    last: Observation | None = None
    for view in observations:
        if view.node != node:
            continue
        if view.role == "leader":
            is_same_term = last is not None and (last.role, last.term) == ("leader", view.term)
            if is_same_term and spans and view.at - spans[-1].end <= SILENT_SECONDS:
                spans[-1] = Span(spans[-1].begin, view.at)
            else:
                spans.append(Span(view.at, view.at))
        last = view
    return spans
