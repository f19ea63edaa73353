"""Files of tasks as editors, spreadsheets and shells save them."""

from __future__ import annotations

import io
import os

import pytest

from quorate.cli.commands.records import (
    Unreadable,
    bounded_lines,
    json_records,
    rows_or_json_records,
)

pytestmark = pytest.mark.slow

TASKS = [{"type": "a", "data": "ä €"}, {"type": "b", "data": [1, {"c": None}]}]
LINES = '{"type": "a", "data": "ä €"}\n{"type": "b", "data": [1, {"c": null}]}\n'
ARRAY = '[\n  {"type": "a", "data": "ä €"},\n  {"type": "b", "data": [1, {"c": null}]}\n]\n'
ROWS = [{"name": "Zoë", "zip": "007", "note": 'a "b",\nc'}, {"name": "Al"}]
TABLE = 'name,zip,note\nZoë,007,"a ""b"",\nc"\nAl,,\n'


def values(text: str | bytes, *, encoding: str = "utf-8") -> list[object]:
    content = text if isinstance(text, bytes) else text.encode(encoding)
    return [record.value for record in rows_or_json_records(bounded_lines(io.BytesIO(content)))]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-32"])
@pytest.mark.parametrize(
    ("text", "expected"),
    [(LINES, TASKS), (ARRAY, TASKS), (TABLE, ROWS)],
    ids=["ndjson", "[]", "csv"],
)
def test_every_encoding_that_a_file_marks_is_read(
    text: str, expected: list[object], encoding: str
) -> None:
    assert values(text, encoding=encoding) == expected


@pytest.mark.parametrize("text", [LINES, ARRAY])
def test_windows_line_ends_and_empty_lines_change_nothing(text: str) -> None:
    changed = ("\n \n" + text + "\n\n").replace("\n", "\r\n")

    assert [record.value for record in json_records(io.BytesIO(changed.encode()))] == TASKS


@pytest.mark.parametrize(
    "text",
    [
        "a,b\r\n1,2\r\n",
        "a;b\n1;2",
        "sep=;\na;b\n1;2\n",
        'a, "b"\n1, "2"\n',
        "a\tb\n1\t2\n",
        "a,b\r1,2\r",  # Excel for Mac.
        "\na,b\n\n1,2\n,\n\n",
        "a, b ,,\n1,2,,\n",
        '"a";"b"\n"1";"2"\n',
        "\N{ZERO WIDTH NO-BREAK SPACE}a,b\n1,2\n",
    ],
)
def test_a_table_is_read_as_spreadsheets_save_it(text: str) -> None:
    assert values(text) == [{"a": "1", "b": "2"}]


def test_cells_that_excel_left_out_at_the_end_of_a_row_are_empty() -> None:
    assert values("a,b,c\n1\n") == [{"a": "1"}]


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (b"a,b\n1,2\n\n1,2,3\n", "line 4 has 3 values, the header has 2"),
        (b'a,b\n"1\n2",2\n1,2,3\n', "line 4 has 3 values, the header has 2"),
        (b"a,b;c\n", "line 1: the header has both ',' and ';'"),
        (b"a,,c\n1,2,3\n", "line 1: column 2 has no name"),
        (b"a,b,a\n1,2,3\n", "line 1: two columns are called 'a'"),
        (b"a,b\n1,caf\xe9\n", "line 2 is not UTF-8: save the file as UTF-8"),
        (b'a,b\n1,"2\n', "line 2: not CSV: unexpected end of data"),
        (b'{"a": 1}\n{\n"a": 1}\n', "line 2: not JSON: .*write each object on one line"),
        (b'\n[{"a": 1},\n{"a": 1, "a": 2}]', "array that begins on line 2: duplicate member 'a'"),
        ('{"a": 1}'.encode("utf-16") + b"\n", "the file is not valid UTF-16"),
    ],
)
def test_what_is_wrong_is_named_with_its_line(content: bytes, message: str) -> None:
    with pytest.raises(Unreadable, match=message):
        values(content)


def test_csv_without_a_type_is_named() -> None:
    with pytest.raises(Unreadable, match="line 1 is not a JSON object: a,b; for CSV, give a TYPE"):
        json_records([b"a,b\n", b"1,2\n"])


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-be"])
def test_no_record_waits_for_the_next_line(encoding: str) -> None:
    reading, writing = os.pipe()
    with os.fdopen(reading, "rb") as file, os.fdopen(writing, "wb", buffering=0) as pipe:
        pipe.write('{"a": 1}\n'.encode(encoding))

        assert next(json_records(bounded_lines(file))).value == {"a": 1}
