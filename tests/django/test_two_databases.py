"""A task that is enqueued in the transactions of two databases waits for both."""

import time
from contextlib import suppress

import pytest
from django.db import connections, transaction
from shop import tasks

from quorate import BlockingClient, TaskUnknown
from quorate.client.outbox import relays
from quorate.django import outbox
from quorate.django.interface import task_enqueued
from quorate.django.models import OutboxRow
from tests.django.test_outbox import other_database as real_database  # noqa: F401 - A fixture.
from tests.django.test_outbox import run
from tests.django.test_transactions import client, items, other_database  # noqa: F401 - Fixtures.
from tests.waiting import until

# ruff: noqa: F811 - The functions name those fixtures.

pytestmark = [pytest.mark.long, pytest.mark.usefixtures("other_database")]

each_order = pytest.mark.parametrize("order", [("default", "other"), ("other", "default")], ids=str)


def sweep():
    """Do what a worker does with the whole table. It knows nothing of this process's commits."""
    store = outbox._ModelStore("default", "default")
    relays.Relay(store, tasks.pack.get_backend().client._original)._sweeps.run(takes_all=True)


@pytest.mark.slow
@each_order
def test_the_last_commit_submits_the_tasks_in_their_order(client, order):
    signals = []

    def on_enqueued(task_result, **_others):
        signals.extend(task_result.args)

    task_enqueued.connect(on_enqueued)
    with transaction.atomic(order[0]):
        with transaction.atomic(order[1]):
            for item in ("tea", "jam", "oil"):
                tasks.pack.using(key=7).enqueue(item)
        sweep()
        assert (items(client), signals) == ([], [])

    assert items(client) == signals == ["tea", "jam", "oil"]


@pytest.mark.slow
@each_order
@pytest.mark.parametrize("failing", ["outer", "inner", "savepoint"])
def test_a_rollback_in_either_database_leaves_neither_task_nor_row(client, order, failing):
    outer, inner = order
    with transaction.atomic(outer):
        with transaction.atomic(inner):
            with transaction.atomic(outer):
                tasks.pack.enqueue("tea")
                transaction.set_rollback(failing == "savepoint", outer)
            transaction.set_rollback(failing == "inner", inner)
        transaction.set_rollback(failing == "outer", outer)

    until(lambda: not OutboxRow.objects.exists())
    assert items(client) == []


@each_order
@pytest.mark.parametrize("alias", ["default", "other"])
def test_a_manual_savepoint_undoes_only_the_tasks_after_it(client, order, alias):
    with transaction.atomic(order[0]), transaction.atomic(order[1]):
        for item in ("tea", "jam"):
            savepoint = connections[alias].savepoint()
            tasks.pack.enqueue("rolled back")
            transaction.savepoint_rollback(savepoint, alias)
            tasks.pack.enqueue(item)

    assert items(client) == ["tea", "jam"]


@each_order
@pytest.mark.parametrize("is_rollback", [False, True])
@pytest.mark.usefixtures("client")
def test_the_row_is_settled_before_the_thread_goes_on(order, is_rollback):
    seen = []

    def look():
        seen.append(list(OutboxRow.objects.values_list("last_error", flat=True)))

    # The relay's threads need this lock, so they cannot help.
    with tasks.pack.get_backend().outbox._relay()._changed:
        with transaction.atomic(order[0]), transaction.atomic(order[1]):
            transaction.on_commit(look, order[0])
            tasks.pack.enqueue("tea")
            transaction.set_rollback(is_rollback, "other")
        if not seen:
            look()

    assert seen == [[] if is_rollback else [None]]


def test_a_callback_that_raises_after_the_last_commit_loses_no_task(client):
    with suppress(ZeroDivisionError), transaction.atomic("other"), transaction.atomic():
        transaction.on_commit(lambda: 1 / 0, "other")
        tasks.pack.enqueue("tea")

    until(lambda: items(client) == ["tea"])


def test_a_cancel_between_the_commits_does_not_submit_the_task(client):
    with transaction.atomic("other"):
        result = transaction.atomic(tasks.pack.enqueue)("tea")

        with pytest.raises(TaskUnknown):
            tasks.pack.get_backend().client.cancel(result.id)
        assert (items(client), tasks.pack.get_result(result.id).status) == ([], "READY")


def test_without_autocommit_each_task_waits_for_its_own_transactions(client):
    connections["other"].cursor().execute("CREATE TABLE prices (cents INTEGER)")
    transaction.set_autocommit(False, "other")
    with transaction.atomic():
        for item in ("tea", "jam"):
            transaction.commit("other")
            connections["other"].cursor().execute("INSERT INTO prices VALUES (1)")
            tasks.pack.enqueue(item)
    assert items(client) == ["tea"]

    transaction.commit("other")

    assert items(client) == ["tea", "jam"]


@pytest.mark.slow
def test_the_task_of_a_process_that_died_between_the_commits_runs_later(
    client, monkeypatch, caplog
):
    with transaction.atomic("other"):
        transaction.atomic(tasks.pack.enqueue)("tea")
        later_ms = int(time.time() * 1000) + outbox.HOLD_MS + 1_000
        monkeypatch.setattr(outbox, "wall_ms", lambda: later_ms)

        sweep()

        assert items(client) == ["tea"]
        assert "is submitted after 10 minutes" in caplog.text


REQUESTS = """
from contextlib import ExitStack, suppress
from django.core.handlers.base import BaseHandler
from django.db import connections

connections.settings["second"] = {**connections.settings["default"]}
for configured in connections.settings.values():
    configured["ATOMIC_REQUESTS"] = True
second = connections["second"].cursor()
second.execute("CREATE TABLE paid (number integer UNIQUE DEFERRABLE INITIALLY DEFERRED)")

@BaseHandler().make_view_atomic
def pay(number, item):
    second.execute("INSERT INTO paid VALUES (%s)", [number])
    tasks.pack.enqueue(item)

pay(1, "first")
try:
    pay(1, "refused by the second commit")
except django.db.IntegrityError:
    pay(2, "last")

for databases in (["default", "second"], ["second", "default"], ["second"]):
    with ExitStack() as stack:
        for database in databases:
            stack.enter_context(django.db.transaction.atomic(database))
        tasks.pack.enqueue("rolled back by a swallowed error")
        with suppress(django.db.DataError):
            second.execute("SELECT 1/0")
until(lambda: not OutboxRow.objects.exists())
"""


@pytest.mark.parametrize("real_database", ["postgresql"], indirect=True)
def test_a_request_whose_second_commit_fails_has_no_task(real_database, shop):
    run(REQUESTS, real_database, shop)

    with BlockingClient(shop.url) as client:
        assert items(client) == ["first", "last"]
