"""The Django backend: what it refuses, the order of priorities, and the checks of its settings."""

from __future__ import annotations

import json
import runpy
import socket
import subprocess
import sys
from datetime import datetime, timedelta
from typing import Any

import django
import pytest
from django.conf import settings
from django.core.management import call_command
from django.core.management.base import SystemCheckError
from django.http import QueryDict
from django.test import override_settings
from django.utils import timezone
from shop import tasks

from quorate import BlockingClient, NotCommitted, RequestRefused
from quorate.base.errors import ConfigurationError
from quorate.django import interface, options, schedule, threads
from quorate.django.handlers import project_handlers
from quorate.django.interface import (
    BaseTaskBackend,
    InvalidTask,
    TaskResultDoesNotExist,
    TaskResultMismatch,
    task_backends,
    task_enqueued,
)
from quorate.django.task import QuorateTask, as_quorate_priority, as_stored
from quorate.testing.cluster import MemoryCluster
from tests.conditions import only_if
from tests.waiting import until

pytestmark = pytest.mark.slow


def tasks_setting(**given: Any) -> dict[str, Any]:
    """The project's `TASKS` with these options."""
    return {"default": {**settings.TASKS["default"], "OPTIONS": given}}


def test_arguments_that_are_not_json_are_refused(shop: MemoryCluster) -> None:
    with pytest.raises(TypeError, match=r"pack: .*datetime.* send a str, .* convert it back"):
        tasks.pack.enqueue(datetime(2030, 1, 1))  # noqa: DTZ001

    with BlockingClient(shop.url) as client:
        assert list(client.tasks()) == []


@pytest.mark.parametrize("has_outbox", [False, True])
@pytest.mark.filterwarnings("ignore:the parameter")
def test_keys_that_are_not_strings_arrive_as_from_a_database(shop, work, has_outbox):
    basket = {17: {None: 2, 1.5: (), True: "tea"}}
    work()

    with override_settings(TASKS=tasks_setting(url=shop.url, outbox=has_outbox)):
        result = tasks.pack.enqueue(basket)
        shop.run_until_idle()

    assert result.args == [tasks.packed.pop()] == [json.loads(json.dumps(basket))]


def test_a_form_is_refused_if_it_would_lose_values():
    with pytest.raises(TypeError, match=r"pack: .* QueryDict .* only one value .* it\.getlist"):
        tasks.pack.submission(item=[{"form": QueryDict("item=tea&item=milk")}])


def test_other_values_are_converted_as_by_django():
    sent = tasks.pack.submission([QueryDict("item=tea"), range(2), b"tea"])

    assert sent.data["args"] == [[{"item": "tea"}, [0, 1], "tea"]]


def test_keys_that_become_strings_cause_one_warning_for_each_task():
    as_stored("shop.cart", {"args": ({"17": (2, b"a")},)})

    with pytest.warns(UserWarning, match="cart': a dict's keys arrive as str") as warned:
        stored = [as_stored("shop.cart", {"args": ({17: 2},)}) for _ in range(2)]

    assert stored == [{"args": [{"17": 2}]}] * 2
    assert len(warned) == 1


@pytest.mark.usefixtures("shop")
def test_the_result_of_enqueue_has_large_arguments_too():
    assert [len(each) for each in tasks.pack.enqueue("x" * 1_100_000).args] == [1_100_000]


@pytest.mark.parametrize("item", [2**64, float("nan"), "\udcff", {1: 1, "1": 2}], ids=ascii)
def test_arguments_that_the_cluster_cannot_store_are_refused_with_the_task_s_name(item):
    with pytest.raises(ValueError, match="pack: the arguments cannot be sent: "):
        tasks.pack.submission(item)


def test_data_from_http_that_is_no_object_does_not_become_the_arguments(shop, work):
    work()

    with BlockingClient(shop.url) as client:
        handle = client.submit(tasks.pack.module_path, "t")
        error = until(lambda: handle.task()["error"])

    assert "takes an object with args, kwargs, not str" in error


def test_arguments_that_the_function_does_not_take_are_refused() -> None:
    with pytest.raises(TypeError, match="deliver: missing a required argument: 'item'"):
        tasks.deliver.enqueue()
    with pytest.raises(TypeError, match="pack: too many positional arguments"):
        tasks.pack.enqueue("tea", "milk")


def test_a_worker_learns_that_the_arguments_were_checked(shop: MemoryCluster) -> None:
    """If checked arguments do not fit its handler, a worker leaves the task to newer workers."""
    tasks.pack.enqueue("tea")

    with BlockingClient(shop.url) as client:
        worker = client.register(types=[tasks.pack.module_path], queues=["default", "orders"])
        [lease] = client.lease(worker["worker_id"], wait=10)

    assert lease["argument"] == "*"


@only_if(sys.version_info >= (3, 14))  # Earlier, annotations are evaluated at once.
def test_an_annotation_may_name_what_is_not_imported(shop):
    module = {"__name__": __name__}
    # Unlike this file, the function must not be compiled with `from __future__ import annotations`.
    code = compile("def ship(order: Order) -> Parcel: ...", "ship.py", "exec", dont_inherit=True)
    exec(code, module)  # noqa: S102 - The code is constant.

    result = QuorateTask(func=module["ship"]).enqueue(7)

    with BlockingClient(shop.url) as client:
        assert client.task(result.id)["data"]["args"] == [7]


def test_an_option_out_of_its_limits_is_refused() -> None:
    with pytest.raises(
        InvalidTask, match="pack: max_attempts must be an integer from 1 to 1000, not 0"
    ):
        tasks.pack.using(max_attempts=0)


def test_using_adds_to_the_limits_of_a_task():
    assert tasks.pack.using(limits=["db"]).using(limits={"crm": 2}).limits == {"db": 1, "crm": 2}


def test_a_task_is_enqueued_with_flow_control(shop):
    given = {"key": "a", "key_on_failure": "hold", "tenant": "acme", "limits": {"db": 2}}

    result = tasks.pack.using(**given, unique=timedelta(minutes=1)).enqueue("tea")

    with BlockingClient(shop.url) as client:
        assert client.task(result.id).items() >= (given | {"unique": 60}).items()


@pytest.mark.usefixtures("shop")
def test_a_duplicate_returns_the_result_of_the_earlier_task():
    task = tasks.pack.using(unique=60, unique_key="box")

    first, second = task.enqueue("tea"), task.enqueue("milk")

    assert (second.id, second.args) == (first.id, ["tea"])


def test_the_idempotency_key_of_a_deleted_task_is_refused(shop):
    task = tasks.pack.using(idempotency_key="tea", run_after=timedelta(days=1))
    first = task.enqueue("tea")
    with BlockingClient(shop.url) as client:
        client.cancel(first.id)
        client.call("delete_tasks", {"status": "cancelled"})
        with pytest.raises(TaskResultDoesNotExist):
            first.refresh()

    with pytest.raises(RequestRefused, match="task_deleted"):
        task.enqueue("tea")


def test_a_task_that_was_removed_can_be_enqueued_again_with_its_idempotency_key(shop):
    task = tasks.pack.using(idempotency_key="milk", run_after=timedelta(days=1), retention=0)
    first = task.enqueue("milk")
    with BlockingClient(shop.url) as client:
        client.cancel(first.id)
        shop.advance(1)

    second = task.enqueue("milk")

    assert (second.id, second.args) == (first.id, ["milk"])


def test_a_definition_may_have_an_option_whose_key_comes_later():
    assert tasks.pack.using(key_on_failure="hold").using(key="a").key_on_failure == "hold"


def test_an_unreachable_cluster_is_an_error() -> None:
    with socket.socket() as silent:
        silent.bind(("127.0.0.1", 0))  # The port is in use, but nothing listens on it.
        url = "http://{}:{}".format(*silent.getsockname())
        setting = tasks_setting(url=url, patience=0.1)
        with override_settings(TASKS=setting), pytest.raises(NotCommitted, match=url):
            tasks.pack.enqueue("tea")


def test_an_unknown_result_does_not_exist(shop: MemoryCluster) -> None:
    with BlockingClient(shop.url) as client:
        others = client.submit("shop.models.Order").id

    for result_id in ("nonsense", "01a29825-868d-74be-811f-8df811838cb4", others):
        with pytest.raises(TaskResultDoesNotExist, match=result_id):
            task_backends["default"].get_result(result_id)


@pytest.mark.usefixtures("shop")
async def test_a_result_of_another_task_is_refused() -> None:
    result = await tasks.pack.aenqueue("tea")

    with pytest.raises(TaskResultMismatch):
        await tasks.confirm.aget_result(result.id)


@pytest.mark.usefixtures("shop")
def test_a_delay_counts_from_now() -> None:
    before = timezone.now()

    task = tasks.pack.using(run_after=timedelta(hours=1))

    assert before <= task.run_after - timedelta(hours=1) <= timezone.now()
    result_id = task.enqueue("tea").id
    assert abs(tasks.pack.get_result(result_id).task.run_after - task.run_after) < timedelta(
        milliseconds=1
    )


@pytest.mark.usefixtures("shop")
def test_receivers_of_the_signal_get_the_enqueued_task() -> None:
    received = []

    def on_enqueued(sender, task_result, **_others):
        received.append((sender, task_result.id))

    task_enqueued.connect(on_enqueued)
    try:
        result = tasks.pack.enqueue("tea")
    finally:
        task_enqueued.disconnect(on_enqueued)

    assert received == [(type(task_backends["default"]), result.id)]


@pytest.mark.usefixtures("shop")
def test_a_project_without_time_zones_gets_local_times() -> None:
    with override_settings(USE_TZ=False, TIME_ZONE="Asia/Tokyo"):
        due = datetime.now() + timedelta(hours=1)  # noqa: DTZ005 - As such projects write it.
        result = tasks.pack.using(run_after=due).enqueue("tea")
        kept = tasks.pack.get_result(result.id)

    assert abs(kept.task.run_after - due) < timedelta(milliseconds=1)
    assert timedelta(minutes=59) < due - kept.enqueued_at <= timedelta(hours=1)


def test_tasks_run_at_once_on_the_backend_of_django_for_tests() -> None:
    module = BaseTaskBackend.__module__.replace("base", "immediate")
    tasks.packed.clear()

    with override_settings(TASKS={"default": {"BACKEND": f"{module}.ImmediateBackend"}}):
        result = tasks.pack.enqueue("tea")

    assert (result.status, tasks.packed) == ("SUCCESSFUL", ["tea"])


def test_the_decorators_work_with_the_backend_of_django_for_tests():
    module = BaseTaskBackend.__module__.replace("base", "immediate")

    with override_settings(TASKS={"default": {"BACKEND": f"{module}.ImmediateBackend"}}):
        task = schedule(every=60)(options(timeout=5)(tasks.task(tasks.weigh.func)))

        assert (task.timeout, len(task.schedules), task.enqueue().status) == (5, 1, "SUCCESSFUL")


def test_mistakes_in_the_decorators_are_refused():
    with pytest.raises(TypeError, match="time_out is not an option; the options are: backoff"):
        options(time_out=5)
    with pytest.raises(TypeError, match="write @options above @task"):
        options(timeout=5)(tasks.pack.func)
    with pytest.raises(InvalidTask, match="count_orders: process=True needs a plain function"):
        options(process=True)(tasks.count_orders)
    with pytest.raises(TypeError, match="pack: missing a required argument: 'item'"):
        schedule(every=60)(tasks.pack)


def test_a_project_without_a_url_uses_the_default_cluster(quorate_cluster):
    with override_settings(TASKS=tasks_setting()):
        result = tasks.pack.enqueue("tea")

    with BlockingClient(quorate_cluster.url) as client:
        assert client.task(result.id)["type"] == "shop.tasks.pack"


@only_if(django.VERSION < (6, 0))  # Later, Django has the interface itself.
def test_django_tasks_may_rename_its_exception(monkeypatch):
    exceptions = sys.modules[InvalidTask.__module__]
    monkeypatch.delattr(exceptions, "InvalidTaskError", raising=False)
    monkeypatch.setattr(exceptions, "InvalidTask", InvalidTask, raising=False)

    assert runpy.run_path(interface.__file__)["InvalidTask"] is InvalidTask


def test_priorities_keep_their_order() -> None:
    converted = [as_quorate_priority(priority) for priority in range(-100, 101)]

    assert converted == sorted(converted)
    assert set(converted) == set(range(10))
    assert as_quorate_priority(-1) < as_quorate_priority(0) < as_quorate_priority(1)


def test_the_settings_are_checked() -> None:
    setting = tasks_setting(url="http://:x", patience="long", timeout=-1, patients=3, outbox="yes")
    setting["default"]["QUEUES"] = ["default", "my reports"]

    with override_settings(TASKS=setting), pytest.raises(SystemCheckError) as caught:
        call_command("check")

    _, *found = str(caught.value).split("TASKS['default']: ")
    assert [line.partition(" must")[0].partition(" is not")[0] for line in found] == [
        "outbox",
        "patience",
        "patients",
        "queue",
        "timeout",
        "url: 'http://:x'",
    ]


def test_a_worker_refuses_an_asgiref_that_lacks_the_private_function(monkeypatch) -> None:
    monkeypatch.delattr("asgiref.sync._restore_context")
    runpy.run_path(threads.__file__)  # A web process only imports it.

    with pytest.raises(ConfigurationError, match="install an older asgiref"):
        project_handlers(task_backends["default"])


@pytest.mark.long
def test_quorate_does_not_import_django() -> None:
    program = """
import json, sys, quorate, quorate.cli.commands.worker
all(getattr(quorate, name) for name in quorate.__all__)
print(json.dumps([name for name in sys.modules if name.startswith(("django", "asgiref"))]))
"""
    done = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, check=True, timeout=60
    )

    assert json.loads(done.stdout) == []
