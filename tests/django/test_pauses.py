"""The backend's `max_attempts` states nothing, so steps and children still pause."""

import pytest
from django.conf import settings
from django.test import override_settings
from shop import tasks

from quorate import BlockingClient, task

pytestmark = pytest.mark.slow


@pytest.fixture
def client(shop):
    backend = settings.TASKS["default"]
    options = {**backend["OPTIONS"], "max_attempts": 2, "backoff": {"initial": 3600, "max": 3600}}
    configured = {"default": {**backend, "OPTIONS": options}}
    with override_settings(TASKS=configured), BlockingClient(shop.url) as client:
        yield client


def test_only_the_attempts_of_the_task_itself_let_a_step_fail(shop, client, work):
    work(processes=False)
    sent = [
        tasks.fulfil.enqueue("gold"),
        client.submit(tasks.fulfil.module_path, {"args": ["gold"]}),
        tasks.fulfil.using(max_attempts=2).enqueue("gold"),
    ]

    shop.run_until_idle(raise_failures=False)

    assert ["paused" in client.task(each.id) for each in sent] == [True, True, False]


def test_a_plain_task_has_the_attempts_of_the_backend(shop, client, work):
    work(processes=False)
    sent = tasks.reorder.enqueue("gold")

    shop.run_until_idle(raise_failures=False)

    assert (client.task(sent.id)["status"], client.task(sent.id)["attempts"]) == ("failed", 2)


def test_django_does_not_log_a_paused_child_as_failed_for_good(shop, client, work, caplog):
    @task("order")
    async def order(context):
        await context.step("reorder", tasks.reorder, "gold")

    work(processes=False)
    shop.serve(order)
    sent = order.submit()

    shop.run_until_idle(raise_failures=False)

    assert client.task(sent.id)["paused"]["step"] == "reorder#1"
    lines = (each for each in caplog.records if "state=FAILED" in each.getMessage())
    assert [each.levelname for each in lines] == ["WARNING"] * 4
