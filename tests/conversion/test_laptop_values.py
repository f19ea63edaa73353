"""Values from notebooks: data frames, and numbers as names."""

from datetime import date

import pytest

from quorate import BlockingClient, task
from tests.manual.pages import block

pytestmark = pytest.mark.slow


def echoing(hint):
    def echo(value):
        return value

    echo.__annotations__ = {"value": hint, "return": hint}
    return task("echo")(echo)


@pytest.mark.long
@pytest.mark.parametrize("library", ["pd", "pl"])
def test_the_recipes_for_data_frames_work(quorate_cluster, caplog, library):
    names = {}
    for start in ("import pandas", "import polars"):
        exec(block("docs/reference/types.md", start), names)  # noqa: S102 - The code is our own.
    columns = {"price": [1.5, float("nan")], "day": [date(2030, 1, 31), None], "name": ["é", None]}
    frame = names[library].DataFrame(columns)
    quorate_cluster.serve(echo := echoing(names["Frame" if library == "pd" else "PolarsFrame"]))

    assert echo.submit(frame).result(60).equals(frame)
    assert caplog.messages == []


@pytest.mark.usefixtures("quorate_cluster")
def test_a_number_can_name_a_tenant_or_a_key():
    options = {"tenant": 7, "key": 8, "idempotency_key": 9, "unique": "waiting", "unique_key": 10}

    echoing(int).using(**options).submit(1)

    with BlockingClient() as client:
        assert [(e["tenant"], e["key"]) for e in client.tasks(tenant=7, key=8)] == [("7", "8")]


@pytest.mark.long
def test_the_advice_for_values_of_pandas_leads_somewhere():
    names = {}
    exec(block("docs/reference/types.md", "import pandas"), names)  # noqa: S102 - The code is our own.
    pandas = names["pd"]

    with pytest.raises(TypeError, match=r"its serializer failed.*column mixed"):
        echoing(names["Frame"]).submission(pandas.DataFrame({"mixed": [1, "a"]}))
    with pytest.raises(TypeError, match="Annotate it with datetime"):
        echoing(object).submission(pandas.Timestamp("2030-01-31"))
