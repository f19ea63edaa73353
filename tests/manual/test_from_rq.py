"""What the page for users of RQ, Dramatiq and Huey says of Quorate's habits is true."""

import os
from datetime import timedelta

import pytest

from quorate import BlockingClient, GiveUp, middleware, task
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


def test_only_an_exception_of_middleware_skips_the_handler(quorate_cluster):
    @middleware
    def skip(context):
        if context.meta["way"] == "raise":
            raise GiveUp("skipped")
        return
        yield

    handler = task("skipped")(lambda: "ran")
    quorate_cluster.serve(handler, middleware=[skip])

    returned, raised = (handler.using(meta={"way": way}).submit() for way in ("return", "raise"))

    assert returned.result() == "ran"
    assert (raised.ended()["status"], raised.ended()["attempts"]) == ("failed", 1)


def test_the_idempotency_key_of_a_deleted_task_is_still_taken(quorate_cluster):
    with BlockingClient(quorate_cluster.url) as client:
        client.call("delete_task", {"id": client.submit("mail", idempotency_key="7").id})

        client.submit("mail", idempotency_key="7")

        assert list(client.tasks(type="mail")) == []
