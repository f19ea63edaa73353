"""Read the records of a file: JSON objects one per line, a JSON array, or CSV with a header.

It accepts the format variants that editors, spreadsheets and shells commonly write, such as UTF-16,
or semicolons between columns. The caller decides what the records mean.
"""

from __future__ import annotations

import csv
import re
from collections.abc import Callable, Collection, Iterable, Iterator
from itertools import chain, dropwhile, islice, starmap
from string import whitespace
from typing import IO, Any, NamedTuple

from quorate.base.values.constants import LARGE_BYTES_MAX, PAYLOAD_BYTES_MAX
from quorate.protocol.wire.encoding import Format, Undecodable, decode
from quorate.protocol.wire.saved_text import open_text

SEPARATORS = ",;\t|"  # Spreadsheets use semicolons in locales with a decimal comma.
TITLE_LINES_MAX = 20
TEXT_BYTES_MAX = 4 * LARGE_BYTES_MAX  # For a line or an array, with whitespace and escapes.
_PIECE_CHARACTERS = 1 << 20
# A line such as `sep=;` before the header tells Excel the separator.
_STATED_SEPARATOR = re.compile(r'"?sep=([,;\t|])"?\s*$')
_QUOTED = re.compile(r'"[^"]*"')


class Record(NamedTuple):
    """A value read from the file, and its location in the file."""

    place: str  # For example `line 3`, or `item 3` if the file is a JSON array.
    value: Any
    is_row: bool = False  # Whether it is from CSV, so that all its values are text.


class Unreadable(Exception):
    """The file does not have the expected form. The message says where."""


class Line(NamedTuple):
    number: int
    content: bytes


def bounded_lines(file: IO[bytes]) -> Iterator[bytes]:
    """Yield the lines of *file* in UTF-8, as they are read. A JSON array counts as one line.

    Raises:
        Unreadable: a line is too long, and the rest of it is not read. Or the file is damaged.
    """
    number, size, pieces = 1, 0, []
    for piece, is_array in _pieces(file):
        pieces.append(piece)
        size += len(piece)
        if size > TEXT_BYTES_MAX:
            what = "the array" if is_array else f"line {number}"
            raise Unreadable(
                f"{what} has more than {TEXT_BYTES_MAX:,} bytes, which is the limit: write one"
                " task on each line, without an array"
            )
        if not is_array and piece.endswith((b"\n", b"\r")):
            line, number, size, pieces = b"".join(pieces), number + 1, 0, []
            yield line
    if pieces:
        yield b"".join(pieces)


def _pieces(file: IO[bytes]) -> Iterator[tuple[bytes, bool]]:
    """Yield each piece, and whether it belongs to an array.

    Bytes that are not UTF-8 pass unchanged, so that the error can name their line.
    """
    first = ""
    try:
        with open_text(file, "surrogateescape") as text:
            while piece := (text.read if first == "[" else text.readline)(_PIECE_CHARACTERS):
                first = first or piece.lstrip(whitespace)[:1]
                yield piece.encode(errors="surrogateescape"), first == "["
    except UnicodeDecodeError as error:
        encoding = error.encoding.upper()
        raise Unreadable(f"the file is not valid {encoding}: {error.reason}") from None


def json_records(file: Iterable[bytes]) -> Iterator[Record]:
    """Yield the object on each line, or the items if the file is an array.

    Raises:
        Unreadable: a line is not JSON.
    """
    lines = _lines(file)
    first = next(lines, None)
    if first is None:
        return iter(())
    if not _begins_json(first):
        start = first.content.decode(errors="replace").strip()[:40]
        raise Unreadable(f"line {first.number} is not a JSON object: {start}; for CSV, give a TYPE")
    return _json_records(chain([first], lines))


def rows_or_json_records(
    file: Iterable[bytes],
    skipped: Collection[str] = (),
    is_column: Callable[[str], bool] | None = None,
) -> Iterator[Record]:
    """Yield JSON records if the file begins with an object or array, else the rows of CSV.

    The *skipped* columns are left out. With *is_column*, which recognizes a column's name, title
    lines above the header are skipped.

    Raises:
        Unreadable: the file is neither JSON nor CSV.
    """
    lines = _lines(file)
    first = next(lines, None)
    if first is None:
        return iter(())
    if not _begins_json(first):
        skipped_names = {name.strip().casefold() for name in skipped}
        return _rows(chain([first], lines), skipped_names, is_column)
    if skipped:
        raise Unreadable("--skip-column needs a CSV file, and this is JSON")
    return _json_records(chain([first], lines))


def _begins_json(line: Line) -> bool:
    return line.content.lstrip().startswith((b"{", b"["))


def _lines(file: Iterable[bytes]) -> Iterator[Line]:
    """Number the lines. Blank lines at the start are skipped."""
    return dropwhile(lambda line: not line.content.strip(), starmap(Line, enumerate(file, start=1)))


def _json_records(lines: Iterator[Line]) -> Iterator[Record]:
    first = next(lines)
    if first.content.lstrip().startswith(b"["):
        yield from _items(b"".join(line for _, line in chain([first], lines)), first.number)
        return
    for number, line in chain([first], lines):
        if line.strip():
            yield Record(f"line {number}", _value(line, number))


def _items(content: bytes, first_line: int) -> Iterator[Record]:
    try:
        items = decode(content, Format.JSON, around=1)
    except Undecodable as error:
        raise Unreadable(f"in the array that begins on line {first_line}: {error}") from None
    assert isinstance(items, list)
    for number, item in enumerate(items, start=1):
        yield Record(f"item {number}", item)


def _value(line: bytes, number: int) -> object:
    try:
        return decode(line.strip(), Format.JSON)
    except Undecodable as error:
        is_spread = line.strip() == b"{"
        hint = "; write each object on one line, or put them into an array" if is_spread else ""
        raise Unreadable(f"line {number}: {error}{hint}") from None


def _rows(
    lines: Iterator[Line], skipped: set[str], is_column: Callable[[str], bool] | None
) -> Iterator[Record]:
    """Yield each CSV row as a mapping from column name to cell text. Skip empty rows."""
    first = next(lines)
    stated = _STATED_SEPARATOR.match(_decode_line(*first))
    if stated:
        first = next(lines, first)
    if is_column is not None:
        lines = _from_header(
            chain([first], lines), lambda name: is_column(name) or name.casefold() in skipped
        )
        first = next(lines)
    header = _decode_line(*first)
    separator = stated[1] if stated else _separator(header, first.number)
    texts = chain([header], (_decode_line(*line) for line in lines))
    before = first.number - 1  # The reader counts its lines from the header on.
    csv.field_size_limit(PAYLOAD_BYTES_MAX)
    reader = csv.reader(texts, delimiter=separator, skipinitialspace=True, strict=True)
    try:
        names = _column_names(next(reader), first.number)
        if missing := skipped.difference(map(str.casefold, names)):
            problem = f"--skip-column {min(missing)!r} is not among {names}"
            raise Unreadable(f"line {first.number}: {problem}")
        start = before + reader.line_num + 1  # A row may span several lines: report its first.
        for cells in reader:
            row = _row(names, cells, start) if any(map(str.strip, cells)) else {}
            row = {name: cell for name, cell in row.items() if name.casefold() not in skipped}
            if any(map(str.strip, row.values())):
                yield Record(f"line {start}", row, is_row=True)
            start = before + reader.line_num + 1
    except csv.Error as error:
        raise Unreadable(f"line {before + reader.line_num}: not CSV: {error}") from None


def _from_header(lines: Iterator[Line], is_column: Callable[[str], bool]) -> Iterator[Line]:
    """Skip to the header: the first of the top lines that has the most known column names."""
    top = list(islice(lines, TITLE_LINES_MAX + 1))
    words = (
        {word.strip('" \r\n') for word in re.split(f"[{SEPARATORS}]", _decode_line(*line))}
        for line in top
    )
    counts = [sum(map(is_column, line_words)) for line_words in words]
    return chain(top[counts.index(max(counts)) :], lines)


def _decode_line(number: int, line: bytes) -> str:
    try:
        return line.decode()
    except UnicodeDecodeError:
        raise Unreadable(
            f"line {number} is not UTF-8: save the file as UTF-8 (in a spreadsheet: 'CSV UTF-8')"
        ) from None


def _separator(header: str, number: int) -> str:
    """Return the separator that the header uses outside quotes. The default is a comma."""
    used = [separator for separator in SEPARATORS if separator in _QUOTED.sub("", header)]
    if len(used) > 1:
        raise Unreadable(
            f"line {number}: the header has both {used[0]!r} and {used[1]!r}:"
            " put column names that contain a separator into double quotes"
        )
    return used[0] if used else ","


def _column_names(cells: list[str], number: int) -> list[str]:
    names = [cell.strip() for cell in cells]
    while names and not names[-1]:
        # Drop empty trailing columns, which spreadsheets save after their cells were deleted.
        names.pop()
    seen: set[str] = set()
    for place, name in enumerate(names, start=1):
        if not name:
            raise Unreadable(f"line {number}: column {place} has no name")
        if name in seen:
            raise Unreadable(f"line {number}: two columns are called {name!r}")
        seen.add(name)
    return names


def _row(names: list[str], cells: list[str], number: int) -> dict[str, str]:
    if any(cells[len(names) :]):
        hint = ": remove any title above the header" if len(names) == 1 else ""
        raise Unreadable(
            f"line {number} has {len(cells)} values, the header has {len(names)}{hint}"
        )
    # Leave out empty cells, so that the handler's default values apply. A row may be shorter than
    # the header, because Excel omits the separators at the end of a row whose last cells are empty.
    return {name: cell for name, cell in zip(names, cells, strict=False) if cell}
