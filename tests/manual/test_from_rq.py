"""What the page for users of RQ, Dramatiq and Huey says of Quorate's habits is true."""

import os
from datetime import timedelta

import pytest

from quorate import GiveUp, middleware, task
from tests.manual.pages import ROOT, block, code

PAGE = "docs/integrations/from-rq.md"


def test_the_page_is_short():
    assert len((ROOT / PAGE).read_text().split()) <= 700


def test_the_example_prints_its_result(quorate_cluster, capsys):
    names = {"__name__": "shop"}
    declaration, submission = code(PAGE)
    exec(declaration, names)  # noqa: S102 - Our own manual.
    quorate_cluster.serve(names["send_email"])

    exec(submission, names)  # noqa: S102

    assert capsys.readouterr().out == block(PAGE, "Sent to", "text")


def test_a_call_runs_inline_and_a_failing_task_runs_four_times(quorate_cluster):
    runs = []

    @task("failing")
    def failing():
        runs.append(os.getpid())
        raise KeyError

    with pytest.raises(KeyError):
        failing()
    assert (len(runs), quorate_cluster.submitted(failing)) == (1, [])

    quorate_cluster.serve(failing)
    handle = failing.submit()
    quorate_cluster.run_until_idle(raise_failures=False)

    assert (runs[1:], handle.task()["timeout"]) == ([os.getpid()] * 4, None)


def test_a_delay_is_in_seconds(quorate_cluster):
    handler = task("later")(lambda: None)
    quorate_cluster.serve(handler)
    handle = handler.using(delay=60_000).submit()

    quorate_cluster.advance(timedelta(hours=16))
    assert handle.status() != "completed"
    quorate_cluster.advance(timedelta(hours=1))
    assert handle.status() == "completed"


def test_middleware_skips_the_handler_with_an_exception(quorate_cluster):
    @middleware
    def skip(context):
        raise GiveUp(f"skipped {context.type}")
        yield

    handler = task("skipped")(lambda: "ran")
    quorate_cluster.serve(handler, middleware=[skip])

    raised = handler.submit()

    assert (raised.ended()["status"], raised.ended()["attempts"]) == ("failed", 1)
