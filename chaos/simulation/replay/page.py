"""Renders a recording as one HTML page that loads nothing. The page never names a planted bug."""

from __future__ import annotations

import json
import re
from base64 import b64encode
from collections.abc import Iterator
from dataclasses import asdict
from hashlib import sha256
from importlib.resources import files
from string import Template
from typing import Any

from quorate.chaos.report.markup import text
from quorate.chaos.simulation.replay.recording import Detail, Recording, Step
from quorate.chaos.simulation.replay.views import entries
from quorate.chaos.simulation.runner import Report

# Explanations for the rules whose names do not say why they matter.
MEANINGS = {
    "committed entries are never lost": (
        "Clients rely on a committed entry, so every future leader must have it. The run stops as"
        " soon as that is no longer certain."
    ),
    "leader completeness": "A leader must have every entry that was committed before its term.",
    "one leader per term": "Two leaders could put different entries at the same index and term.",
    "log matching": "If two logs have the same term at an index, they must be equal up to there.",
    "applied entries agree": "All nodes must commit and execute the same entry at each index.",
    "linearizable": "A request must see everything that was answered before it began.",
}
# The invariants name entries as `entry 7`, `index 7` or `entries [7, 9]`.
_NAMED = re.compile(r"\b(?:entry|entries|index|committed up to) \[?(\d+(?:, \d+)*)")


def page(recording: Recording, report: Report, *, title: str) -> str:
    """Return the whole page."""
    folder = files(__package__)
    script = (folder / "replay.js").read_text(encoding="utf-8")
    content = json.dumps(_content(recording, report), separators=(",", ":"))
    verdict, finding, meaning = "No promise was broken in this run", "", ""
    if report.violations:
        _, rule, finding = report.violations[0]
        verdict, meaning = f"Broken promise: {rule}", MEANINGS.get(rule, "")
    return Template((folder / "replay.html").read_text(encoding="utf-8")).substitute(
        title=text(title),
        status=report.verdict,
        verdict=text(verdict),
        finding=text(finding),
        meaning=text(meaning),
        end="violation" if report.violations else "end",
        style=(folder / "replay.css").read_text(encoding="utf-8"),
        content=content.replace("<", "\\u003c"),  # No text of the run can then end the element.
        script=script,
        script_hash=b64encode(sha256(script.encode()).digest()).decode(),
    )


def last_logs(recording: Recording) -> Iterator[str]:
    """The state of each node at the last step, as lines for a terminal."""
    for name, view in recording.views.items():
        yield f"{name}: {view.role} in term {view.term}, commit index {view.commit_index}"
        for first, last, term in view.log:
            yield f"  {entries(range(first, last + 1))} of term {term}"


def _content(recording: Recording, report: Report) -> dict[str, Any]:
    finding = report.violations[0].what if report.violations else ""
    marked = sorted({int(at) for named in _NAMED.findall(finding) for at in named.split(",")})
    return {
        "nodes": list(recording.views),
        "marked": marked,
        "steps": [_step(step, marked) for step in recording.steps],
        "messages": [asdict(sent) | {"at": round(sent.at, 4)} for sent in recording.messages],
    }


def _step(step: Step, marked: list[int]) -> dict[str, Any]:
    is_marked = any(index in span for index in marked for span in step.touched)
    return {
        "at": round(step.at, 4),
        "detail": Detail.MAIN if is_marked else step.detail,
        "is_marked": is_marked,
        "message": step.message,
        "lines": step.lines,
        "notes": step.notes,
        "views": {name: view._asdict() for name, view in step.views.items()},
        "cuts": step.cuts,
    }
