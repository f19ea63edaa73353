"""The tasks of the guide pass crash tests as they are printed."""

from datetime import timedelta

import django
import pytest
from django.test import RequestFactory, override_settings
from shop import tasks  # noqa: F401 - Its queues are not valid with the settings of the page.
from shop.models import Order

from quorate import BlockingClient
from quorate.django.handlers import project_handlers
from tests.manual import printed_workflows
from tests.manual.pages import block

pytestmark = pytest.mark.integration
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
    del settings["TASKS"]["default"]["OPTIONS"]["url"]  # As the page says for tests.
    blocks = [block(GUIDE, f"def {each}(") for each in ("confirm", "buy", "print_label", "fulfil")]
    if django.VERSION < (6, 0):
        blocks = [each.replace("from django.tasks", "from django_tasks") for each in blocks]
    with override_settings(TASKS=settings["TASKS"]):
        yield printed(*blocks, Order=Order, reserve=stock.reserve, release=stock.release)


def serve(cluster, page, *names):
    handlers = project_handlers(page.confirm.get_backend())
    cluster.serve(*(each for each in handlers if each.name.removeprefix("page.") in names))


@pytest.mark.slow
@pytest.mark.quorate_crashes
def test_an_order_is_confirmed(page, quorate_cluster):
    serve(quorate_cluster, page, "confirm")

    page.buy(RequestFactory().post("/buy/", {"item": "tea"}))
    quorate_cluster.run_until_idle()

    assert Order.objects.get().is_confirmed


@pytest.mark.quorate_crashes(cancels=True, lost_answers=True)
@pytest.mark.parametrize("decision", [True, False, pytest.param(None, marks=pytest.mark.slow)])
def test_only_an_order_with_a_label_keeps_its_goods(page, quorate_cluster, stock, decision):
    quorate_cluster.run_until_idle()  # The outbox submits the workflow.
    with BlockingClient() as client:
        if decision is not None:
            client.signal(page.result.id, "approved", decision)
        serve(quorate_cluster, page, "fulfil", "print_label")
        quorate_cluster.advance(timedelta(days=3, hours=1) if decision is None else 3_600)
        has_label = decision and client.task(page.result.id)["status"] == "completed"

    assert stock.reserved == ({7} if has_label else set())
