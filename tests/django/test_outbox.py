"""A task exists if and only if its transaction commits."""

from __future__ import annotations

import json
import os
import socket
import subprocess
import sys
from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import pytest
from django.conf import settings
from django.core.management import call_command
from django.db import connections, transaction
from django.test import override_settings
from shop import tasks

from benchmarks.postgres import postgres, programs
from quorate import BlockingClient
from quorate.client.outbox.relays import flush_relays, stop_relays
from quorate.django import options
from quorate.django.interface import task_enqueued
from quorate.django.models import OutboxRow
from tests.fixtures.outboxes import load_outbox
from tests.mariadb import LOGGING_STATEMENTS, mariadb
from tests.ports import next_port
from tests.tokens import with_least_rights
from tests.upgrade.released import since
from tests.waiting import until

pytestmark = pytest.mark.long


def with_outbox(**changes):
    configured = settings.TASKS["default"]
    options = {**configured["OPTIONS"], "outbox": True, **changes}
    return override_settings(TASKS={"default": {**configured, "OPTIONS": options}})


@pytest.fixture
def client(shop):
    """Turns the outbox on. The client may see all tasks."""
    with with_outbox(), BlockingClient(shop.url) as client:
        yield client


def items(client):
    flush_relays()
    return sorted(task["data"]["args"][0] for task in client.tasks())


@with_least_rights
@pytest.mark.slow
def test_only_committed_tasks_are_submitted(client):
    with transaction.atomic():
        tasks.pack.enqueue("rolled back")
        transaction.set_rollback(True)
    with transaction.atomic():
        tasks.pack.enqueue("committed")
        with transaction.atomic():
            tasks.pack.enqueue("in a savepoint")
            transaction.set_rollback(True)
        before = items(client)
    tasks.pack.enqueue("without a transaction")

    assert (before, items(client)) == ([], ["committed", "without a transaction"])
    until(lambda: not OutboxRow.objects.exists())


@pytest.mark.slow
def test_a_relay_leaves_the_rows_of_another_backend(client):
    with transaction.atomic():
        theirs = tasks.pack.enqueue("theirs")
        OutboxRow.objects.filter(id=theirs.id).update(backend="other")
        ours = tasks.pack.enqueue("ours")

    assert items(client) == ["ours"]
    until(lambda: not OutboxRow.objects.filter(id=ours.id).exists())
    assert OutboxRow.objects.filter(id=theirs.id).delete()[0] == 1


@with_least_rights
@pytest.mark.usefixtures("client")
def test_a_result_is_ready_while_its_task_is_in_the_outbox(work, finish):
    task = tasks.pack.using(priority=7, run_after=timedelta(milliseconds=1))
    signals = []

    def on_enqueued(task_result, **_others):
        signals.append(task_result.id)

    task_enqueued.connect(on_enqueued)
    with transaction.atomic():
        result = task.enqueue("tea")
        assert (tasks.pack.get_result(result.id), signals) == (result, [])
    task_enqueued.disconnect(on_enqueued)
    flush_relays()
    work()

    assert (result.status, result.args, signals) == ("READY", ["tea"], [result.id])
    assert finish(result).status == "SUCCESSFUL"


@pytest.mark.usefixtures("database")
def test_a_cluster_that_is_down_does_not_fail_the_request():
    with socket.socket() as silent:
        silent.bind(("127.0.0.1", 0))  # The port is in use, but nothing listens on it.
        with with_outbox(url="http://{}:{}".format(*silent.getsockname())):
            result = tasks.pack.enqueue("tea")
            stop_relays()

    assert OutboxRow.objects.get(refusal=None).id == result.id


def test_a_key_can_be_repeated_after_the_definition_of_its_task_has_changed(client):
    changed = options(timeout=30)(replace(tasks.pack, priority=50))

    for task in (tasks.pack, changed, changed.using(timeout=60)):
        task.using(idempotency_key="box").enqueue("tea")
        flush_relays()

    assert items(client) == ["tea"]
    assert "`timeout` differs" in OutboxRow.objects.get(refusal__isnull=False).refusal


def test_a_refused_task_has_failed_with_the_reason(client):
    task = tasks.pack.using(idempotency_key="box")
    task.enqueue("tea")
    flush_relays()

    result = task.enqueue("milk")

    assert items(client) == ["tea"]
    result.refresh()
    assert result.status == "FAILED"
    assert "the idempotency key 'box' stands for another body" in result.errors[0].traceback


@with_least_rights
@pytest.mark.parametrize("has_outbox", [True, False])
def test_all_results_of_a_burst_show_the_last_arguments(client, has_outbox):
    with with_outbox(outbox=has_outbox):
        debounced = tasks.pack.using(debounce=timedelta(minutes=1), unique_key="box")
        with transaction.atomic():
            results = [debounced.enqueue(item) for item in ("tea", "jam", "oil")]

        assert items(client) == ["oil"]
        until(lambda: not OutboxRow.objects.exists())
        assert [debounced.get_result(each.id).args for each in results] == [["oil"]] * 3


def test_a_refused_row_does_not_get_the_result_of_a_later_one(client):
    debounced = tasks.pack.using(debounce=60, unique_key="box")
    named = debounced.using(idempotency_key="once")
    named.enqueue("tea")
    flush_relays()
    refused = named.enqueue("jam")
    debounced.enqueue("oil")

    assert items(client) == ["oil"]
    assert debounced.get_result(refused.id).status == "FAILED"


@pytest.mark.usefixtures("database")
def test_the_migration_makes_the_table_of_the_model(capsys):
    call_command("makemigrations", "quorate", check=True, dry_run=True)

    assert "No changes detected" in capsys.readouterr().out


SETUP = """
import django, json, pymysql, sys, threading
from django.conf import settings

pymysql.install_as_MySQLdb()
settings.DATABASES["default"] = json.loads(sys.argv[1])
django.setup()
from django.core.management import call_command
from django.db import connection, transaction
from quorate.django.interface import task_enqueued
from quorate.django.models import OutboxRow
from shop import tasks
from tests.mariadb import LOGGING_STATEMENTS
from tests.waiting import until

call_command("migrate", verbosity=0)
"""

ATOMIC = """
for number in range(6):
    with transaction.atomic():
        tasks.pack.enqueue(number)
        transaction.set_rollback(number % 3 == 0)
"""

WITHOUT_AUTOCOMMIT = """
settings.DATABASES["default"]["AUTOCOMMIT"] = False  # For the connections of other threads.
transaction.set_autocommit(False)
signals = []
task_enqueued.connect(lambda task_result, **_: signals.extend(task_result.args), weak=False)

def is_empty():
    transaction.rollback()
    return not OutboxRow.objects.exists()

tasks.pack.enqueue(0)
transaction.rollback()
for first in (1, 4):
    tasks.pack.enqueue(first)
    for number in (first + 1, first + 2):
        with transaction.atomic():
            tasks.pack.enqueue(number)
            transaction.set_rollback(number % 3 == 0)
    transaction.commit()
    until(is_empty)
assert signals == [1, 2, 4, 5], signals
"""

BESIDE_OPEN_TRANSACTION = """
def commit_others():
    for numbers in (range(50), [50]):
        with transaction.atomic():
            ids = [tasks.pack.enqueue(number).id for number in numbers]
        until(lambda: not OutboxRow.objects.filter(id__in=ids).exists())

with transaction.atomic():
    tasks.pack.enqueue(-1)
    with tasks.pack.get_backend().outbox.__quorate_resource__().manager():
        (others := threading.Thread(target=commit_others)).start()
        others.join()
    transaction.set_rollback(True)
"""


@pytest.fixture(params=["postgresql", "mysql", "file", "memory"])
def other_database(request, tmp_path):
    """The settings of a database that is not the one of the other tests."""
    kind = request.param
    if name := {"memory": ":memory:", "file": str(tmp_path / "other.sqlite3")}.get(kind):
        yield {"ENGINE": "django.db.backends.sqlite3", "NAME": name}
        return
    if kind == "postgresql" and programs() is None:
        pytest.skip("PostgreSQL is not installed")
    server, name = (mariadb, "shop") if kind == "mysql" else (postgres, "postgres")
    with server(port := next_port()):
        place = {"HOST": "127.0.0.1", "PORT": port, "USER": "test", "NAME": name}
        yield {"ENGINE": f"django.db.backends.{kind}", **place}


def run(program, database, cluster):
    variables = {
        "SHOP_CLUSTER": cluster.url,
        "DJANGO_SETTINGS_MODULE": "shop.settings",
        "PYTHONPATH": str(Path(__file__).parents[2]),
    }
    subprocess.run(
        [sys.executable, "-c", SETUP + program, json.dumps(database)],
        cwd=Path(__file__).parent,
        env=os.environ | variables,
        timeout=120,
        check=True,
    )


@pytest.mark.parametrize("program", [ATOMIC, WITHOUT_AUTOCOMMIT], ids=["atomic", "manual"])
def test_a_program_submits_its_tasks_before_it_ends(other_database, shop, client, program):
    run(program, other_database, shop)

    assert items(client) == [1, 2, 4, 5]


@pytest.mark.parametrize("other_database", ["mysql"], indirect=True)
@pytest.mark.parametrize(
    ("level", "more"),
    [("read committed", {}), ("read uncommitted", {}), ("repeatable read", LOGGING_STATEMENTS)],
)
def test_an_open_transaction_neither_delays_others_nor_is_submitted(
    other_database, shop, client, level, more
):
    options = {"isolation_level": level, **more}

    run(BESIDE_OPEN_TRANSACTION, other_database | {"OPTIONS": options}, shop)

    assert items(client) == list(range(51))


@pytest.mark.slow
@pytest.mark.parametrize("release", since("0.3.0"))
def test_the_rows_that_a_release_left_are_run_after_a_migration(
    release, database, client, work, finish
):
    connections.close_all()
    Path(database).unlink()
    ids = load_outbox(release, "django", database)
    call_command("migrate", verbosity=0)
    ids, signals = ids[:2], ids[2:]  # Since 0.11.0, a signal and a message follow the tasks.
    tea, milk = map(tasks.pack.get_result, ids)

    with tasks.pack.get_backend().outbox.__quorate_resource__().manager():
        until(lambda: not OutboxRow.objects.exists())
    work()

    assert [finish(each).status for each in (tea, milk)] == ["SUCCESSFUL"] * 2
    assert (tea.args, milk.kwargs) == (["tea"], {"item": "milk"})
    assert [client.task(each)["queue"] for each in ids] == ["default", "reports"]
    received = [step for task in client.tasks(sort="oldest") for step in client.steps(task["id"])]
    assert [step["result"] for step in received] == [1, 2][: len(signals)]
