"""A bug that the worker finds pauses its step at once, so that nothing is undone."""

import asyncio
import logging
import threading

import pytest

from quorate import Context, GiveUp, StepFailed, Submission, batch_task, task
from quorate.worker.context import found_mistake
from quorate.worker.runs import failed_starts

pytestmark = pytest.mark.slow


def leaves_a_transaction_open():
    raise found_mistake("the step has left a transaction open")  # As the adapter for Django does.


def new_lock():
    return threading.Lock()


@task
def odd_result():
    return object()


@task(process=True)
def odd_result_in_process():
    return object()


@batch_task(size=1)
def odd_result_in_batch(items: list[int]):
    return [object() for _ in items]


@batch_task(size=1)
def no_results(items: list[int]) -> list[int]:
    return items[1:]


@task
async def uses_a_placeholder(context: Context):
    (await context.step("lock", new_lock)).acquire()


@task
def takes_a_number(number: int):
    return number


@task
async def forgets_to_wait(context: Context):
    context.step("label", int)


@task(process=True)
def gives_up():
    raise GiveUp("no such address")


@task(retry_on=OSError)
def is_not_retried():
    raise KeyError


@task(max_attempts=2)
def states_attempts():
    return object()


def ordered(cluster, work, *children):
    @task("order")
    async def order(context):
        try:
            return await context.step("ship", work)
        except StepFailed:
            return "refunded"

    cluster.serve(order, *children)
    handle = order.submit()
    cluster.run_until_idle(raise_failures=False)
    return handle


@pytest.mark.parametrize(
    ("work", "children"),
    [
        (leaves_a_transaction_open, []),
        (odd_result, [odd_result]),
        (odd_result_in_process, [odd_result_in_process]),
        (odd_result_in_batch.submission(1), [odd_result_in_batch]),
        (no_results.submission(1), [no_results]),
        (Submission(takes_a_number.name, {"nmbr": 1}), [takes_a_number]),
        (uses_a_placeholder, [uses_a_placeholder]),
        (forgets_to_wait, [forgets_to_wait]),
    ],
    ids=["function", "child", "process", "item", "batch", "data", "placeholder", "await"],
)
def test_it_pauses_at_once(quorate_cluster, work, children, caplog, monkeypatch):
    monkeypatch.setattr(failed_starts, "UNCHECKED_STARTS_MAX", 1)

    paused = ordered(quorate_cluster, work, *children).task()["paused"]

    (line,) = [each.getMessage() for each in caplog.records if each.levelno >= logging.ERROR]
    assert "attempts left" not in caplog.text
    assert f"pauses until `quorate resume {paused['task_id']}`" in line


@pytest.mark.parametrize("child", [gives_up, is_not_retried, states_attempts])
def test_a_child_still_fails_if_its_code_says_so(quorate_cluster, child):
    assert ordered(quorate_cluster, child, child).result() == "refunded"


def test_it_cancels_no_branch_of_a_child(quorate_cluster):
    undone = []

    @task("trip")
    async def trip(context):
        async def hotel():
            try:
                await context.signal("confirmed")
            except asyncio.CancelledError:
                await context.step("release", lambda: undone.append("hotel"))
                raise

        branch = asyncio.create_task(hotel())
        await context.step("pay", int)
        leaves_a_transaction_open()
        await branch

    assert "paused" in ordered(quorate_cluster, trip, trip).task()
    assert not undone
