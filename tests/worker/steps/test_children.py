"""Children and dependencies give their outcomes to the tasks that wait for them."""

from __future__ import annotations

import contextlib
from collections import Counter

import pytest

from quorate import (
    BlockingClient,
    Context,
    GiveUp,
    StepFailed,
    Submission,
    task,
)
from tests.worker.steps.flows import double, mistyped, mistyped_in_process
from tests.worker.steps.trail import started


@task("fan")
async def fan(context, delays: list[int]):
    return await context.all(
        context.step("c", double.using(delay=n, retention=1), n) for n in delays
    )


@pytest.mark.parametrize("delays", [[], [10], [30, 20, 10]])
def test_results_have_the_given_order_and_outlive_their_children(quorate_cluster, delays):
    quorate_cluster.serve(fan, double)
    handle = fan.submit(delays)

    quorate_cluster.advance(31)

    assert handle.result(timeout=30) == [2 * each for each in delays]
    assert handle.task()["deliveries"] == (2 if delays else 1)


def test_a_dependency_that_has_ended_and_is_gone_still_gives_its_result(quorate_cluster):
    @task("total")
    async def total(context):
        return await context.all(context.dependencies)

    quorate_cluster.serve(total, double)
    late, early = double.using(delay=100).submit(1), double.using(retention=30).submit(2)
    early.result(timeout=30)

    handle = total.using(depends_on=[late, early]).submit()
    quorate_cluster.advance(101)

    assert handle.result(timeout=30) == [2, 4]


@pytest.mark.slow
def test_a_retry_runs_only_the_children_that_failed(quorate_cluster):
    calls = Counter()

    @task("child")
    async def child(number: int):
        calls[number] += 1
        if number % 500 == 0 and calls[number] == 1:
            raise GiveUp("no")

    @task("flow")
    async def flow(context):
        await context.all(context.step("c", child, number) for number in range(1_100))

    handle = started(quorate_cluster, flow, child, slots=64)
    with BlockingClient() as client:
        assert [each["id"] for each in client.dead_letters()] == [handle.id]
    assert (len(calls), handle.task()["deliveries"]) == (1_100, 2)
    handle.retry()

    assert handle.ended(timeout=30)["status"] == "completed"
    assert sorted(number for number, count in calls.items() if count > 1) == [0, 500, 1_000]


@pytest.mark.slow
@pytest.mark.parametrize("how", ["expire", "purge", "delete", "cancel"])
def test_a_parent_wakes_however_its_child_ends(quorate_cluster, how):
    @task("flow")
    async def flow(context):
        try:
            await context.step("child", Submission("unserved", queue="other", ttl=60))
        except StepFailed as failed:
            return failed.status

    handle, client = started(quorate_cluster, flow), BlockingClient()
    {
        "expire": lambda: quorate_cluster.advance(61),
        "purge": lambda: client.purge_queue("other"),
        "delete": lambda: client.delete_tasks(queue="other", status="pending"),
        "cancel": lambda: client.cancel(handle.steps()[0]["task_id"]),
    }[how]()

    assert handle.result(timeout=30) == ("failed" if how == "expire" else "cancelled")


def test_a_parent_leaves_its_slot_and_its_place_to_its_children(quorate_cluster):
    BlockingClient().set_queue("default", max_concurrency=1, max_length=1)
    quorate_cluster.serve(fan, double, slots=1)

    assert fan.submit([0] * 5).result(timeout=30) == [0] * 5


def test_a_child_with_the_key_of_its_parent_fails_at_once(quorate_cluster):
    @task("flow")
    async def flow(context):
        await context.step("child", double.using(key=context.key), 1)

    handle = started(quorate_cluster, flow.using(key="k"), double)

    assert "could never start" in handle.task()["error"]


@pytest.mark.slow
def test_the_first_parents_complete_before_the_last_ones_start(quorate_cluster):
    order, count = [], 60

    @task("flow")
    async def flow(context, number: int):
        order.append(number)
        await context.all(context.step("c", double, n) for n in range(3))
        order.append("completed")

    BlockingClient().submit_many(map(flow.submission, range(count)))
    quorate_cluster.serve(flow, double)
    quorate_cluster.run_until_idle()

    assert order.index("completed") < order.index(count - 1)
    assert order.count("completed") == count


def test_a_failed_child_that_is_caught_fails_no_test(quorate_cluster):
    @task("child")
    async def child():
        raise GiveUp("no")

    @task("flow")
    async def flow(context):
        with contextlib.suppress(StepFailed):
            await context.step("child", child)

    quorate_cluster.serve(flow, child)
    handle = flow.submit()
    quorate_cluster.run_until_idle()

    assert handle.status() == "completed"


@pytest.mark.slow
@pytest.mark.parametrize("child", [mistyped, mistyped_in_process])
def test_a_result_of_the_wrong_type_fails_the_child_as_it_does_in_a_test(quorate_cluster, child):
    @task("flow", max_attempts=4)
    def flow(context):
        try:
            return context.step("child", child).result()
        except StepFailed as failed:
            return [failed.status, failed.error, failed.exception_type]

    caught = started(quorate_cluster, flow, child).result(timeout=30)

    assert caught == flow(Context())
    assert "must be int" in caught[1]
    assert child.submit().ended(timeout=30)["status"] == "completed"


@pytest.mark.slow
@pytest.mark.parametrize("has_new_timeout", [False, True])
def test_a_child_without_steps_keeps_its_id_in_a_retry(quorate_cluster, has_new_timeout):
    keys = []

    @task("charge", max_attempts=1)
    def charge(context):
        keys.append(context.task_id)
        if len(keys) == 1:
            raise TimeoutError

    @task("flow")
    async def flow(context):
        await context.step("charge", charge.using(timeout=60 if keys and has_new_timeout else 30))

    handle = started(quorate_cluster, flow, charge)
    handle.retry()
    ended = handle.ended(timeout=30)

    assert (ended["status"], len(set(keys))) == ("completed", 1)


@pytest.mark.slow
def test_a_group_that_cannot_fit_starts_no_child(quorate_cluster):
    child = task("child")(lambda: None)

    @task("flow")
    async def flow(context):
        await context.step("list", int)
        await context.all(context.step("bill", child) for _ in range(20_000))

    handle = started(quorate_cluster, flow)

    assert [each["name"] for each in handle.steps()][:2] == ["list#1"]
    assert handle.task()["error"].startswith("steps_full: the task would have 20,001 steps")
