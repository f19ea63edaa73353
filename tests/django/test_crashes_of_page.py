"""The tasks of the guide pass crash tests as they are printed."""

from contextvars import ContextVar
from datetime import timedelta
from types import SimpleNamespace
from unittest.mock import AsyncMock

import django
import pytest
from django.test import RequestFactory, override_settings
from django.utils import translation
from shop import tasks  # noqa: F401 - Its queues are not valid with the settings of the page.
from shop.models import Order

from quorate import BlockingClient
from quorate.django.handlers import project_handlers
from quorate.protocol.wire.timestamps import as_datetime
from tests.manual import printed_workflows
from tests.manual.pages import block

pytestmark = pytest.mark.long
printed = printed_workflows.printed

GUIDE = "docs/integrations/django.md"


@pytest.fixture
def stock():
    return printed_workflows.Stock()


@pytest.fixture
def page(database, quorate_cluster, printed, stock):  # noqa: ARG001 - The blocks need them.
    """The guide's tasks, with its settings. The workflow of order 7 has been enqueued."""
    settings = {}
    exec(block(GUIDE, "INSTALLED_APPS"), settings)  # noqa: S102 - Our own manual.
    blocks = [block(GUIDE, f"def {each}(") for each in ("confirm", "buy", "print_label", "fulfil")]
    if django.VERSION < (6, 0):
        blocks = [each.replace("from django.tasks", "from django_tasks") for each in blocks]
    with override_settings(TASKS=settings["TASKS"]):
        yield printed(*blocks, Order=Order, reserve=stock.reserve, release=stock.release)


def serve(cluster, page, *names):
    handlers = project_handlers(page.confirm.get_backend())
    cluster.serve(*(each for each in handlers if each.name.removeprefix("page.") in names))


@pytest.mark.quorate_crashes
def test_an_order_is_confirmed(page, quorate_cluster):
    serve(quorate_cluster, page, "confirm")

    page.buy(RequestFactory().post("/buy/", {"item": "tea"}))
    quorate_cluster.run_until_idle()

    assert Order.objects.get().is_confirmed


@pytest.mark.quorate_crashes
def test_a_label_is_printed_after_the_confirmation(page, quorate_cluster):
    Order.objects.create(pk=7, item="tea")
    exec(block(GUIDE, "def alert("), vars(page))  # noqa: S102 - Our own manual.

    serve(quorate_cluster, page, "confirm", "print_label")
    quorate_cluster.run_until_idle()

    with BlockingClient() as client:
        (confirmed,), (label,), (alert,) = (
            list(client.tasks(type=f"page.{each}")) for each in ("confirm", "print_label", "alert")
        )
    assert Order.objects.get().is_confirmed
    assert as_datetime(confirmed["finished_at"]) <= as_datetime(label["started_at"])
    assert (label["status"], alert["status"]) == ("completed", "pending")


@pytest.mark.quorate_crashes
def test_an_invoice_is_sent_in_its_language_and_for_its_tenant(page, quorate_cluster, printed):
    sent, tenant = [], ContextVar("tenant")
    customer = SimpleNamespace(language="de")
    printed(
        block("docs/reference/django.md", "def send_invoice("),
        task=page.task,
        current_context=page.current_context,
        translation=translation,
        Customer=SimpleNamespace(objects=SimpleNamespace(aget=AsyncMock(return_value=customer))),
        set_current_tenant=tenant.set,
        send_open_invoices=lambda: sent.append((tenant.get(), translation.get_language())),
    ).send_invoice.enqueue("acme")

    serve(quorate_cluster, page, "send_invoice")
    quorate_cluster.run_until_idle()

    assert sent in ([(customer, "de")], [(customer, "de")] * 2)


@pytest.mark.quorate_crashes(cancels=True, lost_answers=True)
@pytest.mark.parametrize("decision", [True, False, None])
def test_only_an_order_with_a_label_keeps_its_goods(page, quorate_cluster, stock, decision):
    quorate_cluster.run_until_idle()  # The outbox submits the workflow.
    with BlockingClient() as client:
        if decision is not None:
            client.signal(page.result.id, "approved", decision)
        serve(quorate_cluster, page, "fulfil", "print_label")
        quorate_cluster.advance(timedelta(days=3, hours=1) if decision is None else 3_600)
        has_label = decision and client.task(page.result.id)["status"] == "completed"

    assert stock.reserved == ({7} if has_label else set())
