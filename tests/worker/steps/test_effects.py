"""What a workflow's own code sends is sent once, or the workflow stops."""

from __future__ import annotations

import asyncio
from contextlib import suppress

import pytest

from quorate import BlockingClient, Client, middleware, task
from tests.worker.steps.flows import double, submitting_in_process
from tests.worker.steps.test_new_code_in_retries import problems
from tests.worker.steps.trail import begun_by_0_9_0, begun_earlier, settle, started


@task("mail")
def mail(order: int) -> None:
    pass


def mails():
    return len(list(BlockingClient().tasks(type="mail")))


def mailing(place, send=lambda: mail.asubmit(7)):
    @task("flow")
    async def flow(context):
        for number in range(3):
            with suppress(BaseException):
                if number == place:
                    await send()
            if number < 2:
                await context.step("pause", double, 1)

    return flow


@pytest.mark.parametrize("place", [0, 1])
def test_a_submission_before_a_step_fails_the_task_for_good(quorate_cluster, place):
    ended = started(quorate_cluster, mailing(place), double).task()

    assert (ended["status"], ended["deliveries"], mails()) == ("failed", place + 1, 1)
    assert "the task 'mail' outside a step" in ended["error"]
    assert "context.submit(" in ended["error"]


def test_a_submission_after_the_last_step_is_sent_once(quorate_cluster):
    handle = started(quorate_cluster, mailing(2), double, replay=True)

    assert (handle.status(), mails()) == ("completed", 1)


@pytest.mark.slow
@pytest.mark.parametrize("place", [0, 1])
def test_a_replay_stops_before_it_submits(quorate_cluster, place):
    @task("flow")
    async def flow(context):
        for number in range(2):
            with suppress(BaseException):
                if number == place and context.deliveries > 2:
                    await mail.asubmit(7)
            await context.step("pause", double, 1)

    ended = started(quorate_cluster, flow, double).task()

    assert (ended["status"], "has sent" in ended["error"], mails()) == ("failed", False, 0)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("send", "named"),
    [
        (lambda other: Client().signal(other, "go"), "the signal 'go'"),
        (lambda other: asyncio.to_thread(BlockingClient().signal, other, "go"), "the signal 'go'"),
        (lambda _: mail.inbox(7).asend("note"), "the message 'note'"),
        (lambda _: Client().submit_many([mail.submission(7)]), "the task 'mail'"),
    ],
)
def test_signals_messages_and_batches_count_too(quorate_cluster, send, named):
    other = mail.submit(1).id

    ended = started(quorate_cluster, mailing(1, lambda: send(other)), double).task()

    assert f"{named} outside a step" in ended["error"]


def test_a_signal_with_an_id_may_be_repeated(quorate_cluster):
    other = mail.submit(1)
    flow = mailing(0, lambda: Client().signal(other.id, "go", id="once"))

    assert (started(quorate_cluster, flow, double).status(), len(other.steps())) == ("completed", 1)


@pytest.mark.slow
def test_a_handler_in_a_process_stops_too(quorate_cluster):
    error = started(quorate_cluster, submitting_in_process).task()["error"]

    assert "the task 'double' outside a step" in error


def test_a_branch_that_submits_last_stops_a_workflow_that_would_replay_it(quorate_cluster):
    @task("flow")
    async def flow(context):
        async def branch():
            await context.step("first", int)
            await mail.asubmit(7)

        await asyncio.gather(context.signal("go"), branch())

    assert (started(quorate_cluster, flow).status(), mails()) == ("failed", 1)


def test_a_finally_block_submits_only_when_the_workflow_ends(quorate_cluster):
    @task("flow")
    def flow(context):
        try:
            context.step("pause", double, 1).result()
        finally:
            mail.submit(7)

    assert (started(quorate_cluster, flow, double).status(), mails()) == ("completed", 1)


@pytest.mark.slow
def test_a_submission_before_a_restart_is_sent_once_in_each_round(quorate_cluster):
    @task("flow")
    async def flow(context):
        await context.step("pause", double, 1)
        await mail.asubmit(7)
        if not context.last_checkpoint:
            context.restart(1)

    assert (started(quorate_cluster, flow, double).status(), mails()) == ("completed", 2)


@pytest.mark.slow
def test_functions_and_middleware_may_submit(quorate_cluster):
    @middleware
    def audit(context):
        submit = mail.submit if context.type == "flow" else int
        submit(1)
        yield
        submit(2)

    @task("flow")
    def flow(context):
        context.step("mail", lambda: mail.submit(7).id).result()
        context.step("pause", double, 1).result()

    handle = started(quorate_cluster, flow, double, middleware=[audit])

    assert (handle.status(), mails()) == ("completed", 5)


@pytest.mark.slow
def test_a_task_that_reads_its_dependencies_may_submit(quorate_cluster):
    @task("flow")
    async def flow(context):
        await mail.asubmit(0)
        await mail.asubmit(await context.dependencies[0])

    quorate_cluster.serve(flow, double)

    flow.using(depends_on=[double.submit(1)]).submit().result(timeout=30)

    assert mails() == 2


@pytest.mark.slow
async def test_the_check_finds_a_new_submission_that_a_workflow_has_passed(quorate_cluster):
    started(quorate_cluster, mailing(None))

    found = await problems(mailing(0), double)

    assert ("the task 'mail' outside a step" in found["stops"], mails()) == (True, 0)


@pytest.mark.slow
def test_a_workflow_of_the_last_release_submits_as_before(quorate_cluster):
    handle = begun_by_0_9_0(flow := mailing(0))
    quorate_cluster.serve(flow, double)
    settle(quorate_cluster)

    assert (handle.status(), mails()) == ("completed", 3)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("is_plain", "status", "count"), [(False, "failed", 1), (True, "completed", 3)]
)
def test_calling_a_task_counts_but_calling_its_function_does_not(
    quorate_cluster, is_plain, status, count
):
    calls = []

    @task("send")
    async def send(order: int) -> None:
        calls.append(order)

    flow = mailing(0, lambda: (send.function if is_plain else send)(7))

    ended = started(quorate_cluster, flow, double).task()

    assert (ended["status"], len(calls)) == (status, count)
    assert ("handler.function(…)" in (ended["error"] or "")) != is_plain


@pytest.mark.slow
def test_a_task_may_be_called_with_the_context_in_a_step_and_last(quorate_cluster):
    @task("part")
    async def part(context) -> None:
        await context.step("mail", lambda: mail(7))

    @task("flow")
    async def flow(context):
        await part(context)
        await context.step("pause", double, 1)
        mail(7)

    assert started(quorate_cluster, flow, double).status() == "completed"


@pytest.mark.slow
def test_a_workflow_of_0_10_0_may_go_on_calling_a_task(quorate_cluster):
    flow = mailing(0, lambda: asyncio.to_thread(mail, 7))

    assert begun_earlier(quorate_cluster, flow, double, replay=4).status() == "completed"
