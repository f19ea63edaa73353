"""The views of a Django project enqueue tasks, and a worker runs them."""

from __future__ import annotations

from collections.abc import Callable
from datetime import timedelta
from typing import Any

import pytest
from asgiref.sync import sync_to_async
from django.db import connections
from django.test import AsyncClient, Client
from django.utils import timezone
from shop import tasks
from shop.models import Order

import quorate
from quorate import BlockingClient, TaskFailed
from quorate.django.interface import TaskResultStatus, task_backends
from quorate.testing.cluster import MemoryCluster
from tests.tokens import with_least_rights

pytestmark = [pytest.mark.long, with_least_rights]

Finish = Callable[[Any], Any]
Work = Callable[..., None]


def results(shop: MemoryCluster) -> list[Any]:
    """All tasks in the cluster as Django's results, oldest first."""
    with BlockingClient(shop.url) as client:
        ids = [task["id"] for task in client.tasks()]
    return [task_backends["default"].get_result(task_id) for task_id in reversed(ids)]


@pytest.mark.slow
def test_a_committed_order_is_confirmed(shop: MemoryCluster, work: Work, finish: Finish) -> None:
    work()

    response = Client().post("/orders/", {"item": "tea"})

    (result,) = results(shop)
    assert finish(result).return_value == {"confirmed": "tea", "note": "thanks"}
    assert Order.objects.get(pk=response.json()["order"]).is_confirmed


def test_nothing_is_enqueued_for_an_order_that_is_rolled_back(shop: MemoryCluster) -> None:
    with pytest.raises(RuntimeError, match="payment"):
        Client().post("/orders/", {"item": "tea", "fails": "yes"})

    assert results(shop) == []
    assert not Order.objects.exists()


async def test_async_views_enqueue_a_task_and_show_its_result(
    shop: MemoryCluster, work: Work
) -> None:
    await Order.objects.acreate(item="tea")
    client = AsyncClient()

    begun = (await client.get("/reports/")).json()["result"]
    waiting = (await client.get(f"/reports/{begun}/")).json()
    work()
    async with quorate.Client(shop.url) as own:
        await own.handle(begun).ended(timeout=60)
    done = (await client.get(f"/reports/{begun}/")).json()
    await sync_to_async(connections.close_all)()  # Later tests have another database.

    assert waiting == {"status": "READY", "orders": None}
    assert done == {"status": "SUCCESSFUL", "orders": 1}


def test_a_higher_priority_runs_first(work: Work, finish: Finish) -> None:
    tasks.packed.clear()
    priorities = [0, -1, 1, 100, -100, 50]
    enqueued = [tasks.pack.using(priority=each).enqueue(each) for each in priorities]

    work(slots=1)

    for result in enqueued:
        finish(result)
    assert tasks.packed == sorted(priorities, reverse=True)


def test_a_task_runs_after_its_time(work: Work, finish: Finish) -> None:
    work()
    due = timezone.now() + timedelta(milliseconds=300)

    result = tasks.pack.using(run_after=due).enqueue("tea")

    assert result.status == TaskResultStatus.READY
    assert finish(result).started_at >= due - timedelta(milliseconds=1)


def test_a_result_tells_when_and_where_the_task_ran(work: Work, finish: Finish) -> None:
    before = timezone.now() - timedelta(milliseconds=1)
    work()

    result = finish(tasks.pack.using(priority=7, queue_name="reports").enqueue("tea"))

    assert before <= result.enqueued_at <= result.started_at <= result.finished_at
    assert result.started_at == result.last_attempted_at
    assert (result.attempts, len(set(result.worker_ids))) == (1, 1)
    assert (result.args, result.kwargs, result.errors) == (["tea"], {}, [])
    again = tasks.pack.get_result(result.id)
    assert (again.task.priority, again.task.queue_name) == (7, "reports")
    assert again == result


def test_a_failed_task_has_its_exception(work: Work, finish: Finish) -> None:
    work()

    result = finish(tasks.reorder.using(max_attempts=1).enqueue("tea"))

    (error,) = result.errors
    assert (result.status, result.is_finished) == (TaskResultStatus.FAILED, True)
    assert error.exception_class is tasks.OutOfStock
    assert error.traceback.splitlines()[-1] == "shop.tasks.OutOfStock: tea"
    assert "await _order(item)" in error.traceback
    assert "quorate" not in error.traceback
    with pytest.raises(ValueError, match="failed"):
        result.return_value  # noqa: B018 - Reading it raises.


def test_a_failed_attempt_is_repeated(work: Work, finish: Finish, tokens: dict[str, str]) -> None:
    work()

    result = finish(tasks.deliver.enqueue("tea"))

    assert (result.attempts, len(result.errors)) == (2, 1)
    assert result.worker_ids[-1]
    if tokens:  # Neither role may read what has happened in earlier attempts.
        assert result.return_value == [2, result.id, []]
    else:
        assert result.return_value == [2, result.id, ["shop.tasks.OutOfStock"]]
        assert result.enqueued_at <= result.started_at < result.last_attempted_at


def test_a_task_can_ask_for_no_further_attempt(work: Work, finish: Finish) -> None:
    work()

    result = finish(tasks.restock.enqueue("tea"))

    assert (result.status, result.attempts) == (TaskResultStatus.FAILED, 1)


def test_a_cancelled_task_has_failed(shop: MemoryCluster, finish: Finish) -> None:
    result = tasks.pack.enqueue("tea")
    with BlockingClient(shop.url) as client:
        client.cancel(result.id)

    (error,) = finish(result).errors
    assert (result.status, result.attempts) == (TaskResultStatus.FAILED, 0)
    assert error.exception_class.__name__ == "TaskCancelled"


def test_other_programs_submit_tasks_by_name(shop: MemoryCluster, work: Work) -> None:
    work()

    with BlockingClient(shop.url) as client:
        packed = client.submit("shop.tasks.count_orders", {})
        failed = client.submit("shop.tasks.restock", {"args": ["tea"]})
        assert packed.result(timeout=10) == 0
        with pytest.raises(TaskFailed, match="tea"):
            failed.result(timeout=10)


def test_arguments_of_another_version_are_not_an_attempt(shop: MemoryCluster, work: Work) -> None:
    work()

    with BlockingClient(shop.url) as client:
        task_id = client.submit("shop.tasks.pack", {"args": ["tea", "milk"]}).id
        events = client.events(from_oldest=True, task=task_id, kind="retrying")
        error = next(events)["error"]
        events.close()

    assert error == "shop.tasks.pack: too many positional arguments"
    assert task_backends["default"].get_result(task_id).attempts == 0
