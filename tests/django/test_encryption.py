"""`Encrypted` in the annotations of a Django task."""

import pytest
from django.conf import settings
from django.db import transaction
from django.test import override_settings
from shop import tasks

from quorate import BlockingClient, RequestRefused
from quorate.client.outbox.relays import flush_relays
from quorate.django import QuorateBackend, schedule
from quorate.django.handlers import handler_of
from quorate.django.models import OutboxRow
from quorate.worker.schedules import schedules_of
from tests.encryption.judge import KEY, MARKER, VARIABLE, opened, shows
from tests.tokens import with_least_rights

pytestmark = pytest.mark.long


@pytest.fixture(autouse=True)
def _key(monkeypatch):
    monkeypatch.setenv(VARIABLE, KEY)


@with_least_rights
def test_only_the_project_sees_arguments_and_results(shop, work, finish, caplog):
    configured = settings.TASKS["default"]
    with_outbox = {**configured, "OPTIONS": {**configured["OPTIONS"], "outbox": True}}
    with override_settings(TASKS={"default": with_outbox}):
        with transaction.atomic():
            failed = tasks.verify.enqueue("closed", iban=MARKER)
            row = OutboxRow.objects.get().submission
        flush_relays()
    work()

    done = finish(tasks.verify.enqueue("north", MARKER))

    assert done.args == done.return_value == ["north", MARKER]
    assert "cannot verify ***" in finish(failed).errors[0].traceback
    with BlockingClient(shop.url) as client:
        assert not shows([row, client.task(done.id), client.task(failed.id), caplog.text])
        assert list(client.handle(done.id, tasks.verify).output()) == [MARKER]
        assert [opened(each) for each in client.handle(done.id).output()] == [MARKER]


def test_what_has_no_type_is_encrypted_in_a_child_and_its_result(shop, work, finish):
    work()

    done = finish(tasks.hand_over.enqueue(MARKER))

    assert done.return_value == [MARKER]
    with BlockingClient(shop.url) as client:
        assert not shows([*client.tasks(), client.steps(done.id)])
        (child,) = client.tasks(type=tasks.wrap.module_path)
    assert tasks.wrap.get_result(child["id"]).args == [MARKER]


def test_a_task_requires_encryption(quorate_cluster):
    backend = QuorateBackend("default", settings.TASKS["default"])
    quorate_cluster.serve(handler_of(tasks.verify, backend))

    with BlockingClient(quorate_cluster.url) as client:
        client.submit_many([tasks.verify.submission("north", MARKER)])
        with pytest.raises(RequestRefused, match="args is not encrypted"):
            client.submit(tasks.verify.module_path, {"args": ["north", MARKER]})


def test_the_arguments_of_a_schedule_are_encrypted():
    arguments = {"shop": "north", "iban": MARKER}
    task = schedule(every=60, arguments=arguments)(tasks.verify)
    handler = handler_of(task, QuorateBackend("default", settings.TASKS["default"]))

    (stated,) = schedules_of([handler]).values()

    assert opened(stated.task.data["kwargs"]) == arguments
