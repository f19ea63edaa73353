"""With the default settings, `enqueue` belongs to the transaction in which it is called."""

import os
import socket
import subprocess
import sys
import uuid
from contextlib import contextmanager
from pathlib import Path

import pytest
from asgiref.sync import async_to_sync
from django.conf import settings
from django.db import OperationalError, connection, connections, transaction
from django.db.backends.signals import connection_created
from django.test import TestCase, override_settings
from shop import tasks

from quorate import BlockingClient, RequestRefused, TaskUnknown
from quorate.client.outbox import courier, relays
from quorate.django.interface import TaskResultDoesNotExist
from quorate.django.models import OutboxRow
from tests.waiting import until

pytestmark = pytest.mark.slow


@pytest.fixture
def client(shop, monkeypatch):
    monkeypatch.setattr(relays, "COMMIT_SECONDS", 60)  # The host may be busy.
    with BlockingClient(shop.url) as client:
        yield client


def items(client):
    """The tasks that the cluster has now, in the order in which it got them."""
    return [task["data"]["args"][0] for task in client.tasks(sort="oldest")]


@contextmanager
def crashing_after_commit():
    with transaction.atomic():
        yield
        connection.run_on_commit.clear()


def with_options(**options):
    configured = settings.TASKS["default"]
    changed = {**configured, "OPTIONS": configured["OPTIONS"] | options}
    return override_settings(TASKS={"default": changed})


@pytest.fixture
def other_database(tmp_path):
    copied = {**connections.settings["default"], "NAME": str(tmp_path / "other.sqlite3")}
    connections.settings["other"] = copied
    yield "other"
    connections["other"].close()
    del connections["other"], connections.settings["other"]


def test_what_follows_a_commit_finds_its_tasks_in_their_order(client):
    seen = []
    with transaction.atomic():
        tasks.pack.enqueue("rolled back")
        async_to_sync(tasks.pack.aenqueue)("rolled back too")
        transaction.set_rollback(True)
    with transaction.atomic():
        for item in ("tea", "jam", "oil"):
            tasks.pack.enqueue(item)
        transaction.on_commit(lambda: seen.extend(items(client)))
        before = items(client)

    assert (before, seen) == ([], ["tea", "jam", "oil"])
    assert not OutboxRow.objects.exists()  # No deletion is left to disturb SQLite's next writer.


def test_outside_a_transaction_a_task_needs_no_table(client):
    connection.cursor().execute("DROP TABLE quorate_outbox")

    tasks.pack.enqueue("tea")

    assert items(client) == ["tea"]
    with pytest.raises(OperationalError, match=r"run `manage\.py migrate`"), transaction.atomic():
        tasks.pack.enqueue("jam")


@pytest.mark.long
def test_check_names_a_missing_table_but_lets_migrate_run(database):
    def manage(*arguments):
        command = [sys.executable, Path(__file__).with_name("manage.py"), *arguments]
        variables = os.environ | {"SHOP_DATABASE": database}
        return subprocess.run(command, env=variables, capture_output=True, text=True, check=False)

    manage("migrate", "quorate", "zero")
    missing = manage("check")

    assert (missing.returncode, "Run `manage.py migrate`" in missing.stderr) == (1, True)
    assert [manage(command).returncode for command in ("migrate", "check")] == [0, 0]


@pytest.mark.parametrize("is_committed", [True, False])
@pytest.mark.parametrize("case", ["large", "other database"])
def test_a_task_without_a_row_is_submitted_on_commit(client, other_database, case, is_committed):
    database, item = ("default", "x" * 2**21) if case == "large" else (other_database, "tea")
    with transaction.atomic(database):
        result = tasks.pack.enqueue(item)
        assert (list(client.tasks()), OutboxRow.objects.count()) == ([], 0)
        transaction.set_rollback(not is_committed, database)

    assert [task["id"] for task in client.tasks()] == [result.id] * is_committed


@pytest.mark.parametrize("has_written", [False, True])
def test_another_database_without_autocommit_holds_a_task_only_for_writes(
    client, other_database, has_written
):
    cursor = connections[other_database].cursor()
    cursor.execute("CREATE TABLE prices (cents INTEGER)")
    transaction.set_autocommit(False, other_database)
    cursor.execute("INSERT INTO prices VALUES (1)" if has_written else "SELECT * FROM prices")

    tasks.pack.enqueue("tea")

    assert items(client) == ([] if has_written else ["tea"])
    transaction.commit(other_database)
    assert items(client) == ["tea"]


@pytest.mark.usefixtures("shop")
@pytest.mark.parametrize(("options", "errors"), [({}, 1), ({"outbox": False}, 0)])
def test_check_refuses_a_table_for_each_tenant_because_no_relay_reads_those(options, errors):
    with with_options(**options), override_settings(TENANT_APPS=["shop", "quorate.django"]):
        messages = tasks.pack.get_backend().check()

    assert ["only in SHARED_APPS" in message.msg for message in messages] == [True] * errors


WITHOUT_DATABASE = """
import django
from django.conf import settings

backend = {"BACKEND": "quorate.django.QuorateBackend"}
settings.configure(INSTALLED_APPS=["quorate.django"], TASKS={"default": backend})
django.setup()

from quorate.django.interface import task_backends
from quorate.django.threads import MovedHere

with MovedHere():
    assert task_backends["default"].outbox is None  # As `enqueue` asks it.
"""


@pytest.mark.long
def test_a_run_that_enqueues_ends_well_in_a_project_without_a_database():
    command = [sys.executable, "-c", WITHOUT_DATABASE]

    ended = subprocess.run(command, capture_output=True, text=True, check=False)

    assert (ended.returncode, ended.stderr) == (0, "")


def test_in_a_test_case_the_outermost_block_counts_as_the_transaction(client):
    blocks = TestCase._enter_atomics()
    tasks.pack.enqueue("at once")
    for item in ("committed", "rolled back"):
        with transaction.atomic():
            transaction.atomic(tasks.pack.enqueue)(item)
            transaction.set_rollback(item == "rolled back")
    seen = items(client)
    TestCase._rollback_atomics(blocks)

    assert seen == ["at once", "committed"]


def test_without_the_outbox_a_transaction_submits_at_once(client):
    with with_options(outbox=False), transaction.atomic():
        tasks.pack.enqueue("tea")

        assert items(client) == ["tea"]


@pytest.mark.parametrize("chosen", [{}, {"id": str(uuid.uuid4())}], ids=["own id", "chosen id"])
def test_a_cancel_finds_a_task_that_still_waits_in_the_table(client, chosen):
    with crashing_after_commit():
        result = tasks.pack.using(**chosen).enqueue("tea")
    assert tasks.pack.get_result(result.id).status == "READY"

    tasks.pack.get_backend().client.cancel(result.id)

    assert client.task(chosen.get("id", result.id))["status"] == "cancelled"


def test_a_signal_finds_a_task_that_still_waits_in_the_table(client):
    with crashing_after_commit():
        result = tasks.pack.enqueue("tea")

    tasks.pack.get_backend().client.signal(result.id, "approved")

    assert [step["name"] for step in client.steps(result.id)] == ["signal:approved#1"]


def test_a_cancel_fails_if_the_cluster_does_not_take_the_row_now(client):
    client.call("set_queue", {"name": "default", "max_length": 1})
    tasks.pack.enqueue("tea")
    with transaction.atomic():
        result = tasks.pack.enqueue("jam")

    with pytest.raises(RequestRefused, match="queue_full"):
        tasks.pack.get_backend().client.cancel(result.id)


def test_a_cancel_before_the_commit_says_when_to_call_it(client):
    with transaction.atomic():
        result = tasks.pack.enqueue("tea")
        with pytest.raises(TaskUnknown, match=r"transaction\.on_commit"):
            tasks.pack.get_backend().client.cancel(result.id)

        assert items(client) == []


@pytest.mark.parametrize("is_in_transaction", [True, False])
def test_a_task_does_not_overtake_a_waiting_row_with_its_key(client, is_in_transaction):
    with crashing_after_commit():
        tasks.pack.using(key=7).enqueue("first")
        tasks.pack.using(key=8).enqueue({"key": "7"})

    if is_in_transaction:
        transaction.atomic(tasks.pack.using(key=7).enqueue)("second")
    else:
        tasks.pack.using(key=7).enqueue("second")

    assert items(client) == ["first", "second"]


def test_a_task_can_depend_on_a_waiting_row(client):
    with crashing_after_commit():
        first = tasks.pack.enqueue("first")

    tasks.pack.using(depends_on=[first]).enqueue("second")

    until(lambda: items(client) == ["first", "second"])


def test_an_equal_unique_task_is_skipped(client):
    unique = tasks.pack.using(unique="waiting")
    with transaction.atomic():
        first, second = unique.enqueue("tea"), unique.enqueue("tea")

    assert [task["id"] for task in client.tasks()] == [first.id]
    assert not OutboxRow.objects.exists()
    with pytest.raises(TaskResultDoesNotExist):
        second.refresh()


@pytest.mark.usefixtures("database")
def test_only_the_first_commit_waits_for_a_cluster_that_does_not_answer(monkeypatch):
    silent = socket.create_server(("127.0.0.1", 0))
    with silent, with_options(url="http://{}:{}".format(*silent.getsockname())):
        monkeypatch.setattr(relays, "COMMIT_SECONDS", 0.01)
        transaction.atomic(tasks.pack.enqueue)("tea")
        monkeypatch.setattr(relays, "COMMIT_SECONDS", 600)
        transaction.atomic(tasks.pack.enqueue)("jam")

        (relay,) = relays._relays.values()
        assert relay._rounds_ended == 0
        monkeypatch.setattr(relays, "STOP_SECONDS", 0)
        relays.stop_relays()

    assert OutboxRow.objects.filter(refusal=None).count() == 2


def test_a_search_finds_a_positional_argument_by_its_name(client):
    result = tasks.confirm.enqueue(4711, note="4712")
    tasks.pack.enqueue(4711)

    def found(**arguments):
        return [task["id"] for task in client.tasks(arguments=arguments)]

    assert (found(order_id=4711), found(order_id=4712)) == ([result.id], [])


def test_many_ordering_keys_need_one_search_and_overtake_no_waiting_row(client, monkeypatch):
    monkeypatch.setattr(courier, "ROWS_MAX", 5)
    with crashing_after_commit():
        tasks.pack.using(key=29).enqueue("first")
        tasks.pack.using(key=30).enqueue("unrelated")
    searches = []

    def note(execute, sql, *others):
        searches.extend([sql.count(" LIKE ")] * (" LIKE " in sql))
        return execute(sql, *others)

    def watch(connection, **_others):
        connection.execute_wrappers.append(note)

    connection_created.connect(watch)  # The relay has a connection of its own.
    with transaction.atomic():
        for key in range(30):
            tasks.pack.using(key=key).enqueue(key)
    connection_created.disconnect(watch)

    assert (items(client), searches) == (["first", *range(30)], [1])
