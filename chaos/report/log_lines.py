"""The log lines of all processes around a fault, ordered by time. Pure functions."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime
from typing import NamedTuple

from quorate.chaos.checkers.evidence import Fault

BEFORE_SECONDS, AFTER_SECONDS = 1.0, 3.0
LINES_MAX = 60  # Per fault.
LINE_CHARACTERS_MAX = 400

_STAMPED = re.compile(r"(\S+Z) ([A-Z]+) (\S+) (.*)")  # The format of `quorate/logs.py`.


class Line(NamedTuple):
    """One log line; *at* is in seconds of the run's clock."""

    at: float
    process: str
    level: str
    text: str


def read(logs: Mapping[str, str], began: float) -> list[Line]:
    """Return all lines in time order. A line without a time stamp gets the previous line's time."""
    lines: list[Line] = []
    for process, text in logs.items():
        at = 0.0
        for line in text.splitlines():
            parsed = _parse(line)
            if parsed is None:
                lines.append(Line(at, process, "", _truncate(line)))
                continue
            moment, level, message = parsed
            at = moment - began
            lines.append(Line(at, process, level, _truncate(message)))
    return sorted(lines, key=lambda line: line.at)


def around(lines: Sequence[Line], fault: Fault) -> tuple[list[Line], int]:
    """Return the lines logged from shortly before *fault* until shortly after it.

    Only the first `LINES_MAX` lines are returned, together with the number of lines left out.
    """
    begin, end = fault.injected - BEFORE_SECONDS, fault.healed + AFTER_SECONDS
    nearby = [line for line in lines if begin <= line.at <= end]
    return nearby[:LINES_MAX], max(0, len(nearby) - LINES_MAX)


def _parse(line: str) -> tuple[float, str, str] | None:
    """Time, level and message; None if the line is not from Quorate's logger."""
    for stamp, level, message in _candidates(line):
        try:
            return datetime.fromisoformat(stamp).timestamp(), level, message
        except ValueError:
            continue
    return None


def _candidates(line: str) -> Iterator[tuple[str, str, str]]:
    """Yield the time stamp, level and message once, if *line* is in the text or the JSON format."""
    if match := _STAMPED.fullmatch(line):
        stamp, level, _process, message = match.groups()
        yield stamp, level, message
    elif line.startswith("{"):
        try:
            row = json.loads(line)
            yield str(row["time"]), str(row["level"]).upper(), f"{row['logger']} {row['message']}"
        except (ValueError, KeyError, RecursionError):
            return


def _truncate(line: str) -> str:
    if len(line) <= LINE_CHARACTERS_MAX:
        return line
    return f"{line[:LINE_CHARACTERS_MAX]} … ({len(line)} characters)"
