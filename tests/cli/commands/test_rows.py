"""`quorate submit --app` reads what is clear in a CSV file, and refuses what is not."""

from __future__ import annotations

import io
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from typing import Literal

import pytest
from pydantic import AwareDatetime

from quorate import BlockingClient, Context, task
from quorate.cli.commands.cells import Notation
from quorate.cli.commands.checked_tasks import Application
from quorate.cli.commands.records import Unreadable, bounded_lines
from quorate.cli.commands.rows import Rows
from quorate.testing.cluster import MemoryCluster
from tests.cli.commands import invoicing
from tests.conversion.generated_types import Colour, Level
from tests.encryption.judge import KEY, VARIABLE

pytestmark = pytest.mark.slow

DAY = date(2030, 1, 31)
AFTERNOON = datetime(2030, 1, 31, 13, 5, tzinfo=UTC)


def cell(hint, text, **notation):
    """What a parameter of this type gets."""

    def handle(it): ...

    handle.__annotations__["it"] = hint
    handler = task("any", context=False)(handle)
    data = Rows(handler, Notation(**notation)).data_of({"it": text})
    return handler.read(handler.bind(data, "*"))["it"]


def data_in(type_, text, *skipped):
    file = io.BytesIO(text.encode())
    tasks = Application([invoicing.__name__]).tasks_of_type(
        type_, bounded_lines(file), {}, Notation(), skipped
    )
    return [each["data"] for _, each in tasks]


@pytest.mark.parametrize(
    ("hint", "expected", "texts"),
    [
        (bool, False, ["FALSCH", "false ", "No", "0", "FAUX"]),
        (bool, True, ["WAHR", "TRUE", "y"]),
        (int, 1_234_567, ["1.234.567", "1,234,567", "1 234 567", "1'234'567", "12,34,567"]),
        (int, -7, ["-7 ", "\N{MINUS SIGN}7", "-007", "-7,00"]),
        (float, 1234.5, ["1234,5", "1.234,50", "1,234.5", "1\xa0234,500", "1.2345E+03"]),
        (Decimal, Decimal("0.125"), ["0,125", ".125", "0.125"]),
        (int | float, 5, ["5"]),
        (int | float, 5.5, ["5,5"]),
        (date, DAY, ["31.01.2030", "31.1.2030", "1/31/2030", "31/01/2030", "2030/1/31"]),
        (date, DAY, ["20300131", "31-Jan-2030", "January 31st, 2030", "2030-01-31 00:00:00"]),
        (date, date(2030, 2, 1), ["01.02.2030"]),
        (datetime, AFTERNOON.replace(tzinfo=None), ["31.01.2030 13:05", "1/31/2030 1:05 PM"]),
        (datetime, AFTERNOON, ["2030-01-31T13:05:00+0000", "2030-01-31 14:05+01", "1896095100"]),
        (AwareDatetime, AFTERNOON, ["Thu, 31 Jan 2030 13:05:00 GMT"]),
        (time, time(0, 30), ["12:30 am", "0:30:00"]),
        (timedelta, timedelta(hours=1), ["PT1H "]),
        (Colour, Colour.RED, ["red", "Red "]),
        (Level, Level.HIGH, ["2", "high"]),
        (Literal["a", "A"], "A", ["A"]),
        (list[int], [1, 2], ["[1, 2]"]),
        (str, "007 ", ["007 "]),
        (int | None, None, [" "]),
    ],
)
def test_a_clear_cell_is_read(hint, expected, texts):
    for text in texts:
        value = cell(hint, text)
        assert (value, type(value)) == (expected, type(expected)), text


@pytest.mark.parametrize(
    ("hint", "text", "message"),
    [
        (int, "1.000", r"may mean 1\.000 or 1000: pass --decimal-mark"),
        (Decimal, "1,250", r"may mean 1\.250 or 1250"),
        (int | float, "1.000", "may mean"),
        (int, "1,5", "is not a whole number"),
        (int, "1.23457E+11", "may have been rounded"),
        (int, "1" * 30, "does not fit into 64 bits"),
        (float, "1,2,3", "is not a number"),
        (float, "5%", "is not a number"),
        (float, "NaN", "is not a number"),
        (bool, "maybe", "is not a boolean"),
        (date, "01/02/2030", "may begin with the day or the month: pass --date-order"),
        (date, "31.01.30", "is not a date with a year of four digits"),
        (datetime, "47514", "is not a date"),
        (time, "13:00 PM", "is not a time"),
        (Colour, "green", "is not one of red, blue"),
        (list[str], "a", "is not a list or an object in JSON"),
    ],
)
def test_an_unclear_cell_is_refused_with_its_column(hint, text, message):
    with pytest.raises(ValueError, match=f"^column 'it': '.*' {message}"):
        cell(hint, text)


def test_the_user_can_state_the_notation():
    assert [cell(int, "1.000", decimal_mark=mark) for mark in ".,"] == [1, 1000]
    assert [cell(date, "1/2/2030", date_order=order).month for order in ("dmy", "mdy")] == [2, 1]
    with pytest.raises(ValueError, match="is not a number with the decimal mark ','"):
        cell(float, "1.5", decimal_mark=",")


@pytest.mark.parametrize(
    ("type_", "text", "expected"),
    [
        (
            "whole",
            "ZIP Code;Due\n007;31.01.2030",
            {"zip_code": "007", "due": "2030-01-31", "note": None},
        ),
        ("contact", "Is Active\nja", {"active?": True}),
        ("open", "Any Name\n1.000", {"Any Name": "1.000"}),
    ],
)
def test_the_only_parameter_gets_the_whole_row(type_, text, expected):
    assert data_in(type_, text) == [expected]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (
            "zip_code,dew\n1,2\n3,4",
            "^line 2: column 'dew' is unknown: whole takes zip_code, due, note$",
        ),
        ("due,Due\n2030-01-31,2030-01-31", "columns 'due' and 'Due' both mean due"),
        (
            "zip_code,due\n1,\n2,30.02.2030",
            "^line 2: .*due: Field required\nline 3: .*due: .* range$",
        ),
        ("due\n" + "\n".join(map(str, range(12))), "line 11: .*\nand 2 more$"),
    ],
)
def test_mistakes_are_listed_with_their_lines(text, message):
    with pytest.raises(Unreadable, match=message):
        data_in("whole", text)


def test_the_command_checks_all_rows_before_it_submits_one(command_line):
    (command_line.directory / "shop.py").write_text(f"from {invoicing.__name__} import *")
    table = "Zip Code;Total;Due;Dry run;Count\n007;1,5;31.01.2030;FALSCH;1\n1;2;1.2.2030;;1.000\n"
    command = ("submit", "invoice", "--batch", "-", "--app", "shop")
    path = {"PYTHONPATH": invoicing.__file__.removesuffix("tests/cli/commands/invoicing.py")}

    with MemoryCluster() as cluster, BlockingClient(cluster.url) as client:
        refused = command_line.run(*command, given=table, QUORATE_URL=cluster.url, **path)
        assert list(client.tasks()) == []
        done = command_line.run(
            *command, "--decimal-mark", ",", given=table, QUORATE_URL=cluster.url, **path
        )
        first, second = map(client.task, done.stdout.split())

    assert refused.returncode == 1
    assert "line 3: column 'Count': '1.000' may mean" in refused.stderr
    assert (first["data"]["total"], first["data"]["dry_run"]) == ("1.5", False)
    assert second["data"] == {"zip_code": "1", "total": "2", "due": "2030-02-01", "count": 1000}
    assert second["priority"] < 5


@pytest.mark.parametrize(
    ("task_", "message"),
    [
        ({"type": "invoices"}, "no handler for the type 'invoices', only for contact, invoice, "),
        ({"type": "whole", "data": {"zip_code": "1", "due": "soon"}}, "whole: it must be "),
    ],
)
def test_whole_tasks_are_checked_too(task_, message):
    with pytest.raises(Unreadable, match=f"^line 1: .*{message}"):
        Application([invoicing.__name__]).whole_tasks([("line 1", task_)])


@pytest.mark.parametrize("function", [lambda x, y: (x, y), lambda _ctx, x, **more: (x, more["y"])])
def test_columns_reach_a_first_parameter_without_a_type_and_further_keywords(function):
    handler = task("any")(function)

    data = Rows(handler, Notation()).data_of({"X": "a", "y": "b"})

    assert handler.call(Context(), handler.bind(data, "*")) == ("a", "b")


def test_the_command_does_not_warn_of_a_clear_value_that_it_encrypts(command_line):
    source = "from quorate import Encrypted, task\n@task\ndef pay(iban: Encrypted[str]): ..."
    (command_line.directory / "shop.py").write_text(source)

    with MemoryCluster() as cluster:
        variables = {"QUORATE_URL": cluster.url, VARIABLE: KEY}
        done = command_line.run("submit", "shop.pay", '"DE02"', "--app", "shop", **variables)

    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.parametrize("title", ["", "Invoices, January\n\n", "Total;;;\nAs of;31.01.;;\n;;;\n"])
def test_a_title_and_a_column_of_remarks_are_left_out(title):
    text = f'{title}"Zip code";Total;Due;Remarks\n01067;9,90;2030-01-31;due\n;;;the end\n'

    (data,) = data_in("invoice", text, "remarks")

    assert data == {"zip_code": "01067", "total": "9.90", "due": "2030-01-31"}


def test_no_row_is_taken_for_the_header_if_any_column_is_allowed():
    assert data_in("open", "seat\nrow\naisle\n") == [{"seat": "row"}, {"seat": "aisle"}]


def test_a_misspelt_column_is_not_skipped_in_silence():
    with pytest.raises(Unreadable, match="--skip-column 'pasword' is not among"):
        data_in("open", "name,password\na,b\n", "pasword")
