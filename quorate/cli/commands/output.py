"""Output of the client commands: text tables, or JSON with one object per line."""

from __future__ import annotations

import base64
import re
import shutil
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

from quorate.runtime.terminal import echo, echo_heading, escaped_line, json_line

Row = Mapping[str, Any]  # Any object of the API, for code that reads its fields by their names.

CHARACTERS_MAX = 2_000
# Text that cannot be mistaken for JSON: it begins with a letter, `_`, `(` or `/`, is not one of
# JSON's keywords, has no backslash, and does not end with a space.
_PLAIN_TEXT = re.compile(r"(?!(?:true|false|null)$)(?:[^\W\d]|[(/])[^\\]*(?<! )")


def as_json(value: Any) -> str:
    """Return one line of JSON. Bytes are encoded as in the HTTP API."""
    return json_line(value, default=_encode_bytes)


def as_value(value: Any) -> str:
    """Format a user's value as JSON, but leave the quotes off a string that is unambiguous."""
    if isinstance(value, str) and _PLAIN_TEXT.fullmatch(value) and value.isprintable():
        return value
    return as_json(value)


def truncated(text: str, length: int) -> str:
    """Cut *text* after *length* characters, and mark the cut with an ellipsis."""
    return text if len(text) <= length else f"{text[:length]}…"


def abridged(text: str, option: str) -> str:
    """Shorten a long *text*, and add a note that *option* prints all of it."""
    if len(text) <= CHARACTERS_MAX:
        return text
    return f"{text[:CHARACTERS_MAX]}… ({len(text):,} characters; {option} prints all)"


HEADINGS = {"attempts": "failures"}  # The field does not count an attempt that has succeeded.


def print_object(value: Row, *, wants_json: bool = False) -> None:
    """Print one object as a line of JSON, or as text with a line for each field that is set."""
    if wants_json:
        echo(as_json(value))
        return
    empty: tuple[object, ...] = (None, [], {}, "")
    fields = {escaped_line(name): field for name, field in value.items() if field not in empty}
    width = max(map(len, fields), default=0)
    for name, field in fields.items():
        echo(f"{name:<{width}}  {_format_value(field)}")


def print_table(
    rows: Iterable[Row],
    columns: Sequence[str],
    *,
    drop_first: Sequence[str] = (),
    wants_json: bool = False,
) -> None:
    """Print each object as a line of JSON, or all of them as a table with these columns.

    If the terminal is too narrow, times are shown without the date, and a worker's current tasks
    are counted instead of listed. If that is not enough, the columns in *drop_first* are left out
    one by one. Piped output is never shortened.
    """
    if wants_json:
        for row in rows:
            echo(as_json(row))
        return
    width = shutil.get_terminal_size().columns if sys.stdout.isatty() else None
    header, *lines = table_lines(list(rows), columns, drop_first=drop_first, width=width)
    echo_heading(header)
    for line in lines:
        echo(line)


def print_row(row: Row, *, wants_json: bool) -> None:
    """Print one object as a table with a single row, or as a line of JSON."""
    print_table([row], tuple(row), wants_json=wants_json)


def table_lines(
    rows: Sequence[Row], columns: Sequence[str], *, drop_first: Sequence[str], width: int | None
) -> list[str]:
    """Return the table's lines, header first, within *width* characters if possible.

    Tasks whose data or result no node can read are marked in a further column.
    """
    if any(row.get("body_unavailable") for row in rows):
        columns = (*columns, "data_or_result")
        mark = {"data_or_result": "unavailable"}
        rows = [{**row, **mark} if row.get("body_unavailable") else row for row in rows]

    def lay_out(names: Sequence[str], format_cell: Callable[[str, Any], str]) -> list[str]:
        return _align([[format_cell(name, row.get(name)) for name in names] for row in rows], names)

    lines = lay_out(columns, lambda _name, value: _format_value(value))
    for dropped in range(len(drop_first) + 1):
        if width is None or max(map(len, lines)) <= width:
            break
        remaining = [name for name in columns if name not in drop_first[:dropped]]
        lines = lay_out(remaining, _format_short)
    return lines


def _align(cells: Sequence[Sequence[str]], columns: Sequence[str]) -> list[str]:
    table = [[HEADINGS.get(column, column).replace("_", " ") for column in columns], *cells]
    widths = [max(map(len, column)) for column in zip(*table, strict=True)]
    return [
        "  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip()
        for row in table
    ]


def _format_short(name: str, value: Any) -> str:
    if name.endswith("_at") and isinstance(value, str):
        return value[11:19]  # Shorten 2026-01-31T12:00:00.123Z to 12:00:00 (UTC).
    if name == "current_tasks" and isinstance(value, list):
        return str(len(value))
    return _format_value(value)


def _format_value(value: Any) -> str:
    """Return a value as it will be printed, so that its width is known."""
    match value:
        case None:
            return ""
        case str():
            return escaped_line(value)
        case list() if all(isinstance(item, str) for item in value):
            return escaped_line(", ".join(value))
        case _:
            return escaped_line(as_json(value))


def _encode_bytes(value: object) -> dict[str, str]:
    if isinstance(value, bytes):
        return {"$bytes": base64.b64encode(value).decode()}
    raise TypeError(f"{type(value).__name__} cannot be written as JSON")
