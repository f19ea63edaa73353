"""The answers of the FAQ that combine features are true."""

from contextlib import suppress
from functools import partial

import pytest

from quorate import (
    BlockingClient,
    Context,
    RequestRefused,
    Submission,
    TaskUnknown,
    WriteConflict,
    task,
)


@task("faq.add", queue="sums")
def add(x: int, y: int) -> int:
    return x + y


@pytest.fixture
def client(quorate_cluster):
    with BlockingClient(quorate_cluster.url) as client:
        yield client


def test_a_child_is_named_without_its_code(quorate_cluster):
    @task("parent")
    async def parent(context: Context) -> int:
        return await context.step("add", Submission("faq.add", {"x": 1, "y": 2}))

    quorate_cluster.serve(add)
    quorate_cluster.serve(parent)

    assert parent.submit().result(timeout=30) == 3


def test_a_paused_queue_stops_a_workflow_at_its_next_wait(quorate_cluster, client):
    @task("flow")
    def flow(context: Context) -> None:
        context.step("pause", lambda: bool(client.pause_queue("default"))).result()
        context.step("local", int).result()
        child = context.step("child", add, 1, 2)
        context.all(child, context.sleep("nap", 60), context.signal("go")).result()

    quorate_cluster.serve(flow, add, replay=False)
    handle = flow.submit()
    quorate_cluster.run_until_idle()
    handle.signal("go")
    quorate_cluster.advance(61)

    assert [step["status"] for step in handle.steps()] == ["completed"] * 5
    assert (handle.status(), handle.task()["waiting_for"]) == ("pending", "paused")
    client.resume_queue("default")
    assert handle.ended(timeout=30)["status"] == "completed"


@pytest.mark.parametrize(
    ("options", "count"), [({}, 1), ({"catch_up": "all"}, 3), ({"overlap": "allow"}, 3)]
)
def test_a_schedule_without_workers(quorate_cluster, client, options, count):
    client.set_schedule("sums", add.submission(1, 2), every=3600, **options)

    quorate_cluster.advance(3 * 3600)
    quorate_cluster.serve(add)
    quorate_cluster.run_until_idle()

    assert [each.status for each in quorate_cluster.submitted(add)] == ["completed"] * count


def test_a_delayed_task_runs_now_after_a_cancel_and_a_resume(quorate_cluster):
    quorate_cluster.serve(add)
    handle = add.using(delay=3600).submit(1, 2)

    handle.cancel()
    handle.resume()

    assert handle.result(timeout=30) == 3
    with pytest.raises(RequestRefused):
        handle.resume()


def test_without_retention_only_dead_letters_stay(quorate_cluster):
    forgotten = partial(task, retention=0, max_attempts=1)

    @forgotten("invert")
    def invert(number: int) -> float:
        return 1 / number

    quorate_cluster.serve(invert)
    good, bad = invert.submit(1), invert.submit(0)
    quorate_cluster.run_until_idle(raise_failures=False)
    quorate_cluster.advance(60)

    assert bad.status() == "failed"
    with pytest.raises(TaskUnknown):
        good.status()


def test_a_timeout_leaves_out_the_waits_of_a_workflow(quorate_cluster):
    @task("slow", timeout=60, max_attempts=1)
    async def slow(context: Context) -> None:
        context.progress("asleep")
        await context.sleep("nap", 3600)

    quorate_cluster.serve(slow)
    handle = slow.submit()
    quorate_cluster.run_until_idle()
    assert handle.task()["last_progress"] == "asleep"

    quorate_cluster.advance(3601)
    assert handle.status() == "completed"


def test_a_claim_in_the_store_lets_work_start_at_most_once(quorate_cluster, client):
    starts = []

    @task("once")
    def once(context: Context) -> None:
        with suppress(WriteConflict):
            client.bucket("started").put(context.task_id, True, if_version=0)
            starts.append(context.attempt)
            raise OSError

    quorate_cluster.serve(once)
    once.submit()
    quorate_cluster.run_until_idle()

    assert starts == [1]
