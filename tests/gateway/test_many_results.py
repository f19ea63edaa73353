"""`POST /tasks/results`, with a real node and worker."""

import pytest

from quorate import BlockingClient, InvalidRequest, task
from quorate.protocol.wire.ids import new_id


@task("letters", max_attempts=1)
async def letters(count: int) -> str | None:
    assert count >= 0
    return "x" * count or None


def read(*ids):
    with BlockingClient() as client:
        return client.call("read_results", {"ids": ids})


@pytest.fixture
def ended(quorate_cluster):
    quorate_cluster.serve(letters)
    return lambda *counts: [each.ended(60)["id"] for each in letters.submit_each(counts)]


@pytest.mark.slow
def test_only_completed_tasks_have_results(ended):
    two, failed, nothing = ended(2, -1, 0)
    waiting, unknown = letters.using(delay=600).submit(1).id, new_id()

    assert read(nothing, failed, waiting, unknown, two, two) == {
        "results": [{"id": nothing, "result": None}, {"id": two, "result": "xx"}],
        "left_out": [],
        "unknown": [unknown],
    }


@pytest.mark.slow
def test_what_does_not_fit_is_named(ended):
    large, first, second, third = ids = ended(2_000_000, 600_000, 600_000, 1)

    found = read(*ids)

    assert [each["id"] for each in found["results"]] == [first, second]
    assert found["left_out"] == [large, third]


@pytest.mark.slow
@pytest.mark.usefixtures("ended")
def test_a_map_gets_the_results_that_do_not_fit():
    counts = [2_000_000, *[100_000] * 25]

    assert list(map(len, letters.map(counts))) == counts


@pytest.mark.usefixtures("quorate_cluster")
def test_too_many_ids_are_refused():
    with pytest.raises(InvalidRequest, match=r"ids.*1000 items, has 1001"):
        read(*[new_id()] * 1_001)
