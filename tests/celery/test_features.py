"""Celery's features on one prefork worker, and how they look in Quorate."""

from datetime import UTC, datetime, timedelta

import pytest
from celery import chord, exceptions, group

from quorate import Submission
from quorate.client.errors import TaskUnknown
from quorate.protocol.wire.ids import new_id
from tests.celery.conftest import WAIT, Site
from tests.intervals import DECADE
from tests.waiting import until

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def site(small_cluster, tmp_path_factory):
    settings = {"accept_content": ["json", "pickle"], "worker_direct": True}
    with Site(small_cluster, tmp_path_factory.mktemp("celery"), **settings) as site:
        site.name = site.worker("prefork", "--without-mingle").name
        yield site


def test_a_task_appears_with_its_name_arguments_and_result(site):
    result = site.job("add", 2, 3).delay()

    assert result.get(WAIT) == 5
    task = site.ended(result)
    assert (task["type"], task["data"]["args"], task["result"]) == ("jobs.add", "(2, 3)", "5")


def test_no_header_of_a_failed_request_is_stored(site):
    result = site.job("refused_request").delay()

    stored = repr([site.ended(result), result.get(WAIT, propagate=False), result.traceback])

    assert "CIMultiDictProxy(***)" in stored
    assert "made-up-key" not in stored


def test_a_failure_is_a_dead_letter_with_its_traceback(site):
    result = site.job("add", 2, "x").delay()

    with pytest.raises(TypeError):
        result.get(WAIT)
    task = site.ended(result)
    assert (task["status"], task["deliveries"]) == ("failed", 1)
    assert "return a + b" in task["exceptions"][0]["traceback"]


def test_an_unknown_task_is_a_dead_letter(site):
    assert "may not know" in site.ended(site.job("missing").delay())["error"]


@pytest.mark.parametrize("job", [("add", 2, "x"), ("missing",)], ids=["raised", "unknown"])
def test_a_cancelled_dead_letter_stays_a_failure_and_leaves_no_other(site, job):
    result = site.job(*job).delay()
    assert site.ended(result)["status"] == "failed"

    assert site.client.cancel(result.id)["status"] == "cancelled"

    (notification,) = until(lambda: site.tasks(origin=result.id))
    assert site.client.task(notification["id"], wait=WAIT)["status"] == "completed"
    assert site.app.AsyncResult(result.id).state == "FAILURE"


def test_a_dead_letter_outlasts_forget_and_revoke_but_does_not_run_again(site):
    result = site.job("add", 2, "x").delay()
    site.ended(result)

    result.forget()
    result.revoke()

    assert site.ended(result)["status"] == "failed"
    site.client.resume(result.id)
    assert site.ended(result)["status"] == "cancelled"


@pytest.mark.parametrize("job", [("add", 1, 2), ("retry_once",)], ids=["once", "retried"])
def test_forget_deletes_the_finished_task_and_its_retries(site, job):
    kept, result = site.job("add", 3, 4).delay(), site.job(*job).delay()
    result.get(WAIT)

    result.forget()

    assert site.tasks(meta={"celery_id": result.id}) == []
    with pytest.raises(TaskUnknown):
        site.client.task(result.id)
    assert site.ended(kept)["status"] == "completed"


def test_forget_leaves_a_task_that_has_not_run(site):
    result = site.job("add", 1, 2).apply_async(countdown=600)

    result.forget()

    assert site.client.cancel(result.id)["status"] == "cancelled"


def test_a_canvas_runs_and_leaves_only_results(site):
    header = group([site.job("add", n, n) for n in range(5)])

    assert (header | site.job("total") | site.job("add", 1)).delay().get(WAIT) == 21
    until(
        lambda: not any(f"{site.prefix}.celery.chord" in b["name"] for b in site.client.buckets())
    )


@pytest.mark.parametrize("options", [{}, {"serializer": "pickle", "compression": "zlib"}])
@pytest.mark.parametrize("text", ["\ud800", "é" * 300_000], ids=["surrogate", "large"])
def test_arguments_and_results_arrive_unchanged(site, options, text):
    assert site.job("add", text, "!", **options).delay().get(WAIT) == text + "!"


def test_a_group_is_stored_when_it_returns_or_else_raises(site):
    queue = f"{site.prefix}.short"
    site.client.set_queue(queue, max_length=5)

    def submit_three():
        group([site.job("add", n, n, queue="short") for n in range(3)]).delay()

    submit_three()
    assert site.client.queue(queue)["depth"]["pending"] == 3
    with pytest.raises(exceptions.OperationalError, match="queue_full"):
        submit_three()


def test_a_retry_is_another_task_that_the_id_finds(site):
    result = site.job("retry_once").delay()

    assert result.get(WAIT) == "second"
    assert [each["meta"] for each in site.tasks(text=result.id)] == [{"celery_id": result.id}, {}]


def test_each_attempt_is_the_origin_of_the_next(site):
    first = site.job("fail_three_times").delay()

    (last,) = until(lambda: site.tasks(type="jobs.fail_three_times", status="failed"))
    assert [each["id"] for each in site.tasks(origin=first.id)] == [last["origin"]]


def test_a_link_of_a_chain_is_the_origin_of_the_next(site):
    result = (site.job("add", 1, 1) | site.job("add", 1)).delay()

    assert result.get(WAIT) == 3
    assert site.ended(result)["origin"] == result.parent.id


def test_a_rejected_task_is_requeued(site):
    assert site.job("requeue_once").delay().get(WAIT) == "second"


@pytest.mark.parametrize("task_id", [new_id, lambda: "order 7/a"])
def test_an_id_can_be_used_twice_and_a_success_stays(site, task_id):
    task_id = task_id()
    site.job("add", 1, 1, task_id=task_id).delay().get(WAIT)
    site.job("add", 2, 2, task_id=task_id).delay()

    until(lambda: len(site.tasks(text=task_id, status="completed")) == 2)
    assert site.app.AsyncResult(task_id).get(WAIT) == 2


def test_cancelling_a_waiting_member_revokes_it_and_ends_its_chord(site):
    late = site.job("add", 1, 1, countdown=3_600, task_id=new_id())
    body = chord([site.job("add", 1, 1), late], site.job("total")).delay()
    assert site.client.task(late.id)["status"] == "scheduled"

    site.client.cancel(late.id)

    with pytest.raises(exceptions.ChordError, match="TaskRevokedError"):
        body.get(WAIT, follow_parents=False)
    assert site.app.AsyncResult(late.id).state == "REVOKED"


def test_an_expired_task_is_revoked_once(site):
    result = site.job("add", 1, 1, expires=datetime.now(UTC) - timedelta(seconds=1)).delay()

    assert site.ended(result)["status"] == "cancelled"
    assert until(lambda: site.tasks(origin=result.id, status="completed"))[0]["result"] is None
    assert result.state == "REVOKED"


def test_get_reports_states_and_times_out(site):
    result, seen = site.holding("states"), []

    with pytest.raises(exceptions.TimeoutError):
        result.get(0.01)
    result.get(WAIT, on_message=lambda meta: (seen.append(meta["status"]), site.release("states")))
    assert seen == ["HOLDING", "SUCCESS"]


def test_exchanges_route_tasks(site):
    for options in (
        {"exchange": "regions", "routing_key": "eu.de.berlin"},
        {"exchange": "C.dq2", "routing_key": site.name},
        {"exchange": "everybody", "routing_key": "any"},
    ):
        assert site.job("add", 1, 2, **options).delay().get(WAIT) == 3


def test_a_queue_is_added_while_a_task_runs(site):
    running = site.holding("across")
    site.app.control.add_consumer("added")

    assert site.job("add", 1, 2, queue="added").delay().get(WAIT) == 3
    site.release("across")
    assert site.ended(running)["result"] == "'across'"


def test_the_header_gives_quorates_options(site):
    result = site.job("add", 1, 2, headers={"quorate": {"key": "k", "tenant": "acme"}}).delay()

    assert (site.ended(result)["key"], site.ended(result)["tenant"]) == ("k", "acme")
    with pytest.raises(ValueError, match="unique"):
        site.job("add", 1, 2, headers={"quorate": {"unique": "waiting"}}).delay()


def test_a_schedule_of_quorate_submits_a_celery_task(site):
    queue = f"{site.prefix}.celery"
    task = Submission("jobs.add", {"args": [1], "kwargs": {"b": 2}}, queue=queue)
    site.client.put_schedule(site.prefix, task, every=DECADE)
    task_id = site.client.run_schedule(site.prefix)["id"]
    site.client.delete_schedule(site.prefix)

    assert site.app.AsyncResult(task_id).get(WAIT) == 3
    assert "must be" in site.ended(site.client.submit("jobs.add", [1], queue=queue))["error"]


def test_purge_removes_waiting_tasks(site):
    site.job("add", 1, 2, queue="unserved").delay()

    with site.app.connection_for_write() as connection:
        channel = connection.default_channel
        assert channel.queue_declare("unserved", passive=True).message_count == 1
        assert channel.queue_purge("unserved") == 1
        assert channel.queue_declare("unserved", passive=True).message_count == 0


def test_a_request_that_celery_drops_frees_its_slot(site):
    site.job("rare").delay().get(WAIT)
    limited = site.job("rare").delay()
    site.job("add", 1, 1).delay().get(WAIT)

    site.app.control.broadcast("drop_limited")

    assert until(lambda: site.client.task(limited.id)["deliveries"] == 2)
