"""The Python of both pages runs with Django and a real cluster, and does what they say."""

import re
import sys
from datetime import timedelta
from types import ModuleType

import django
import pytest
from django.core.management import call_command
from django.test import Client, override_settings
from django.urls import path
from shop import tasks  # noqa: F401 - Its queues are not valid with the settings of the page.
from shop.models import Order

from quorate import BlockingClient
from quorate.django.handlers import project_handlers
from quorate.django.models import OutboxRow
from tests.manual.pages import block, code
from tests.waiting import until

pytestmark = pytest.mark.slow

GUIDE = "docs/integrations/django.md"


@pytest.fixture
def page(database, quorate_cluster, monkeypatch):  # noqa: ARG001 - The blocks need both.
    """A module in which all blocks have run, with the settings of the guide."""
    settings = block(GUIDE, "INSTALLED_APPS")
    blocks = [each for each in code(GUIDE) + code("docs/reference/django.md") if each != settings]
    # This marker needs the plugin pytest-django, which would take over all other tests.
    source = re.sub(r"@pytest.mark.django_db.*", "", "\n".join(blocks))
    if django.VERSION < (6, 0):
        source = source.replace("from django.tasks", "from django_tasks")
    module = ModuleType("page")
    monkeypatch.setitem(sys.modules, "page", module)
    vars(module).update(Order=Order, reserve=str, release=str)
    OutboxRow.objects.create(id="refused", refusal="id_conflict")

    exec(settings, vars(module))  # noqa: S102 - Our own manual.
    with override_settings(TASKS=module.TASKS, ROOT_URLCONF="page", ALLOWED_HOSTS=["testserver"]):
        exec(source, vars(module))  # noqa: S102
        module.urlpatterns = [path("buy/", module.buy), path("status/<task_id>", module.status)]
        yield module


def test_its_workflows_complete(page, quorate_cluster):
    quorate_cluster.serve(*project_handlers(page.confirm.get_backend()), processes=False)
    quorate_cluster.run_until_idle()
    page.approve(page.result.id)
    quorate_cluster.run_until_idle()

    with BlockingClient() as client:
        completed = sorted(task["type"] for task in client.tasks(status="completed"))
    assert completed == sorted(
        ["page.alert", "page.fulfil", *["page.confirm", "page.print_label"] * 2]
    )


def test_its_view_shows_the_status_and_then_the_result(page, quorate_cluster):
    browser = Client()
    task_id = browser.post("/buy/", {"item": "tea"}).text
    assert browser.get(f"/status/{task_id}").text == "READY"

    quorate_cluster.serve(*project_handlers(page.confirm.get_backend()), processes=False)
    quorate_cluster.run_until_idle()

    assert browser.get(f"/status/{task_id}").text == block(GUIDE, "SUCCESSFUL", "text").strip()


def test_its_view_knows_no_task_after_a_day(page, quorate_cluster):
    browser = Client()
    task_id = browser.post("/buy/", {"item": "tea"}).text
    quorate_cluster.serve(*project_handlers(page.confirm.get_backend()), processes=False)
    # The relay deletes a delivered row in real time, and until then the view would find it.
    until(lambda: not OutboxRow.objects.filter(id=task_id).exists())

    quorate_cluster.advance(timedelta(hours=25))

    assert browser.get(f"/status/{task_id}").status_code == 404


def test_its_own_test_passes(page, quorate_cluster):
    with BlockingClient() as client:
        client.pause_queue("default")  # The process of `print_label` could not import the page.

    page.test_an_order_is_confirmed(quorate_cluster, Client())


@pytest.mark.usefixtures("page")
def test_its_schedule_and_its_limit_are_applied():
    call_command("quorate_apply")

    with BlockingClient() as client:
        assert client.schedule("page.delete_old_carts")["timezone"] == "UTC"
        assert client.limit("printers")["concurrency"] == 2


@pytest.mark.usefixtures("page")
def test_a_refused_row_waits_again():
    assert OutboxRow.objects.get(id="refused").refusal is None
