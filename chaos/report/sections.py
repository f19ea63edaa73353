"""The sections of a report. Each function turns a record into markup."""

from __future__ import annotations

from collections.abc import Sequence

from quorate.chaos.checkers import CHECKERS
from quorate.chaos.checkers.verdicts import Status, Verdict
from quorate.chaos.lab.cluster import OutputLine
from quorate.chaos.lab.history import Row
from quorate.chaos.report import log_lines
from quorate.chaos.report.availability import OUTCOME_LABELS, availability_chart, count_outcomes
from quorate.chaos.report.latency import format_seconds, latency, quantiles
from quorate.chaos.report.marks import is_served
from quorate.chaos.report.markup import Html, join, table, tag
from quorate.chaos.report.record import Record
from quorate.chaos.report.wording import format_effects, format_witness, moment

STORY_LINES_MAX = 300  # If a run printed more lines than this, the report collapses the list.
FAULTS_WITH_LINES_MAX = 8
SIGNS = {Status.HELD: "✓", Status.BROKEN: "✕", Status.INCONCLUSIVE: "?"}


def section(name: str, title: str, *children: object) -> Html:
    """A section with a heading."""
    heading = tag("h2", title, id=name)
    return tag("section", heading, *children, aria_labelledby=name)


def verdict_badge(status: Status) -> Html:
    """A badge that shows the verdict as a symbol and a word, so it does not rely on colour."""
    sign = tag("span", SIGNS[status], aria_hidden="true")
    return tag("strong", sign, " ", status.word, class_=f"badge {status.word}")


def prediction(record: Record) -> Html | None:
    """What the user was asked to predict, and the answer."""
    if not record.prediction_prompt:
        return None
    if text := record.prediction.strip():
        quote = tag("blockquote", text)
    else:
        quote = tag("p", "No prediction was given before this run.", class_="quiet")
    return section("prediction", "Your prediction", tag("p", record.prediction_prompt), quote)


def timeline(record: Record) -> Html:
    """The events that were printed during the run. A collapsed list adds the detail lines."""
    lines = [line for line in record.story if not line.is_detail]
    # Thousands of lines would hide the rest of the report.
    story = _story(lines) if len(lines) <= STORY_LINES_MAX else None
    details = None
    if story is None or len(lines) < len(record.story):
        title = f"Show all {len(record.story):,} lines, including which nodes can reach each other"
        details = tag("details", tag("summary", title), _story(record.story))
    return section("timeline", "Events", story, details)


def _story(lines: Sequence[OutputLine]) -> Html:
    items = []
    for line in lines:
        style = "missed" if line.text.startswith("NOT as expected") else None
        time = tag("time", moment(line.at))
        items.append(tag("li", time, " ", tag("span", line.text), class_=style))
    return tag("ol", *items, class_="story")


def availability(record: Record) -> Html:
    """The availability chart, the numbered faults, and the number of writes by outcome."""
    rows = [
        (
            number,
            fault.name,
            fault.target,
            moment(fault.injected),
            moment(fault.healed),
            format_effects(fault.bites),
        )
        for number, fault in enumerate(record.evidence.faults, start=1)
    ]
    columns = ("", "fault", "target", "from", "to", "evidence of its effect")
    if rows:
        faults = table("Faults", columns, rows, class_="stacked")
    else:
        faults = tag("p", "No faults were injected.")
    counts = [
        (node, *(f"{count:,}" for count in count_outcomes(record.evidence.rows, node)))
        for node in record.evidence.nodes
    ]
    writes = table("Writes by node", ("node", *OUTCOME_LABELS.values()), counts)
    figure = availability_chart(record.evidence)
    return section("availability", "What happened", figure, faults, writes)


def latencies(record: Record) -> Html:
    """The latency chart, and a table by operation."""
    by_operation: dict[str, list[Row]] = {}
    for row in record.evidence.rows:
        by_operation.setdefault(row.f, []).append(row)
    rows: list[tuple[object, ...]] = []
    for f, requests in sorted(by_operation.items()):
        seconds = quantiles([row for row in requests if is_served(row)])
        figures = ["none"] * 3 if seconds is None else [format_seconds(value) for value in seconds]
        rows.append((f, f"{len(requests):,}", *figures))
    columns = ("operation", "requests", "median", "99th percentile", "maximum")
    summary = table("Latency of answered requests by operation", columns, rows)
    return section("latency", "Latency", latency(record.evidence), summary)


def expectations(record: Record) -> Html:
    """What the experiment expected, beside what was observed."""
    rows = [
        (expected, observed, tag("span", "✓ yes") if is_met else tag("b", "✕ NO"))
        for expected, observed, is_met in record.expectations
    ]
    columns = ("expected", "observed", "as expected")
    if rows:
        body = table("Expected and observed", columns, rows, class_="stacked")
    else:
        body = tag("p", "This run has no expectations besides the promises below.")
    return section("expected", "Expectations", body)


def promises(record: Record) -> Html:
    """Each promise with its meaning, the number of checked items, and the verdict."""
    checked = [checker for checker in CHECKERS if checker.name in record.promises]
    rows = [
        (checker.name, checker.promise, *_verdict_cells(record.verdicts[checker.name]))
        for checker in checked
    ]
    columns = ("promise", "what must hold", "checked", "verdict", "reason")
    others = [checker.name for checker in CHECKERS if checker not in checked]
    left_out = None
    if others:
        left_out = tag(
            "p", f"Not checked in this kind of run: {', '.join(others)}.", class_="quiet"
        )
    verdicts = table("Promises", columns, rows, class_="stacked")
    return section("promises", "Promises", verdicts, left_out)


def witnesses(record: Record) -> Html | None:
    """Show the smallest counterexample for each promise that did not hold."""
    parts = []
    for name in record.promises:
        verdict = record.verdicts[name]
        if verdict.status is Status.HELD:
            continue
        items = [tag("li", tag("code", format_witness(witness))) for witness in verdict.witness]
        title = tag("h3", name, " ", verdict_badge(verdict.status))
        parts.append(join(title, tag("p", verdict.why), tag("ol", *items) if items else None))
    return section("witness", "Evidence", *parts) if parts else None


def lines(record: Record) -> Html | None:
    """The log lines around each fault."""
    if not record.logs:
        return None
    log = log_lines.read(record.logs, record.began)
    faults = record.evidence.faults
    parts = [
        _lines_around(f"{number}: {fault.name} on {fault.target}", *log_lines.around(log, fault))
        for number, fault in enumerate(faults[:FAULTS_WITH_LINES_MAX], start=1)
    ]
    if len(faults) > len(parts):
        more = f"Log lines of the other {len(faults) - len(parts)} faults are not shown."
        parts.append(tag("p", more, class_="quiet"))
    return section("logs", "Logs", *parts) if parts else None


def _lines_around(title: str, visible: Sequence[log_lines.Line], left_out: int) -> Html:
    rows = [(moment(line.at), line.process, tag("code", _with_level(line))) for line in visible]
    more = tag("p", f"{left_out} more lines.", class_="quiet") if left_out else None
    if rows:
        columns = ("at", "process", "line")
        body = table(f"Lines around fault {title}", columns, rows, class_="stacked lines")
    else:
        body = tag("p", "No process logged anything.", class_="quiet")
    return tag("details", tag("summary", f"Around fault {title}"), body, more)


def _with_level(line: log_lines.Line) -> Html:
    if line.level in ("WARNING", "ERROR", "CRITICAL"):
        return join(tag("b", line.level, " "), line.text)
    return join(line.level, " ", line.text) if line.level else join(line.text)


def _verdict_cells(verdict: Verdict) -> tuple[object, ...]:
    return f"{verdict.checked:,}", verdict_badge(verdict.status), verdict.why
