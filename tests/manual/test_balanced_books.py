"""The guide's shop and billing keep their books through a slow bank, an outage and cancels."""

import shlex
import threading
from datetime import timedelta

import pytest

from quorate import BlockingClient
from tests.manual import printed_workflows
from tests.manual.pages import block
from tests.manual.printed_workflows import definitions

pytestmark = pytest.mark.slow
printed, services = printed_workflows.printed, printed_workflows.services

CHILDREN = "docs/workflows/children.md"
FAILURES = "docs/workflows/failures.md"
DAY = "2030-01-31"


@pytest.fixture
def page(printed, services, quorate_cluster):  # noqa: ARG001 - The pages import the services.
    module = printed(*definitions(FAILURES), block(CHILDREN, "def start_billing"))
    quorate_cluster.serve(module)
    return module


@pytest.fixture
def follow(quorate_cluster, command_line):
    """Runs the printed command that begins with *start*, for one task."""

    def run(path, start, task_id=""):
        (line,) = [each for each in block(path, start, "sh").splitlines() if start in each]
        words = shlex.split(line.replace("ID", task_id), comments=True)[1:]
        done = command_line.run(*words, QUORATE_URL=quorate_cluster.url)
        assert done.returncode == 0, done.stderr
        quorate_cluster.advance(timedelta(hours=2))

    return run


def lose_responses(service, name):
    """Let each call have its effect, and then fail. Returns the function that works."""
    working = getattr(service, name)

    def call(*arguments, **options):
        working(*arguments, **options)
        raise ConnectionError

    setattr(service, name, call)
    return working


@pytest.mark.parametrize("minutes", [61, 240])
@pytest.mark.parametrize(
    ("name", "arguments"),
    [("fulfil", [7]), ("offer", [7]), ("renew", [7]), ("charge_customer", [DAY, 7])],
)
def test_a_charge_that_the_bank_books_after_the_compensation_is_refused(
    quorate_cluster, page, services, *, name, arguments, minutes
):
    bank, book, late = services.bank, services.bank.charge, []

    def time_out(order_id, key, **_options):
        late.append((order_id, key))
        raise TimeoutError

    bank.charge = time_out
    handle = getattr(page, name).submit(*arguments)
    quorate_cluster.advance(timedelta(minutes=minutes))
    handle.cancel()  # While the charge is retried, or after it has paused or failed.
    quorate_cluster.advance(timedelta(minutes=1))

    (request,) = set(late)
    with pytest.raises(bank.Declined):
        book(*request)
    assert (bank.charges, services.stock.reserved) == ([], set())


@pytest.mark.parametrize(
    ("service", "name", "status", "done"),
    [
        ("stock", "reserve", "cancelled", []),
        ("bank", "charge", "cancelled", []),
        ("stock", "ship", "completed", [7]),
        ("bank", "pay_out", "completed", [7]),
    ],
)
def test_a_cancel_during_a_step_undoes_the_order_only_before_the_pivot(
    quorate_cluster, page, services, *, service, name, status, done
):
    owner, bank, stock = getattr(services, service), services.bank, services.stock
    working, submitted = getattr(owner, name), threading.Event()

    def cancel_meanwhile(*arguments, **options):
        assert submitted.wait(30)
        handle.cancel()
        return working(*arguments, **options)

    setattr(owner, name, cancel_meanwhile)
    handle = page.fulfil.submit(7)
    submitted.set()
    quorate_cluster.advance(timedelta(hours=2))

    assert handle.status() == status
    assert bank.charges == bank.sellers == [*stock.reserved] == [*stock.shipped] == done


@pytest.mark.parametrize(
    ("command", "status", "done"),
    [
        ("--type orders.fulfil", "completed", [7]),
        ("--result ship", "completed", [7]),
        ("--fail ship", "failed", []),
    ],
)
def test_a_paused_order_keeps_its_payment_until_a_person_decides(
    quorate_cluster, page, services, follow, *, command, status, done
):
    bank, stock = services.bank, services.stock
    ship = lose_responses(stock, "ship")
    handle = page.fulfil.submit(7)
    quorate_cluster.advance(timedelta(days=3))
    assert (handle.task()["paused"]["step"], bank.charges) == ("ship#1", [7])
    stock.ship = ship

    follow(FAILURES, command, handle.id)

    assert handle.status() == status
    assert bank.charges == bank.sellers == [*stock.shipped] == done


def test_an_order_whose_parcel_cannot_be_recalled_goes_forward(
    quorate_cluster, page, services, follow
):
    bank, stock = services.bank, services.stock
    ship, stock.recall = lose_responses(stock, "ship"), lambda _order_id: {}["parcel"]
    handle = page.fulfil.submit(7)
    quorate_cluster.advance(timedelta(minutes=61))
    handle.cancel()
    quorate_cluster.advance(timedelta(hours=6))
    stock.ship = ship

    follow(FAILURES, "--fail recall", handle.id)
    follow(FAILURES, "--from ship", handle.id)

    assert (handle.result(timeout=60), bank.charges, bank.sellers) == ("shipped", [7], [7])


def test_an_order_that_was_undone_is_paid_once_when_it_starts_over(quorate_cluster, page, services):
    bank, ship = services.bank, services.stock.ship

    def refuse(_order_id):
        raise services.stock.Unshippable

    services.stock.ship = refuse
    page.handle = page.fulfil.submit(7)
    quorate_cluster.advance(timedelta(hours=4))
    page.handle.resume()
    quorate_cluster.advance(timedelta(minutes=1))
    assert (page.handle.status(), bank.charges) == ("failed", [])
    services.stock.ship = ship

    exec(block(FAILURES, "from_step"), vars(page))  # noqa: S102 - Our own manual.
    quorate_cluster.advance(timedelta(hours=2))

    assert (page.handle.result(timeout=60), bank.charges, bank.sellers) == ("shipped", [7], [7])


def test_after_an_outage_only_the_customers_who_have_not_cancelled_are_charged(
    quorate_cluster, page, services, follow
):
    bank, charge = services.bank, lose_responses(services.bank, "charge")
    page.start_billing.submit(DAY)
    quorate_cluster.advance(timedelta(hours=3))
    bank.charge, client = charge, BlockingClient()
    failed = {each["data"]["customer"]: each["id"] for each in client.tasks(status="failed")}

    follow(CHILDREN, "quorate cancel ID", failed[1])
    follow(CHILDREN, "quorate resume --meta")
    client.copy_tasks(failed[2])
    summary = page.start_billing.submit(DAY).result(timeout=60)

    assert client.handle(summary).result(timeout=60) == {"cancelled": 1, "completed": 1}
    quorate_cluster.run_until_idle(raise_failures=False)
    assert bank.charges == [2]


def test_the_schedule_charges_once_a_night_even_if_it_is_run_by_hand(
    quorate_cluster, printed, services
):
    page = printed(block(CHILDREN, "def start_billing"), block(CHILDREN, "def bill_nightly"))
    quorate_cluster.serve(page)
    quorate_cluster.advance(timedelta(days=1))
    assert sorted(services.bank.charges) == [1, 2]
    client, counts = BlockingClient(), []
    (schedule,) = client.schedules()

    for _ in range(2):  # The first run is for a new day if the test begins before 2:00.
        summary = client.handle(client.run_schedule(schedule["name"])["id"]).result(timeout=60)
        assert client.handle(summary).result(timeout=60) == {"completed": 2}
        counts.append(len(services.bank.charges))

    assert counts[0] == counts[1]
