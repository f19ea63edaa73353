"""What a task sees and signals while it runs is the same as with Django's own backends."""

from __future__ import annotations

import copy
import queue
import shutil
import subprocess
import threading
from datetime import UTC, datetime, timedelta

import pytest
from django.core.cache import cache
from django.test import override_settings
from shop import tasks

from quorate import BlockingClient
from quorate.django.interface import task_finished, task_started
from tests.ports import next_port
from tests.tokens import with_least_rights
from tests.waiting import until

pytestmark = [pytest.mark.long, with_least_rights]


@pytest.fixture
def memcached():
    """Make a real memcached the project's cache."""
    if shutil.which("memcached") is None:
        pytest.skip("memcached is not installed")
    port = next_port()
    command = ["memcached", "-vv", "-u", "nobody", "-l", "127.0.0.1", "-p", str(port)]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as server:
        try:
            assert any("server listening" in line for line in server.stderr)
            threading.Thread(target=server.stderr.read, daemon=True).start()
            configured = {
                "BACKEND": "django.core.cache.backends.memcached.PyMemcacheCache",
                "LOCATION": f"127.0.0.1:{port}",
                "OPTIONS": {"timeout": 10},
            }
            with override_settings(CACHES={"default": configured}):
                yield
                cache.close()
        finally:
            server.kill()


@pytest.fixture
def finished():
    """Gets the status and the exception classes of each `task_finished` signal."""
    signals = queue.Queue()

    def on_finished(task_result, **_others):
        signals.put(outcome_of(task_result))

    task_finished.connect(on_finished)
    yield signals
    task_finished.disconnect(on_finished)


@pytest.mark.parametrize("signal", [task_started, task_finished], ids=["started", "finished"])
def test_a_receiver_in_place_of_djangos_own_gets_its_signal(signal, work, monkeypatch):
    heard = queue.Queue()
    monkeypatch.setattr(signal, "receivers", [])
    signal.connect(lambda task_result, **_: heard.put(task_result), weak=False)
    work()

    sent = tasks.repeat.enqueue("tea")

    result = heard.get(timeout=60)
    assert (result.id, result.args, result.attempts) == (sent.id, ["tea"], 1)


def outcome_of(result):
    return result.status, [error.exception_class.__name__ for error in result.errors]


@pytest.mark.usefixtures("memcached")
@pytest.mark.parametrize("task", [tasks.look_up, tasks.look_up_async], ids=["plain", "async"])
def test_tasks_do_not_share_the_connection_of_a_cache(task, work, finish):
    keys = [f"key{number}" for number in range(4)]
    # This opens a connection before the worker starts, as Django's system checks do.
    cache.set_many({key: key for key in keys})
    results = [task.using(max_attempts=1).enqueue(key) for key in keys]

    work(slots=4)

    assert [outcome_of(finish(each)) for each in results] == [("SUCCESSFUL", [])] * 4
    assert [each.return_value for each in results] == [[key] for key in keys]


@pytest.mark.parametrize(
    ("task", "raised"),
    [(tasks.when, "TypeError"), (tasks.weigh, "ValueError"), (tasks.fill_in, "TypeError")],
    ids=["set", "NaN", "form"],
)
def test_a_result_that_is_not_json_fails_with_its_own_exception(
    task, raised, work, finish, finished
):
    work()

    result = finish(task.enqueue())

    assert (outcome_of(result), result.attempts) == (("FAILED", [raised]), 1)
    assert "the result is not JSON: " in result.errors[0].traceback
    assert finished.get(timeout=60) == outcome_of(result)


@pytest.mark.parametrize(
    ("task", "outcome"),
    [(tasks.linger, ("SUCCESSFUL", [])), (tasks.wait_for_ever, ("FAILED", ["TaskFailed"]))],
    ids=["plain", "async"],
)
def test_the_signal_says_how_a_task_has_ended_after_its_timeout(
    task, outcome, work, finish, finished, caplog
):
    tasks.may_return.clear()
    work()

    enqueued = task.using(timeout=1, max_attempts=1).enqueue()
    until(lambda: "timed out after" in caplog.text)
    tasks.may_return.set()

    assert finished.get(timeout=20) == outcome_of(finish(enqueued)) == outcome


def test_the_signal_says_that_a_task_was_cancelled(shop, work, finish, finished):
    tasks.waits.clear()
    work()
    result = tasks.wait_for_ever.enqueue()
    assert tasks.waits.wait(60)

    with BlockingClient(shop.url) as client:
        client.cancel(result.id)

    assert finished.get(timeout=20) == outcome_of(finish(result)) == ("FAILED", ["TaskCancelled"])


@pytest.mark.slow
@pytest.mark.parametrize(
    "options",
    [
        {},
        {"priority": 7, "queue_name": "reports", "run_after": datetime(2020, 1, 1, tzinfo=UTC)},
        {"run_after": timedelta(milliseconds=50)},
    ],
    ids=["default", "options", "delayed"],
)
def test_a_run_has_the_result_that_the_cluster_has(work, finish, tokens, options):
    given, stored = [], []

    def on_started(task_result, **_others):
        given.append(copy.copy(task_result))
        stored.append(tasks.deliver.get_result(task_result.id))

    task_started.connect(on_started)
    work()
    finish(tasks.deliver.using(**options).enqueue(item={"tea": [1, None]}))
    task_started.disconnect(on_started)

    assert [(each.attempts, len(each.errors)) for each in stored] == [(1, 0), (2, 1)]
    assert given[0] == stored[0]
    assert given[1] == stored[1] or tokens  # The role `work` cannot read the first attempt.


def test_a_retry_that_does_not_count_is_no_failure(shop, work, finished):
    work()

    result = tasks.snooze.enqueue()

    with BlockingClient(shop.url) as client:
        until(lambda: client.task(result.id)["status"] == "retrying")
    result.refresh()
    assert finished.get(timeout=60) == outcome_of(result) == ("READY", [])


@pytest.mark.parametrize("task", [tasks.fulfil, tasks.fulfil_async], ids=["plain", "async"])
def test_a_suspended_task_is_running_and_finishes_once(task, shop, work, finish, finished):
    work()
    result = task.enqueue("tea")
    shop.run_until_idle()
    result.refresh()
    assert (result.status, result.attempts, finished.empty()) == ("RUNNING", 1, True)

    task.get_backend().client.signal(result.id, "approved", "yes")

    assert (finish(result).return_value, result.attempts) == ([1, "yes"], 1)
    assert list(finished.queue) == [("SUCCESSFUL", [])]


@pytest.mark.parametrize("task", [tasks.fulfil, tasks.fulfil_async], ids=["plain", "async"])
def test_the_signal_has_the_exception_of_a_step(task, work, finish, finished):
    work()

    result = finish(task.using(max_attempts=2).enqueue("gold"))

    assert result.errors[-1].exception_class.__name__ == "StepFailed"
    assert [errors[-1] for _, errors in finished.queue] == ["OutOfStock", "StepFailed"]


@pytest.mark.parametrize("task", [tasks.fulfil, tasks.fulfil_async], ids=["plain", "async"])
def test_a_suspended_task_is_cancelled(task, shop, work, finish, finished):
    work()
    result = task.enqueue("tea")
    shop.run_until_idle()

    with BlockingClient(shop.url) as client:
        client.cancel(result.id)

    assert [outcome_of(finish(result))] == list(finished.queue) == [("FAILED", ["TaskCancelled"])]


@pytest.mark.parametrize(
    ("task", "expected"),
    [
        (tasks.deliver, [("WARNING", False)]),
        (tasks.reorder, [("WARNING", False), ("ERROR", True)]),
        (tasks.restock, [("ERROR", True)]),
    ],
    ids=["recovers", "fails", "gives up"],
)
def test_django_logs_only_a_final_failure_as_an_error(task, expected, work, finish, caplog):
    work(processes=False)

    finish(task.using(max_attempts=2).enqueue("gold"))

    lines = (each for each in caplog.records if "state=FAILED" in each.getMessage())
    assert [(each.levelname, bool(each.exc_info)) for each in lines] == expected
