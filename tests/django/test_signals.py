"""The signals and messages of a backend's client belong to the transaction that sends them."""

import pickle
import uuid

import pytest
from django.db import transaction
from django.db.transaction import TransactionManagementError
from shop import tasks

from quorate import Submission, TaskUnknown
from quorate.django.models import OutboxRow
from tests.django.test_transactions import (  # noqa: F401 - Two are fixtures.
    client,
    crashing_after_commit,
    other_database,
    with_options,
)
from tests.django.test_two_databases import sweep
from tests.waiting import until

# ruff: noqa: F811 - The functions name those fixtures.

pytestmark = pytest.mark.long

TICKET = Submission("ticket", 7)


@pytest.fixture
def ours(client):  # noqa: ARG001 - It opens the cluster.
    return tasks.pack.get_backend().client


def received(client, task_id):
    return [step["result"] for step in client.steps(task_id)]


@pytest.mark.slow
def test_only_committed_signals_arrive_in_their_order_after_their_task(client, ours):
    with transaction.atomic():
        task_id = tasks.pack.enqueue("tea").id
        ours.signal(task_id, "approved", 1)
        with transaction.atomic():
            ours.signal(task_id, "approved", "in a savepoint")
            transaction.set_rollback(True)
        ours.handle(task_id).signal("approved", b"2")
    with transaction.atomic():
        ours.signal(task_id, "approved", "rolled back")
        transaction.set_rollback(True)
    ours.signal(task_id, "approved", 3)

    assert received(client, task_id) == [1, b"2", 3]
    until(lambda: not OutboxRow.objects.exists())


@pytest.mark.slow
def test_a_message_starts_its_task_at_the_commit_and_its_handle_works_from_then_on(client, ours):
    with transaction.atomic():
        undone = ours.send(TICKET, "reply", "rolled back")
        transaction.set_rollback(True)
    with transaction.atomic():
        handle = ours.send(TICKET, "reply", 1)
        ours.send(TICKET, "reply", 2)
        assert list(client.tasks()) == []
        with pytest.raises(TransactionManagementError, match="only after its commit"):
            handle.result()

    assert [task["id"] for task in client.tasks()] == [handle.id]
    with pytest.raises(TransactionManagementError):
        undone.status()
    assert received(client, handle.id) == [1, 2]


@pytest.mark.slow
@pytest.mark.parametrize("rolls_back", [False, True])
def test_a_wait_for_a_task_with_an_uncommitted_signal_raises_at_once(client, ours, rolls_back):
    task_id, other_id = (tasks.pack.enqueue(item).id for item in ("tea", "jam"))
    with transaction.atomic():
        ours.signal(task_id, "approved")
        with transaction.atomic():
            ours.signal(task_id, "approved")
            transaction.set_rollback(True)
        for handle in (ours.handle(task_id), client.handle(task_id)):
            for wait in (handle.result, handle.ended, handle.watch().__next__):
                with pytest.raises(TransactionManagementError, match="after the commit"):
                    wait()
        assert next(ours.handle(other_id).watch())
        transaction.set_rollback(rolls_back)

    assert next(ours.handle(task_id).watch())


def test_a_sweep_delivers_what_a_crash_has_left_and_a_repetition_changes_nothing(client, ours):
    with crashing_after_commit():
        task_id = tasks.pack.using(id=str(uuid.uuid4())).enqueue("tea").id
        ours.signal(task_id, "approved", 1)
        ours.send(TICKET, "reply", 2)

    sweep_again = list(OutboxRow.objects.all())
    sweep()
    OutboxRow.objects.bulk_create(sweep_again)
    sweep()

    assert [received(client, task["id"]) for task in client.tasks(sort="oldest")] == [[1], [2]]
    assert not OutboxRow.objects.exists()


@pytest.mark.parametrize("in_transaction", [False, True])
def test_nothing_overtakes_the_rows_that_a_crash_has_left(client, ours, in_transaction):
    def send(number):
        ours.signal(task_id, "approved", number)
        ours.send(TICKET, "reply", number)

    with crashing_after_commit():
        task_id = tasks.pack.enqueue("tea").id
        send(1)

    (transaction.atomic(send) if in_transaction else send)(2)

    until(lambda: [received(client, task["id"]) for task in client.tasks()] == [[1, 2], [1, 2]])


def test_a_signal_for_an_unknown_or_ended_task_is_kept_with_the_reason(client, ours):
    ended = tasks.pack.enqueue("tea").id
    client.cancel(ended)
    with pytest.raises(TaskUnknown):
        ours.signal(str(uuid.uuid4()), "approved")

    with transaction.atomic():
        ours.signal(str(uuid.uuid4()), "approved")
        ours.signal(ended, "approved")

    until(lambda: tasks.pack.get_backend().outbox.count_refused() == 2)
    unknown, too_late = OutboxRow.objects.order_by("id")
    assert ("task_unknown" in unknown.refusal, "task_ended" in too_late.refusal) == (True, True)


@pytest.mark.parametrize(
    ("mistake", "text"),
    [
        (lambda ours: ours.signal("7", "approved"), "must be a UUID"),
        (lambda ours: ours.signal(str(uuid.uuid4()), "a#b"), "the name of a signal"),
        (lambda ours: ours.send(TICKET, "reply", id="x" * 256), "the id of a signal"),
        (lambda ours: ours.send(Submission("ticket", idempotency_key="k"), "reply"), "cannot be"),
        (lambda ours: ours.send(Submission("ticket", max_attempts=-1), "reply"), "max_attempts"),
    ],
)
def test_a_mistake_raises_before_the_commit(ours, mistake, text):
    with transaction.atomic(), pytest.raises(ValueError, match=text):
        mistake(ours)

    assert not OutboxRow.objects.exists()


@pytest.mark.parametrize("databases", [["other"], ["other", "default"]], ids=str)
@pytest.mark.parametrize("rolls_back", [False, True])
def test_signals_wait_for_the_other_database(client, ours, other_database, databases, rolls_back):
    task_id = tasks.pack.enqueue("tea").id
    with transaction.atomic(other_database):
        with transaction.atomic(databases[-1]):
            ours.signal(task_id, "approved", 1)
            ours.send(TICKET, "reply", 1)
        sweep()
        assert [received(client, task["id"]) for task in client.tasks()] == [[]]
        transaction.set_rollback(rolls_back, other_database)

    until(lambda: not OutboxRow.objects.exists())
    found = [received(client, task["id"]) for task in client.tasks()]
    assert found == ([[]] if rolls_back else [[1], [1]])


def test_without_the_outbox_a_transaction_signals_at_once(client):
    with with_options(outbox=False), transaction.atomic():
        task_id = tasks.pack.enqueue("tea").id

        tasks.pack.get_backend().client.signal(task_id, "approved", 1)

        assert received(client, task_id) == [1]


def test_a_check_sees_the_task_of_a_message_and_no_signal(ours):
    with crashing_after_commit():
        ours.signal(str(uuid.uuid4()), "approved")
        ours.send(TICKET, "reply")

    assert [task["type"] for task in tasks.pack.get_backend().outbox.submissions()] == ["ticket"]


def test_a_pickled_handle_still_follows_transactions(client, ours):
    handle = pickle.loads(pickle.dumps(ours.handle(tasks.pack.enqueue("tea").id)))  # noqa: S301

    with transaction.atomic():
        handle.signal("approved")

        assert received(client, handle.id) == []
