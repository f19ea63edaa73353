"""Which tasks a worker runs, and in which order."""

from datetime import UTC, datetime

import pytest
from celery import group

from tests.celery.conftest import WAIT
from tests.waiting import until

pytestmark = pytest.mark.long


def test_the_queues_of_a_worker_take_turns(on_both):
    def scenario(site):
        exports = group([site.job("note", "runs", queue="exports")] * 100).delay()
        mail = site.job("note", "runs", queue="mail").delay()
        site.worker("solo", "--without-mingle", "-Q", "mail,exports")
        return sum(each < mail.get(WAIT) for each in exports.get(WAIT)) <= 1

    assert on_both(scenario)


def dead_letters(site):
    """Redis has none."""
    until(lambda: not site.tasks(status="processing"))
    return [each["error"] for each in site.tasks(status="failed")]


@pytest.mark.parametrize("is_late", [False, True], ids=["early", "late"])
def test_tasks_with_their_own_strategy_succeed(on_both, is_late):
    def scenario(site):
        site.worker("prefork", "--without-mingle", "-I", "strategies")
        results = [site.job(name).delay() for name in ["batch_of_3"] * 12 + ["inline"]]
        return [each.get(WAIT) for each in results], dead_letters(site), site.runs("batched")

    assert on_both(scenario, task_acks_late=is_late) == ([3] * 12 + ["inline"], [], 12)


@pytest.mark.parametrize("multiplier", [0, 600])
def test_a_worker_reserves_more_than_a_thousand_tasks(on_both, multiplier):
    def scenario(site):
        results = group([site.job("batch_of_1200")] * 1_200).delay()
        site.worker("threads", "--without-mingle", "-I", "strategies")
        return results[0].get(WAIT)

    assert on_both(scenario, worker_prefetch_multiplier=multiplier) == 1_200


def test_a_raised_prefetch_count_applies(on_both):
    def scenario(site):
        site.worker("threads", "--without-mingle", "-I", "strategies")
        site.app.control.broadcast("prefetch_more", {"count": 1}, reply=True, limit=1, timeout=WAIT)
        return group([site.job("batch_of_3")] * 3).delay().get(WAIT)

    assert on_both(scenario, worker_prefetch_multiplier=1) == [3, 3, 3]


@pytest.mark.parametrize("serializer", ["json", "pickle"])
def test_countdowns_of_protocol_1_hold_up_no_other_task(on_both, serializer):
    def scenario(site):
        site.worker("solo", "--without-mingle", "-c", "1")
        late = [site.job("note", "late", countdown=3_600).delay() for _ in range(8)]
        soon = site.job("add", 1, 1, countdown=3).delay()
        return site.job("add", 1, 2).delay().get(WAIT), soon.get(WAIT), {e.state for e in late}

    settings = {"task_serializer": serializer, "accept_content": ["json", "pickle"]}
    assert on_both(scenario, task_protocol=1, **settings) == (3, 2, {"PENDING"})


def test_an_expired_task_of_protocol_1_is_revoked(on_both):
    def scenario(site):
        site.worker("solo", "--without-mingle")
        result = site.job("add", 1, 1, expires=datetime(2020, 1, 1, tzinfo=UTC)).delay()
        result.get(WAIT, propagate=False)
        return result.state, dead_letters(site)

    assert on_both(scenario, task_protocol=1) == ("REVOKED", [])


def test_a_worker_serves_hundreds_of_queues(on_both):
    def scenario(site):
        queues = [f"customer {n}" for n in range(200)]
        site.worker("solo", "--without-mingle", "-Q", ",".join(queues))
        return group([site.job("add", 1, 1, queue=name) for name in queues]).delay().get(WAIT)

    assert on_both(scenario) == [2] * 200


def test_a_worker_is_inspected_while_its_tasks_have_large_arguments(on_both):
    def scenario(site):
        name = site.worker("threads", "--without-mingle").name
        group([site.job("hold_with", "large", "x" * 600_000)] * 2).delay()
        until(lambda: site.runs("large") == 2)
        active = site.app.control.inspect([name], timeout=WAIT).active()
        return [len(each["args"][1]) for each in active[name]]

    assert on_both(scenario) == [600_000] * 2


def test_extreme_names_and_options_are_accepted(on_both):
    def scenario(site):
        site.worker("solo", "--without-mingle", "-Q", f"celery,{'ü' * 300}")
        jobs = {
            "name": site.job("é" * 300),
            "id": site.job("add", 1, 1, task_id="i" * 2_000),
            "queue": site.job("add", 1, 1, queue="ü" * 300),
            "priority": site.job("add", 1, 1, priority=255),
            "headers": site.job("add", 1, 1, headers={f"h{n}": "x" * 9_000 for n in range(200)}),
            "expires": site.job("add", 1, 1, expires=datetime(2999, 1, 1, tzinfo=UTC)),
            "past": site.job("add", 1, 1, eta=datetime(1960, 1, 1, tzinfo=UTC)),
            "result": site.job("verbose"),
        }
        site.job("add", 1, 1, eta=datetime(2999, 1, 1, tzinfo=UTC)).delay()
        sizes = {name: len(str(job.delay().get(WAIT))) for name, job in jobs.items()}
        return sizes, dead_letters(site)

    assert on_both(scenario)[1] == []


def test_events_arrive_through_an_exchange_of_another_name(on_both):
    def scenario(site):
        site.worker("solo", "--without-mingle", "--events", "--heartbeat-interval=1")
        seen = []
        with site.app.connection() as connection:
            for _ in site.app.events.Receiver(connection, {"*": seen.append}).itercapture():
                if seen:
                    break
        return seen[0]["type"]

    assert on_both(scenario, event_exchange="shop.events") == "worker-heartbeat"
