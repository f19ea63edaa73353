"""`context.submit` starts a task once, which outlives its workflow."""

from datetime import UTC, datetime
from itertools import count

import pytest

from quorate import BlockingClient, Context, RequestRefused, StepFailed, Submission, configure, task
from tests.worker.steps.trail import settle, started


@task("submitting.survey")
def survey(customer: str) -> str:
    return f"asked {customer}"


def test_the_task_outlives_a_cancel_and_the_deletion_of_its_workflow(quorate_cluster):
    @task("order")
    def order(context: Context) -> None:
        context.submit("survey", survey.using(delay=3_600), "Ann").result()
        context.signal("never").result()

    handle, client = started(quorate_cluster, order, survey, replay=True), BlockingClient()
    task_id = handle.step("survey", str)
    handle.cancel()
    settle(quorate_cluster)
    client.delete_task(handle.id)
    quorate_cluster.advance(3_601)

    assert client.handle(task_id).result(timeout=30) == "asked Ann"
    assert [each.id for each in quorate_cluster.submitted(survey)] == [task_id]
    assert (client.task(task_id)["origin"], client.task(task_id)["parent"]) == (handle.id, None)


@pytest.mark.slow
@pytest.mark.quorate_crashes(lost_answers=True)
def test_the_task_is_submitted_once_through_crashes_and_lost_answers(quorate_cluster):
    @task("order")
    async def order(context: Context) -> str:
        now = survey.using(run_at=datetime.now(UTC))  # It differs in each run.
        return await context.submit("ask", now, "Ann")

    quorate_cluster.serve(order)
    order.submit()
    settle(quorate_cluster)

    assert len(quorate_cluster.submitted(survey)) == 1


def test_a_repeated_attempt_submits_nothing_even_if_the_task_is_gone(quorate_cluster):
    ids = []

    def losing_first_answer(submit):
        def attempt(*args):
            ids.append(submit(*args))
            if len(ids) == 1:
                BlockingClient().cancel(ids[0])
                BlockingClient().delete_task(ids[0])
                raise ConnectionError
            return ids[-1]

        return attempt

    @task("order")
    async def order(context: Context) -> str:
        step = context.submit("survey", survey, "Ann")
        step.wrap = losing_first_answer
        return await step

    handle = started(quorate_cluster, order)

    assert ids == [handle.result(timeout=30)] * 2
    assert [each.id for each in quorate_cluster.submitted(survey)] == ids[:1]
    assert list(BlockingClient().tasks(type=survey.name)) == []


def test_a_replay_stops_if_the_task_would_get_other_arguments(quorate_cluster):
    customers = map(str, count())

    @task("order")
    async def order(context: Context) -> None:
        await context.submit("survey", survey, next(customers))
        await context.signal("go")

    handle = started(quorate_cluster, order)
    handle.signal("go")
    settle(quorate_cluster)

    assert "steps_changed" in handle.task()["error"]


@pytest.mark.slow
def test_the_task_may_be_renamed(quorate_cluster):
    def order_with(handler):
        @task("order")
        async def order(context: Context) -> str:
            task_id = await context.submit("survey", handler, "Ann")
            await context.signal("go")
            return task_id

        return order

    handle = started(quorate_cluster, order_with(survey))
    quorate_cluster.stop_workers()
    quorate_cluster.serve(order_with(task("poll", former_names=[survey.name])(survey.function)))
    handle.signal("go")

    assert handle.result(timeout=30) == quorate_cluster.submitted(survey)[0].id


async def test_a_tests_context_hands_over_the_submission():
    sent = []
    context = Context(on_submit=sent.append)

    ids = await context.all(
        context.submit("survey", survey, "Ann"), context.submit("survey", Submission("other", 1))
    )

    assert len(set(ids)) == 2
    assert [(each.type, each.data) for each in sent] == [(survey.name, "Ann"), ("other", 1)]


@pytest.mark.parametrize(
    ("work", "message"),
    [
        (print, "needs a @task handler and its arguments, or a Submission"),
        (survey.using(id="00000000-0000-4000-8000-000000000000"), "remove the option 'id'"),
    ],
)
def test_mistakes_are_refused(work, message):
    with pytest.raises((TypeError, ValueError), match=message):
        Context().submit("survey", work, "Ann")


def test_a_full_queue_refuses_only_ordinary_submissions(quorate_cluster):
    @task("order", max_attempts=1)
    async def order(context: Context) -> None:
        await context.submit("ask", later, "Ann")
        with pytest.raises(StepFailed, match="queue_full"):
            await context.step("ask directly", lambda: later.submit("Bob").id)

    later = survey.using(queue="surveys")
    BlockingClient().set_queue("surveys", max_length=1)
    later.submit("Cem")

    assert started(quorate_cluster, order).status() == "completed"
    assert len(quorate_cluster.submitted(survey)) == 2


def test_the_step_waits_for_space_without_using_an_attempt(quorate_cluster):
    refusals = ["cluster_full", "idempotency_full", "queue_full"]

    def refuse(_submission):
        if refusals:
            raise RequestRefused(429, {"code": refusals.pop()})

    @task("order", max_attempts=1)
    async def order(context: Context) -> None:
        await context.submit("ask", survey, "Ann")

    quorate_cluster.serve(order)
    handle = order.submit()
    configure(before_submit=[refuse])
    try:
        for _ in range(4):
            settle(quorate_cluster)
            quorate_cluster.advance(3)
    finally:
        configure(before_submit=[])

    assert (handle.status(), refusals) == ("completed", [])
