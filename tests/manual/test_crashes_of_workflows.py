"""The examples of workflows pass crash tests as they are printed."""

from datetime import timedelta
from types import SimpleNamespace

import pytest

from quorate import BlockingClient
from tests.manual import printed_workflows
from tests.manual.pages import block
from tests.manual.printed_workflows import definitions

pytestmark = pytest.mark.long
printed, services = printed_workflows.printed, printed_workflows.services
crashes = pytest.mark.quorate_crashes
all_faults = pytest.mark.quorate_crashes(cancels=True, lost_answers=True)

FIRST = "docs/workflows/first-workflow.md"
SIGNALS = "docs/workflows/signals.md"
CHILDREN = "docs/workflows/children.md"
FAILURES = "docs/workflows/failures.md"
VERSIONING = "docs/workflows/versioning.md"
RULES = "docs/reference/workflows.md"
FAILURE_RULES = "docs/reference/workflow-failures.md"


@pytest.fixture
def page(printed, services):  # noqa: ARG001 - The pages import the services.
    """The guides, and the reference pages that continue them."""
    return printed(*definitions(FIRST, SIGNALS, CHILDREN, FAILURES, RULES, FAILURE_RULES))


@pytest.fixture
def finish(quorate_cluster):
    """Runs a workflow through all its waits, and returns its handle."""

    def run(handler, *arguments, signals=(), children=()):
        handle = handler.using(retention=timedelta(days=30)).submit(*arguments)
        for signal in signals:
            handle.signal(*signal)
        quorate_cluster.serve(handler, *children)
        quorate_cluster.advance(timedelta(days=8))
        return handle

    return run


@pytest.mark.slow
@crashes
def test_the_first_workflow_never_goes_back_to_its_charge(page, finish):
    lines = []
    page.print = lambda line, **_options: lines.append(line.split()[0])
    page.time = SimpleNamespace(sleep=lambda _seconds: None)

    assert finish(page.place, 7).result() == "shipped"
    assert lines == sorted(lines)
    assert set(lines) == {"charging", "shipping"}


@crashes
def test_only_one_winner_is_announced(page, finish):
    announced = set()
    page.print = lambda *values: announced.add(values)

    winner = finish(page.draw_winner, list(map(str, range(1_000)))).result()

    assert [values[0] for values in announced] == [winner]


@crashes
@pytest.mark.parametrize("name", ["bill", "collect"])
def test_an_order_is_charged_once(page, services, finish, name):
    finish(getattr(page, name), 7).result()

    assert services.bank.charges == [7]


def test_the_timeout_of_a_charge_goes_to_the_library_that_can_stop_it(page, services, finish):
    finish(page.collect, 7).result()

    assert services.bank.timeouts == {30}


@all_faults
def test_the_saga_does_everything_or_nothing(quorate_cluster, page, services, finish):
    handle, bank, stock = finish(page.fulfil, 7), services.bank, services.stock
    if stock.shipped and handle.status() == "failed":  # A cancel after the pivot needs no repair.
        handle.resume()
        quorate_cluster.run_until_idle(raise_failures=False)

    # If all responses to the payout are lost, the order is a dead letter with balanced books.
    done = [7] if any(step["name"].startswith("payout#") for step in handle.steps()) else []
    assert bank.charges == bank.sellers == [*stock.reserved] == [*stock.shipped] == done


@pytest.mark.parametrize("name", ["charge", "void", "pay_out"])
def test_the_saga_waits_out_an_outage_of_fifty_minutes(quorate_cluster, page, services, name):
    bank, working = services.bank, getattr(services.bank, name)

    def lose_the_response(*arguments, **options):
        working(*arguments, **options)
        raise ConnectionError

    setattr(bank, name, lose_the_response)
    quorate_cluster.serve(page.fulfil)
    handle = page.fulfil.submit(7)
    if name == "void":
        services.stock.ship = lambda _order_id: {}["label"]
    quorate_cluster.advance(timedelta(minutes=61))
    if name == "void":
        handle.cancel()
    quorate_cluster.advance(timedelta(minutes=50))
    assert not handle.task()["finished_at"]
    setattr(bank, name, working)
    quorate_cluster.advance(timedelta(minutes=6))

    expected = ("cancelled", [], []) if name == "void" else ("completed", [7], [7])
    assert (handle.status(), bank.charges, bank.sellers) == expected


def test_a_cancel_after_the_pivot_still_pays_once(quorate_cluster, page, services):
    bank, working = services.bank, services.bank.pay_out
    bank.pay_out = lambda order_id, key: (working(order_id, key), {}["iban"])
    quorate_cluster.serve(page.fulfil)
    handle = page.fulfil.submit(7)
    quorate_cluster.advance(timedelta(minutes=61))

    bank.pay_out = working
    handle.cancel()
    quorate_cluster.advance(timedelta(minutes=6))

    assert (handle.result(timeout=60), bank.charges, bank.sellers) == ("shipped", [7], [7])


@pytest.mark.parametrize("cancels", [False, True])
def test_a_no_is_refunded_by_one_resume(quorate_cluster, page, services, cancels):
    bank, working = services.bank, services.bank.void
    bank.void = lambda _key: {}["iban"]
    quorate_cluster.serve(page.offer)
    handle = page.offer.submit(7)
    handle.signal("seller", False)
    quorate_cluster.advance(timedelta(minutes=1))
    if cancels:
        handle.cancel()
    quorate_cluster.advance(timedelta(hours=4))
    assert (handle.task()["paused"]["step"], bank.charges) == ("void#1", [7])

    bank.void = working
    handle.resume()

    assert (handle.result(timeout=60), bank.charges) == (False, [])


def test_a_bug_after_the_pivot_needs_one_resume_within_a_day(quorate_cluster, page, services):
    bank, working = services.bank, services.bank.pay_out
    bank.pay_out = lambda order_id, key: (working(order_id, key), {}["iban"])
    quorate_cluster.serve(page.fulfil)
    handle = page.fulfil.submit(7)
    quorate_cluster.advance(timedelta(hours=4))
    assert (handle.task()["paused"]["step"], bank.charges) == ("payout#1", [7])

    bank.pay_out = working
    handle.resume()

    assert (handle.result(timeout=60), bank.charges, bank.sellers) == ("shipped", [7], [7])


@pytest.mark.quorate_crashes(cancels=True)
def test_a_declined_card_frees_the_goods_and_is_no_dead_letter(page, services, finish):
    services.bank.declines = 100

    assert finish(page.fulfil, 7).status() in ("completed", "cancelled")
    assert services.stock.reserved == services.stock.shipped == set()


@all_faults
@pytest.mark.parametrize("declines", [0, 1])
def test_the_fallback_charges_at_most_once(page, services, finish, declines):
    services.bank.declines = declines

    handle = finish(page.renew, 7)

    allowed = {"completed": [[7]], "cancelled": [[]], "failed": [[], [7]]}
    assert services.bank.charges in allowed[handle.status()]


@all_faults
def test_a_trip_is_booked_whole_or_not_at_all(page, services, finish):
    handle, travel = finish(page.book_trip, 7), services.travel

    assert sorted(travel.bank.charges) == sorted(travel.reserved)
    assert len(travel.reserved) in ((2,) if handle.status() == "completed" else (0, 2))
    assert not travel.is_logged_in


@crashes
@pytest.mark.parametrize(
    ("name", "arguments", "mails"),
    [
        ("follow_up", ["ann"], ["ann"]),
        ("review", [7], [7, 7, 7]),
        ("label", [7, {}], [7]),
    ],
)
def test_a_crash_loses_no_mail_and_repeats_at_most_one(
    page, services, finish, *, name, arguments, mails
):
    finish(getattr(page, name), *arguments)

    assert set(services.mail.sent) == set(mails)
    assert len(services.mail.sent) - len(mails) in (0, 1)


@crashes
def test_each_reply_is_collected_once(quorate_cluster, page):
    (task_id,) = {page.on_reply(7, text) for text in "ab"}
    quorate_cluster.serve(page.collect_replies)
    quorate_cluster.advance(timedelta(minutes=10))

    assert BlockingClient().handle(task_id).result() == ["a", "b"]


@crashes
def test_the_chat_streams_each_answer_once(quorate_cluster, page):
    (task_id,) = {page.on_message("ann", text) for text in "ab"}
    quorate_cluster.serve(page.chat)
    quorate_cluster.advance(timedelta(hours=25))

    assert "".join(BlockingClient().handle(task_id).output()) == "re: are: b"


@crashes
def test_each_order_of_the_branches_is_shipped(page, services, finish):
    assert finish(page.send_all, [7, 8]).result() == ["shipped"] * 2
    assert services.stock.reserved == services.stock.shipped == {7, 8}


@crashes
def test_a_synchronous_workflow_ships(page, services, finish):
    assert finish(page.dispatch, 7).result() == "shipped"
    assert services.stock.shipped == {7}


@crashes
def test_each_page_is_counted_by_one_child(quorate_cluster, page, finish):
    handle = finish(page.count_in_time, ["a b", "c"], children=[page.count_book, page.count_words])

    assert (handle.result(), len(quorate_cluster.submitted(page.count_words))) == (3, 2)


@crashes
def test_a_billing_run_charges_each_customer_once(quorate_cluster, page, services):
    quorate_cluster.serve(page.start_billing, page.charge_customer, page.tally, page.summarize)

    started = page.start_billing.submit("2030-01")
    quorate_cluster.run_until_idle()

    assert sorted(services.bank.charges) == [1, 2]
    assert BlockingClient().handle(started.result()).result() == {"completed": 2}


@crashes
@pytest.mark.parametrize(
    "part",
    ['step("pay"', 'str:\n    await context.step("charge"', "patched"],
    ids=["first", "renamed", "patched"],
)
def test_each_version_of_an_order_is_charged_once(printed, services, finish, part):
    page = printed(block(VERSIONING, 'step("pay"'), block(VERSIONING, part))

    finish(page.send, 7, signals=[["packed"]]).result()

    assert services.bank.charges == [7]


@crashes
def test_a_new_order_takes_the_patch(printed, services, finish):
    page = printed(block(VERSIONING, 'step("pay"'), block(VERSIONING, "patched"))

    finish(page.send, 7, signals=[["packed"]]).result()

    assert services.stock.reserved == services.stock.shipped == {7}
