"""What the guide says about two features together is true."""

import asyncio
from datetime import UTC, datetime, timedelta

import pytest

from quorate import BlockingClient, Context, schedule, task


@task("combined.noop")
def noop() -> None: ...


@task("combined.flaky", backoff={"initial": 600})
def flaky(context: Context) -> None:
    if context.attempt == 1:
        raise OSError


@pytest.fixture
def client(quorate_cluster):
    with BlockingClient(quorate_cluster.url) as client:
        yield client


def test_retries_and_delayed_tasks_wait_for_a_rate(quorate_cluster, client):
    client.set_limit("api", rate="1/hour")
    quorate_cluster.serve(flaky, noop)
    retried = flaky.using(limits=["api"], max_attempts=2, timeout=60).submit()
    delayed = noop.using(limits=["api"], delay=900, ttl=600, priority="critical").submit()

    quorate_cluster.advance(1000)
    assert retried.task()["waiting_for"] == delayed.task()["waiting_for"] == "limit:api"
    assert noop.submit().ended(timeout=30)["status"] == "completed"

    quorate_cluster.advance(3000)
    assert (retried.status(), delayed.status()) == ("completed", "expired")


def test_a_waiting_retry_keeps_its_key_but_not_its_units(quorate_cluster, client):
    client.set_limit("one", concurrency=1)
    quorate_cluster.serve(flaky, noop)
    first = flaky.using(limits=["one"], key="a").submit()
    same_limit, same_key = noop.using(limits=["one"]).submit(), noop.using(key="a").submit()

    same_limit.result(timeout=30)
    assert (first.status(), same_key.task()["waiting_for"]) == ("retrying", "key")

    first.cancel()
    same_key.result(timeout=30)


def test_a_retry_goes_behind_the_waiting_tasks(quorate_cluster):
    runs = []

    @task("note", backoff={"initial": 0.001})
    def note(name: str) -> None:
        runs.append(name)
        if len(runs) == 1:
            raise OSError

    for name in "abcd":
        note.submit(name)
    quorate_cluster.serve(note, slots=1)
    quorate_cluster.run_until_idle()

    assert "".join(runs) == "abcda"


def test_a_task_expires_in_a_paused_queue(quorate_cluster, client):
    client.pause_queue("default")
    handle = noop.using(ttl=60).submit()

    quorate_cluster.advance(61)

    assert handle.status() == "expired"


@pytest.mark.usefixtures("quorate_cluster")
def test_a_time_in_the_past_is_due_at_once():
    assert noop.using(run_at=datetime(2020, 1, 1, tzinfo=UTC)).submit().status() == "pending"


def test_a_schedule_starts_later_and_survives_failures(quorate_cluster, client):
    @schedule(every=3600)
    @task("broken", max_attempts=2, queue="reports", backoff={"initial": 0.001})
    def broken() -> None:
        raise OSError

    past = datetime.now(UTC) - timedelta(days=1)
    client.set_schedule("rare", noop.submission(), every=timedelta(weeks=2), starts_at=past)
    quorate_cluster.serve(broken)
    quorate_cluster.advance(2 * 3600 + 1)

    ended = [(t.status, t["attempts"], t["queue"]) for t in quorate_cluster.submitted(broken)]
    assert ended[:2] == [("failed", 2, "reports")] * 2
    assert quorate_cluster.submitted(noop) == []


def test_a_schedule_does_not_see_other_submissions(quorate_cluster, client):
    noop.submit()
    client.set_schedule("hourly", noop.submission(), every=3600)

    quorate_cluster.advance(3600)

    assert len(quorate_cluster.submitted(noop)) == 2


@pytest.mark.parametrize(
    ("options", "is_duplicate"),
    [({"idempotency_key": "a"}, True), ({"unique": 3600}, True), ({"unique": "unfinished"}, False)],
)
def test_submitting_a_failed_task_again(quorate_cluster, options, is_duplicate):
    quorate_cluster.serve(flaky)
    once = flaky.using(max_attempts=1, **options)
    assert once.submit().ended(timeout=30)["status"] == "failed"

    assert once.submit().is_duplicate == is_duplicate


@pytest.mark.parametrize("unique", ["waiting", "unfinished"])
def test_a_duplicate_does_not_hurry_a_delayed_or_retrying_task(quorate_cluster, unique):
    quorate_cluster.serve(flaky)
    noop.using(unique=unique, delay=3600).submit()
    flaky.using(unique=unique).submit()
    quorate_cluster.advance(1)

    assert noop.using(unique=unique).submit().status() == "scheduled"
    again = flaky.using(unique=unique).submit()
    assert (again.is_duplicate, again.status()) == (True, "retrying")


def test_a_dependent_waits_for_retries_and_comes_back_with_its_dependency(quorate_cluster):
    first = flaky.submit()
    second = noop.using(depends_on=[first]).submit()
    quorate_cluster.serve(flaky, noop)
    quorate_cluster.advance(1)
    assert (first.status(), second.status()) == ("retrying", "blocked")

    first.cancel()
    quorate_cluster.run_until_idle()
    assert second.status() == "cancelled"

    first.resume()
    quorate_cluster.run_until_idle()
    assert (first.status(), second.status()) == ("completed", "completed")


def test_a_callback_follows_a_timeout_and_fails_alone(quorate_cluster):
    @task("hang", timeout=0.05, max_attempts=1)
    async def hang() -> None:
        await asyncio.Event().wait()

    @task("alert", max_attempts=2)
    def alert(ended: dict) -> None:
        raise OSError(ended["id"])

    quorate_cluster.serve(hang, noop, alert)
    handles = [each.using(notify=alert).submit() for each in (hang, noop)]
    quorate_cluster.run_until_idle(raise_failures=False)

    assert [handle.status() for handle in handles] == ["failed", "completed"]
    assert [each["attempts"] for each in quorate_cluster.submitted(alert)] == [2, 2]


def test_a_fake_child_signals_its_parent(quorate_cluster, client):
    @task("combined.noop")
    def fake(context: Context) -> None:
        def tell() -> None:
            client.signal(context.parent, "news", 7, id=context.step_key)

        context.step("tell", tell).result()

    @task("parent")
    async def parent(context: Context) -> int:
        await context.step("child", noop)
        return await context.signal("news", int)

    quorate_cluster.serve(parent, fake)

    assert parent.submit().result(timeout=30) == 7
