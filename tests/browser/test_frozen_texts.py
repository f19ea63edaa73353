"""The dashboard reads messages as nodes write them."""

from pathlib import Path
from urllib.parse import quote
from uuid import uuid4

import pytest
from celery.exceptions import Ignore, Retry

from quorate.celery.requests import _outcome_of
from quorate.cluster.state_machine.workflows.steps.child_retries import Obstacle

SOURCE = Path(__file__).resolve().parents[2] / "gateway" / "dashboard" / "frozen_texts.js"


@pytest.fixture(scope="module")
def read(browser):
    """Call a function of the module in the browser."""
    url = f"data:text/javascript,{quote(SOURCE.read_text(encoding='utf-8'))}"
    call = "async ([url, name, value]) => (await import(url))[name](value)"
    with browser.new_page() as tab:
        yield lambda name, value: tab.evaluate(call, [url, name, value])


@pytest.mark.parametrize("allows_alone", [True, False])
def test_whether_a_child_may_run_alone_is_read_as_it_was_written(read, allows_alone):
    obstacle = Obstacle("its ancestor has not come to it", allows_alone, instead=str(uuid4()))

    assert read("mayRunAlone", obstacle.message(str(uuid4()))) is allows_alone


def test_the_tasks_that_a_task_waits_for_are_read_as_they_were_written(read, client):
    client.register(types=["mail"])
    first, second = client.submit("mail", key="k"), client.submit("mail", key="k")
    for_dependency = client.submit("mail", depends_on=[first]).task()["waiting_detail"]

    assert read("piecesOf", second.task()["waiting_detail"])[:2] == ["task ", first.id]
    assert read("piecesOf", for_dependency)[1] == first.id
    assert read("withoutSubject", for_dependency) == f"waits for the dependency {first.id}"


@pytest.mark.parametrize("error", [Retry("later"), Ignore()])
def test_the_way_in_which_celery_has_gone_on_is_read_as_it_was_written(read, error):
    task = {"data": {"celery": {"envelope": "e"}}, "result": _outcome_of(error).result}

    assert read("celeryEnding", task) == type(error).__name__
