"""Saves the recorded data of a soak test whose verdict is `broken` or `inconclusive`."""

from __future__ import annotations

import json
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from quorate.chaos.lab.history import write_rows
from quorate.chaos.soak.runner import SoakResult


def save_artifacts(result: SoakResult, folder: Path) -> None:
    """Write the soak's recorded data to *folder*.

    This is the request history, events, node status reports, faults, fault schedule, console
    output, verdicts and logs.
    """
    folder.mkdir(parents=True, exist_ok=True)
    evidence = result.evidence
    with (folder / "history.jsonl").open("w", encoding="utf-8") as file:
        write_rows(evidence.rows, file)
    lists: dict[str, Iterable[Any]] = {
        "events": evidence.events,
        "sights": evidence.observations,
        "faults": evidence.faults,
        "schedule": result.schedule,
        "story": result.story,
    }
    for name, records in lists.items():
        _write_lines(folder / f"{name}.jsonl", records)
    (folder / "summary.json").write_text(json.dumps(result.summary(), indent=2) + "\n")
    verdicts = {
        name: [verdict.why, *map(repr, verdict.witness)]
        for name, verdict in result.verdicts.items()
    }
    (folder / "witnesses.json").write_text(json.dumps(verdicts, indent=2) + "\n")
    logs = folder / "logs"
    logs.mkdir(exist_ok=True)
    for name, text in result.logs.items():
        (logs / f"{name}.log").write_text(text, encoding="utf-8", errors="replace")


def _write_lines(file: Path, records: Iterable[Any]) -> None:
    with file.open("w", encoding="utf-8") as opened:
        for record in records:
            opened.write(json.dumps(record._asdict(), default=str) + "\n")
