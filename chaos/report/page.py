"""Renders the report as one HTML page that has no scripts and loads nothing. Does no I/O."""

from __future__ import annotations

import json

from quorate.chaos.lab.history import longest_outage
from quorate.chaos.report import sections
from quorate.chaos.report.markup import Html, join, tag
from quorate.chaos.report.record import Record
from quorate.chaos.report.style import STYLE
from quorate.gateway.pages.reports import META, Summary

# In the summary for the dashboard, a finding is truncated to this length. The report itself shows
# the full text.
FINDING_CHARACTERS_MAX = 300

# A second defence: even if unescaped content got in, the browser would not run or fetch anything.
_POLICY = "default-src 'none'; style-src 'unsafe-inline'; base-uri 'none'; form-action 'none'"


def page(record: Record) -> str:
    """Return the whole page."""
    head = tag(
        "head",
        tag("meta", charset="utf-8"),
        tag("meta", http_equiv="Content-Security-Policy", content=_POLICY),
        tag("meta", name=META, content=json.dumps(_summary(record)._asdict())),
        tag("meta", name="viewport", content="width=device-width, initial-scale=1"),
        tag("meta", name="color-scheme", content="light dark"),
        tag("title", f"{record.name}: {record.status.word} - Quorate"),
        tag("style", Html(STYLE)),
    )
    body = tag(
        "body",
        _header(record),
        tag(
            "main",
            sections.availability(record),
            _explanation(record),
            sections.prediction(record),
            sections.timeline(record),
            sections.latencies(record),
            sections.expectations(record),
            sections.promises(record),
            sections.witnesses(record),
            sections.lines(record),
        ),
    )
    return "<!doctype html>\n" + tag("html", head, body, lang="en") + "\n"


def _summary(record: Record) -> Summary:
    """Return the summary of this report that the dashboard shows in its list of reports."""
    gap = longest_outage(record.evidence.rows)
    return Summary(
        name=record.name,
        verdict=record.status.word,
        finding=record.findings[0][:FINDING_CHARACTERS_MAX],
        ran_on=record.ran_on,
        began=record.began,
        gap_seconds=None if gap is None else round(gap.seconds, 2),
    )


def _header(record: Record) -> Html:
    command = tag("p", tag("code", record.command)) if record.command else None
    return tag(
        "header",
        tag("h1", record.name),
        tag("p", record.question, class_="lead"),
        _findings(record),
        tag("p", record.ran_on, class_="quiet") if record.ran_on else None,
        command,
    )


def _findings(record: Record) -> Html:
    """The verdict and its findings, at the top of the page."""
    first, *more = record.findings
    return tag(
        "div",
        tag("p", sections.verdict_badge(record.status), " ", tag("strong", first), class_="lead"),
        tag("ul", *(tag("li", finding) for finding in more)) if more else None,
        class_=f"findings {record.status.word}",
    )


def _explanation(record: Record) -> Html:
    """Why the run ended as it did, and the command for the next run."""
    suggestion = None
    if record.next_command:
        command = tag("pre", tag("code", record.next_command))
        suggestion = join(tag("p", f"{record.next_run}:"), command)
    return sections.section("explanation", "Why", tag("p", record.why), suggestion)
