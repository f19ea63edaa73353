"""Django's tasks with dependencies, notifications and steps."""

import pytest
from django.utils import translation
from shop import tasks
from shop.models import Order

from quorate import BlockingClient, Context, GiveUp, webhook
from quorate.django import current_context
from quorate.django.handlers import own_connections, project_handlers
from quorate.django.interface import task_started

pytestmark = pytest.mark.long


@pytest.mark.slow
def test_a_sleeper_is_running_and_its_dependant_is_ready(shop, work):
    work(processes=False)  # The shop's schedule becomes due too.
    sleeper = tasks.remind.enqueue(1)
    dependant = tasks.repeat.using(depends_on=[sleeper]).enqueue(7)

    def statuses():
        shop.run_until_idle()
        return [each.task.get_result(each.id).status for each in (sleeper, dependant)]

    with BlockingClient(shop.url) as client:
        assert statuses() == ["RUNNING", "READY"]
        client.pause_queue("default")
        shop.advance(86_401)
        assert statuses() == ["RUNNING", "READY"]
        client.resume_queue("default")
        assert statuses() == ["SUCCESSFUL", "SUCCESSFUL"]


def error_after_a_signal(shop, result, change=lambda: None):
    shop.run_until_idle(raise_failures=False)
    change()
    with BlockingClient(shop.url) as client:
        client.signal(result.id, "go")
        shop.run_until_idle(raise_failures=False)
        return client.task(result.id)["error"] or ""


def test_a_replay_stops_at_the_row_of_another_order(shop, work):
    work(processes=False)
    first, _second = Order.objects.create(), Order.objects.create()

    error = error_after_a_signal(shop, tasks.remind_each.enqueue(False), first.delete)

    assert "steps_changed: step 'remind#1'" in error


@pytest.mark.usefixtures("shop")
def test_a_step_that_creates_a_row_completes_and_gives_a_placeholder():
    order = Context().step("create", Order.objects.create).result()

    with pytest.raises(GiveUp, match=r"has completed.*Order has no form in JSON.*such as an id"):
        Order.objects.get(pk=order.pk)
    assert Order.objects.count() == 1


@pytest.mark.usefixtures("shop")
def test_a_step_does_not_get_a_row_that_is_not_stored():
    with pytest.raises(GiveUp, match="a row of Order that is not stored yet"):
        Context().step("create", Order().save).result()

    assert Order.objects.count() == 0


def test_calling_a_task_between_steps_counts_as_enqueueing_it(shop, work):
    work(processes=False)

    result = tasks.call_between_steps.enqueue()
    shop.run_until_idle(raise_failures=False)
    with BlockingClient(shop.url) as client:
        error = client.task(result.id)["error"]

    assert "calls the task 'shop.tasks.repeat' outside a step" in error


@pytest.mark.parametrize("enqueues", [False, True])
def test_a_receiver_may_enqueue_but_not_the_code_between_steps(shop, work, enqueues):
    def receiver(task_result, **_):
        if task_result.task.name == "remind_each":
            tasks.repeat.enqueue(1)

    work(processes=False)
    task_started.connect(receiver)
    try:
        error = error_after_a_signal(shop, tasks.remind_each.enqueue(enqueues))
    finally:
        task_started.disconnect(receiver)

    assert ("outside a step" in error, bool(error)) == (enqueues, enqueues)


def test_a_shielded_block_outlasts_a_cancel(shop, work):
    work(processes=False)
    results = [tasks.remind.enqueue(1), tasks.settle.enqueue(1)]
    shop.run_until_idle()

    with BlockingClient(shop.url) as client:
        for result in results:
            client.cancel(result.id)
    shop.run_until_idle()

    assert [each.task.get_result(each.id).status for each in results] == ["FAILED", "RUNNING"]
    shop.advance(86_401)
    assert tasks.settle.get_result(results[1].id).status == "SUCCESSFUL"


def test_a_cancelled_dead_letter_keeps_its_error(shop, work, finish):
    work(processes=False)
    result = finish(tasks.remind.using(max_attempts=1).enqueue(None))

    with BlockingClient(shop.url) as client:
        client.cancel(result.id)

    errors = [each.exception_class_path for each in finish(result).errors]
    assert (result.status, errors) == ("FAILED", ["builtins.TypeError", "quorate.TaskCancelled"])


def test_tasks_run_as_children(shop, work, finish):
    work(slots=1, processes=False)

    result = finish(tasks.repeat_all.enqueue(["a", 2]))

    assert result.return_value == ["a", 2]
    with BlockingClient(shop.url) as client:
        assert len(list(client.tasks(parent=result.id))) == 2


@pytest.mark.parametrize("notify", [tasks.repeat, {"type": tasks.repeat}, "shop.tasks.repeat"])
def test_a_task_gets_a_notification_as_its_argument(shop, work, notify):
    work()

    result = tasks.repeat.using(notify=notify).enqueue(7)

    shop.run_until_idle()
    with BlockingClient(shop.url) as client:
        (notified,) = client.tasks(origin=result.id)
    ended = tasks.repeat.get_result(notified["id"]).return_value
    assert (ended["id"], ended["result"]) == (result.id, 7)


def test_the_webhooks_of_the_project_are_served(shop, monkeypatch):
    hook = webhook("hook", url=shop.url, secrets=["a" * 32])
    monkeypatch.setattr(tasks, "hook", hook, raising=False)

    assert hook in project_handlers(tasks.repeat.get_backend())


def test_steps_on_threads_have_their_own_connections_and_close_them(work, finish):
    work(middleware=[own_connections], replay=False)

    assert finish(tasks.count_connections.enqueue()).return_value == [3, 0]


@pytest.mark.usefixtures("database")
def test_steps_run_without_a_worker():
    assert tasks.remind.call(30) == tasks.settle.call(30) == 0


def test_an_async_step_sees_the_state_of_its_task_without_a_worker():
    async def language():
        return translation.get_language()

    with translation.override("de"):
        assert current_context().step("language", language).result() == "de"


@pytest.mark.slow
def test_a_step_that_is_the_method_enqueue_fails_its_task_at_once(work, finish):
    work(processes=False)

    result = finish(tasks.pack_later.enqueue("tea"))

    assert result.attempts == 1
    assert "pass the task itself, without `.enqueue`" in result.errors[0].traceback


@pytest.mark.parametrize(
    ("option", "advice"),
    [("process", "with @options"), ("delay", "write run_after"), ("timout", "timeout")],
)
def test_using_names_the_remedy_for_an_option_that_it_lacks(option, advice):
    with pytest.raises(TypeError, match=advice):
        tasks.pack.using(**{option: 1})
