"""`manage.py quorate_worker` runs the tasks of the project in a separate process."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Callable
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from django.conf import settings
from django.core.management import call_command
from django.db import connection, transaction
from django.test import override_settings
from shop import tasks
from shop.models import Order

from quorate import BlockingClient
from quorate.django.models import OutboxRow
from quorate.testing.cluster import MemoryCluster
from tests.copies import copy_sources
from tests.tokens import with_least_rights
from tests.waiting import until

pytestmark = pytest.mark.long

MANAGE = (sys.executable, str(Path(__file__).parent / "manage.py"), "quorate_worker")
TIMEOUT_SECONDS = 60


@pytest.fixture
def environment(shop: MemoryCluster, database: str, tokens: dict[str, str]) -> dict[str, str]:
    """The variables for the project's settings, without the caller's own settings of workers."""
    others = {name: value for name, value in os.environ.items() if not name.startswith("QUORATE_")}
    own = {"SHOP_CLUSTER": shop.url, "SHOP_DATABASE": database}
    return {**others, **own, "QUORATE_TOKEN": tokens.get("work", "")}


@with_least_rights
def test_it_runs_tasks_until_sigterm(
    shop: MemoryCluster, environment: dict[str, str], finish: Callable[[Any], Any]
) -> None:
    order = Order.objects.create(item="tea")
    command = [*MANAGE, "--name", "packer", "--slots", "2"]
    with subprocess.Popen(command, env=environment, stderr=subprocess.PIPE, text=True) as process:
        try:
            confirmed = finish(tasks.confirm.enqueue(order.pk))
            counted = finish(tasks.count_orders.enqueue())
            with BlockingClient(shop.url) as client:
                (worker,) = client.workers()
            process.send_signal(signal.SIGTERM)
            _, log = process.communicate(timeout=TIMEOUT_SECONDS)
        finally:
            process.kill()

    assert confirmed.return_value == {"confirmed": "tea", "note": ""}
    assert counted.return_value == 1
    assert (worker["name"], worker["slots"]) == ("packer", 2)
    assert worker["queues"] == ["default", "reports"]
    assert confirmed.worker_ids == [worker["id"]]
    assert process.returncode == 0, log
    assert "deregistered" in log


@contextmanager
def running(environment, *arguments, manage=MANAGE, **options):
    """Run a worker until the block ends. It must then end well."""
    with subprocess.Popen([*manage, *arguments], env=environment, **options) as process:
        try:
            yield process
            process.send_signal(signal.SIGTERM)
            assert process.wait(TIMEOUT_SECONDS) == 0
        finally:
            process.kill()


def test_a_task_in_a_process_has_steps(environment, finish):
    with running(environment):
        result = finish(tasks.repeat_all.enqueue(["a", 2]))

    assert result.return_value == ["a", 2]


@pytest.mark.parametrize("arguments", [[], ["--no-processes"]], ids=["process", "thread"])
def test_a_scheduled_task_runs_in_a_process_with_the_projects_middleware(
    shop, environment, finish, arguments, capsys
):
    Order.objects.create(item="tea")
    call_command("quorate_apply")

    with BlockingClient(shop.url) as client, running(environment, *arguments) as process:
        task_id = client.run_schedule("shop.tasks.print_orders")["id"]
        value = finish(tasks.print_orders.get_result(task_id)).return_value
        limit = client.limit("printers")

    assert (value.pop("pid") == process.pid) == bool(arguments)
    assert value == {"title": "nightly", "orders": 1, "type": "shop.tasks.print_orders"}
    assert limit["concurrency"] == 2
    rows = [line.split() for line in capsys.readouterr().out.splitlines()]
    assert {row[0] for row in rows if "created" in row} == {"encryption", "limit", "schedule"}


def test_without_a_list_of_queues_it_serves_any_queue(environment, finish):
    any_queue = {"default": {**settings.TASKS["default"], "QUEUES": []}}

    with override_settings(TASKS=any_queue), running(environment | {"SHOP_QUEUES": ""}):
        results = [
            finish(tasks.pack.using(queue_name=name).enqueue("tea"))
            for name in ("north", "south", "north", "default")
        ]

    assert [result.status for result in results] == ["SUCCESSFUL"] * 4


def test_a_burst_runs_the_due_tasks_of_any_queue_and_ends(environment):
    any_queue = {"default": {**settings.TASKS["default"], "QUEUES": []}}
    with override_settings(TASKS=any_queue):
        result = tasks.pack.using(queue_name="north").enqueue("tea")

        variables = environment | {"SHOP_QUEUES": ""}
        subprocess.run([*MANAGE, "--burst"], env=variables, timeout=TIMEOUT_SECONDS, check=True)

        result.refresh()
    assert result.status == "SUCCESSFUL"


def test_it_submits_what_a_crash_left_in_the_outbox(environment, finish):
    with transaction.atomic():
        result = tasks.pack.enqueue("tea")
        connection.run_on_commit.clear()  # As if the process died right after the commit.

    with running(environment):
        until(lambda: not OutboxRow.objects.exists())

        assert finish(result).status == "SUCCESSFUL"


def test_it_names_a_handler_that_is_no_task_of_django(environment, tmp_path):
    project = copy_sources(Path(__file__).parent, tmp_path / "project")
    with (project / "shop" / "tasks.py").open("a") as source:
        source.write("import quorate\n@quorate.task\ndef stray(): ...\n")
    command = (sys.executable, "manage.py", "quorate_worker")

    with subprocess.Popen(
        command, cwd=project, env=environment, stderr=subprocess.PIPE, text=True
    ) as worker:
        first = next(line for line in worker.stderr if "stray" in line or "task types" in line)
        worker.kill()

    assert "does not serve shop.tasks.stray: import `task` from django" in first


def test_it_reloads_changed_code(environment, finish, tmp_path):
    project = copy_sources(Path(__file__).parent, tmp_path / "project")
    source = project / "shop" / "tasks.py"
    order = Order.objects.create(item="tea")
    manage = (sys.executable, "manage.py", "quorate_worker")

    def confirm():
        return finish(tasks.confirm.enqueue(order.pk)).return_value

    with running(environment, "--reload", manage=manage, cwd=project):
        before = confirm()
        source.write_text(source.read_text().replace('{"confirmed":', '{"shipped":'))

        assert "confirmed" in before
        assert until(lambda: confirm().get("shipped")) == "tea"


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["--slots", "0"], "Invalid value for '--slots'"),
        (["--backend", "other"], "TASKS['other']: The connection 'other' doesn't exist"),
    ],
)
def test_wrong_options_are_refused_in_a_sentence(
    environment: dict[str, str], arguments: list[str], message: str
) -> None:
    done = subprocess.run(
        [*MANAGE, *arguments],
        env=environment,
        capture_output=True,
        text=True,
        timeout=TIMEOUT_SECONDS,
        check=False,
    )

    assert done.returncode > 0
    assert message in done.stderr
    assert "Traceback" not in done.stderr
