"""An option that is None has its default, wherever options are taken."""

from __future__ import annotations

import pytest

from quorate import (
    BlockingClient,
    Context,
    Submission,
    batch_task,
    configure,
    schedule,
    task,
    webhook,
)
from quorate.client.declarations import QueueSettings
from quorate.client.schedules import ScheduleOptions
from quorate.client.submissions import Backoff, SubmitOptions, TaskOptions

OF_TYPE = dict.fromkeys(TaskOptions.__annotations__)
OF_TASK = dict.fromkeys(SubmitOptions.__annotations__)


@task("double", queue="numbers")
def double(number: int) -> int:
    return 2 * number


def test_a_submission_is_the_same_as_without_the_options():
    assert double.using(**OF_TASK).submission(1).to_json() == double.submission(1).to_json()
    assert Submission("a", 1, **OF_TASK).to_json() == Submission("a", 1).to_json()


def test_none_undoes_an_earlier_using_but_not_the_decorator():
    changed = double.using(queue="other", unique="waiting")

    assert changed.using(queue=None, unique=None).options == {"queue": "numbers"}


def test_members_of_options_may_be_none():
    backoff, notify = dict.fromkeys(Backoff.__annotations__), {"type": "b", "queue": None}

    body = Submission("a", backoff=backoff, notify=notify).body()

    assert (body["backoff"], body["notify"]) == ({}, {"type": "b"})


@pytest.mark.slow
def test_handlers_and_children_run(quorate_cluster):
    @batch_task("batch", size=1, **OF_TYPE)
    def batch(numbers: list[int]) -> list[int]:
        return numbers

    @task("parent", **OF_TYPE)
    async def parent(context: Context) -> int:
        return await context.step("child", batch.using(**OF_TASK), 4)

    quorate_cluster.serve(parent, batch)

    assert parent.using(**OF_TASK).submit().result(timeout=30) == 4


@pytest.mark.usefixtures("quorate_cluster")
def test_before_submit_may_set_none():
    configure(before_submit=[lambda submission: submission.options.update(OF_TASK)])
    try:
        assert double.submit(1).status() == "pending"
    finally:
        configure(before_submit=[])


@pytest.mark.parametrize("options", [OF_TYPE, {"backoff": {"max": None}}])
def test_a_webhook_keeps_its_own_defaults(options):
    receiver = {"url": "http://127.0.0.1/", "secrets": ["whsec_" + "a" * 32]}

    assert webhook("a", **receiver, **options).options == webhook("a", **receiver).options


@pytest.mark.usefixtures("quorate_cluster")
def test_schedules_and_queues_take_none():
    options = dict.fromkeys(ScheduleOptions.__annotations__) | {"every": 60}

    with BlockingClient() as client:
        stored = client.set_schedule("a", double.submission(1), **options)
        queue = client.set_queue("a", **dict.fromkeys(QueueSettings.__annotations__))
    (declared,) = schedule(**options)(task("a")(lambda: None)).schedules

    assert (stored["every"], declared.options, queue["weight"]) == (60, {"every": 60}, 1)
