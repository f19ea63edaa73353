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
_STATE, _ROW, _SPACE = 14.0, 7.5, 12.0  # Heights in SVG units.
# Minimum length of a request's line. A shorter line would be hidden by the request's symbol.
_LINE_MIN = 6.0

T = TypeVar("T")
_Bar = tuple[str, str, Span]  # A state to draw: its CSS class, its label and its period.


class Lane(NamedTuple):
    """The drawing of a lane, and its height."""

    drawn: Html
    height: float


def node_lane(node: str, evidence: Evidence, asked: Sequence[Row], scale: Scale) -> Lane:
    """Draw the lane of a node, with the writes that were sent to it.

    The lane also shows when the node was the leader, had a fault, or acknowledged no writes.
    """
    reigns = [("leads", "leads", span) for span in _reigns(evidence.observations, node)]
    faults = _hurt(node, evidence.faults)
    outs = [("away", "out of service", each) for each in _outs(evidence.observations, node)]
    absences = [("away", "no answer", each) for each in _absences(evidence, node)]
    lines = [[*reigns, *absences, *faults]]
    if any(_overlap(reign, fault) for _, _, reign in reigns for _, _, fault in faults):
        # The node still claimed to lead during the fault, so draw the two in separate rows.
        lines = [[*reigns, *absences], faults]
    lines += filter(None, (outs, list(_clusters(evidence.observations, node))))
    parts = [_states(line, scale, at * _STATE) for at, line in enumerate(lines)]
    y = len(lines) * _STATE
    gap = longest_outage(asked)
    if gap is not None and gap.seconds >= GAP_SECONDS:
        silent = Span(gap.since, gap.since + gap.seconds)
        label = f"no write via {node} for {gap.seconds:.1f} s"
        parts.append(_states([("gap", label, silent)], scale, y))
        y += _STATE
    for label, rows in _by_label(asked).items():
        placed = _placed((scale.x(row.invoked), scale.x(row.returned), row) for row in rows)
        parts.append(tag("text", label, x=LEFT - 8, y=y + 8, class_="end"))
        points = (marks.Point(x, y + 5 + _ROW * at, end, row) for at, x, end, row in placed)
        parts.append(marks.marks(points, line_min=_LINE_MIN))
        y += 4 + _ROW * _rows(placed)
    return Lane(_named(node, parts), y + _SPACE)


def worker_lane(worker: str, evidence: Evidence, scale: Scale) -> Lane:
    """Draw the lane of a worker, with a bar for each of its faults and each task that it ran."""
    runs = [run for run in evidence.worker_runs if run.worker == worker]
    placed = _placed((scale.x(run.begin), scale.x(run.end), run) for run in runs)
    bars: dict[str, set[tuple[float, float, float, float]]] = {}
    for at, x, end, run in placed:
        width = max(1.5, float(round(end - x)) - 1)  # Leaves a gap before the next task.
        box = (float(round(x)), _STATE + 1 + _ROW * at, width, _ROW - 2)
        bars.setdefault(run_class(run), set()).add(box)
    parts = [_states(_hurt(worker, evidence.faults), scale, 0.0)]
    parts += [chart.bars(sorted(boxes), f"run {how}") for how, boxes in sorted(bars.items())]
    parts.append(tag("text", "tasks", x=LEFT - 8, y=_STATE + 8, class_="end"))
    return Lane(_named(worker, parts), _STATE + 4 + _ROW * _rows(placed) + _SPACE)


def _named(name: str, parts: Iterable[Html]) -> Html:
    return join(tag("text", name, x=LEFT - 8, y=10, class_="end name"), *parts)


def _states(states: Iterable[_Bar], scale: Scale, y: float) -> Html:
    """Draw a labelled bar for each state. A label that does not fit is put beside its bar."""
    shown = [(class_, text, span) for class_, text, span in states if span.begin < scale.span.end]
    taken = [(scale.x(span.begin), scale.x(span.end)) for _class, _text, span in shown]
    parts = []
    for class_, text, span in shown:
        x, width = round(scale.x(span.begin), 1), scale.x(span.end) - scale.x(span.begin)
        place = {"x": x, "y": y + 1, "width": round(max(2.0, width), 1), "height": _STATE - 3}
        parts.append(tag("rect", **place, class_=f"state {class_}"))
        written = len(text) * chart.LETTER
        if width > written + 6:
            parts.append(tag("text", text, x=round(x + 4, 1), y=y + 10, class_="on"))
            continue
        right_of, left_of = x + width + 3, x - 3
        sides = ((right_of, right_of, "beside"), (left_of - written, left_of, "beside end"))
        for left, anchor, style in sides:
            if _is_free(left, left + written, taken, scale):
                taken.append((left, left + written))
                parts.append(tag("text", text, x=round(anchor, 1), y=y + 10, class_=style))
                break
    return join(*parts)


def _is_free(left: float, right: float, taken: Iterable[tuple[float, float]], scale: Scale) -> bool:
    """Whether the space from *left* to *right* is inside the chart, and has no bar or text."""
    is_inside = left >= LEFT and right <= scale.width - chart.RIGHT
    return is_inside and all(right <= begin or end <= left for begin, end in taken)


def _hurt(name: str, faults: Sequence[Fault]) -> list[_Bar]:
    return [
        ("fault", fault.name, Span(fault.injected, fault.healed))
        for fault in faults
        if fault.target in (name, EVERYONE)
    ]


def _overlap(reign: Span, fault: Span) -> bool:
    shared = min(reign.end, fault.end) - max(reign.begin, fault.begin)
    return shared >= min(OVERLAP_SECONDS, fault.end - fault.begin)


def _by_label(asked: Sequence[Row]) -> dict[str, list[Row]]:
    found: dict[str, list[Row]] = {}
    for row in sorted(asked, key=lambda row: (marks.kind(row) != marks.SUBMIT, row.invoked)):
        found.setdefault(f"{marks.kind(row)}s", []).append(row)
    return found


def run_class(run: WorkerRun) -> str:
    """The CSS class of the bar that shows *run*."""
    if run.how in ("released", UNFINISHED):
        return "lost"
    return "done" if run.how in ("completed", *PAUSES) else "ended"


def _placed(spans: Iterable[tuple[float, float, T]]) -> list[tuple[int, float, float, T]]:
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


def _rows(placed: Sequence[tuple[int, float, float, T]]) -> int:
    return max((at for at, *_rest in placed), default=0) + 1


def _absences(evidence: Evidence, node: str) -> Iterator[Span]:
    """Yield the periods in which *node* reported no status and had no injected fault."""
    seen = [sight.at for sight in evidence.observations if sight.node == node]
    for before, after in pairwise(seen):
        healed = [
            fault.healed
            for fault in evidence.faults
            if fault.target in (node, EVERYONE) and fault.injected < after and fault.healed > before
        ]
        begin = max([before, *healed])
        if after - begin > SILENT_SECONDS:
            yield Span(begin, after)


def _outs(sights: Sequence[Observation], node: str) -> Iterator[Span]:
    """Yield the periods in which *node* reported that it had halted or diverged."""
    own = (sight for sight in sights if sight.node == node)
    for is_out, group in groupby(own, key=lambda sight: sight.is_out_of_service):
        if is_out:
            times = [sight.at for sight in group]
            yield Span(times[0], times[-1])


def _clusters(sights: Sequence[Observation], node: str) -> Iterator[_Bar]:
    """If the run had several clusters, yield the periods in which *node* belonged to each."""
    ids = list(dict.fromkeys(sight.cluster_id for sight in sights if sight.cluster_id))
    if len(ids) <= 1:
        return
    own = (sight for sight in sights if sight.node == node and sight.cluster_id)
    for cluster_id, group in groupby(own, key=lambda sight: sight.cluster_id):
        times = [sight.at for sight in group]
        age = "old" if cluster_id == ids[0] else "new"
        yield age, f"{age} cluster", Span(times[0], times[-1])


def _reigns(sights: Sequence[Observation], node: str) -> list[Span]:
    """The times at which *node* reported that it was the leader."""
    found: list[Span] = []
    last: Observation | None = None
    for sight in sights:
        if sight.node != node:
            continue
        if sight.role == "leader":
            goes_on = last is not None and (last.role, last.term) == ("leader", sight.term)
            if goes_on and found and sight.at - found[-1].end <= SILENT_SECONDS:
                found[-1] = Span(found[-1].begin, sight.at)
            else:
                found.append(Span(sight.at, sight.at))
        last = sight
    return found
