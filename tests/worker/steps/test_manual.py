"""The examples of the pages on workflows run, and do what the pages say."""

from __future__ import annotations

import shlex
import sys
from datetime import timedelta
from types import ModuleType, SimpleNamespace

import pytest

from quorate import BlockingClient, task
from tests.manual.pages import ROOT, block, code
from tests.worker.steps.trail import settle

pytestmark = pytest.mark.slow

CHILDREN = "docs/workflows/children.md"
FAILURES = "docs/workflows/failures.md"
PAGES = [
    "docs/workflows/first-workflow.md",
    "docs/workflows/signals.md",
    "docs/workflows/asking.md",
    CHILDREN,
    FAILURES,
    "docs/reference/workflows.md",
    "docs/reference/workflow-failures.md",
    "docs/reference/workflow-changes.md",
]
CALLS = ("handle", "print")  # A block that begins like this needs a running worker.
DECLINED, UNSHIPPABLE = 12, 13


def execute(source, module):
    exec(source, vars(module))  # noqa: S102 - The code is our own.


@pytest.fixture
def page(monkeypatch):
    """The pages' definitions as a module, with a shop that records its calls in `calls`."""
    module = ModuleType("workflows_page")
    module.calls, module.keys = [], set()

    def recording(name):
        return lambda *_args: module.calls.append(name) or name

    def charge(order_id, key, **_options):
        module.keys.add(key)
        if order_id == DECLINED:
            raise ValueError(f"{key} was declined")

    async def stream(messages):
        for token in ("re: ", messages[-1]):
            yield token

    def ship(order_id, *_address):
        if order_id == UNSHIPPABLE:
            raise ValueError("the parcel is too large")
        return recording("ship")()

    names = ("reserve", "release", "ask_manager", "remind", "alert", "print_label", "payment_page")
    names += ("has", "tracking")
    service = SimpleNamespace(charge=charge, stream=stream, **{n: recording(n) for n in names})
    service.ship, service.Declined, service.Unshippable = ship, ValueError, ValueError
    service.refund = service.void = service.recall = lambda _order_id: None
    service.pay_out = lambda _order_id, **_key: None
    travel = SimpleNamespace(
        **{name: recording(name) for name in ("log_in", "log_out", "reserve")},
        pay=lambda _trip_id, what, **_key: {"hotel": "paid"}[what],
        void=lambda _key: None,
        release=lambda _trip_id, what: module.calls.append(f"release {what}"),
    )
    shop = SimpleNamespace(bank=service, stock=service, mail=service, model=service, travel=travel)
    monkeypatch.setitem(sys.modules, "shop", shop)
    monkeypatch.setitem(sys.modules, module.__name__, module)
    texts = [text for each in PAGES for text in code(each) if not text.startswith(CALLS)]
    execute("\n".join(texts), module)
    del module.bill_nightly  # Its schedule would run whenever a test skips a night.
    return module


@pytest.mark.parametrize(
    ("order_id", "status", "last"),
    [
        (7, "completed", "ship"),
        (DECLINED, "completed", "release"),
        (UNSHIPPABLE, "failed", "release"),
        (7, "cancelled", "release"),
    ],
)
def test_an_order_is_shipped_or_released(quorate_cluster, page, order_id, status, last):
    quorate_cluster.serve(page, replay=True)
    handle = page.handle = page.fulfil.submit(order_id)
    settle(quorate_cluster)

    if status == "cancelled":
        execute(block(FAILURES, "handle.cancel"), page)
    quorate_cluster.advance(timedelta(hours=4))

    assert (handle.status(), page.calls) == (status, ["reserve", last])


async def test_the_tests_of_the_approval_pass(quorate_cluster, page):
    await page.test_an_expense_is_approved()
    page.test_the_manager_has_six_days(quorate_cluster)

    assert page.calls == ["ask_manager"] * 4


def test_a_book_is_counted_by_children_and_by_dependencies(quorate_cluster, page):
    quorate_cluster.serve(page)

    handles = [submit(["a b", "c"]) for submit in (page.count_in_time.submit, page.submit_book)]

    assert [each.result(timeout=30) for each in handles] == [3, 3]


def test_watching_a_parent_ends_with_the_counts_of_the_page(quorate_cluster, page, capsys):
    quorate_cluster.serve(page)

    execute(block(CHILDREN, "handle.watch"), page)

    assert f"\n{capsys.readouterr().out.splitlines()[-1]}\n" in (ROOT / CHILDREN).read_text()


def test_the_hotel_is_released_if_the_flight_cannot_be_paid(quorate_cluster, page):
    quorate_cluster.serve(page, replay=True)
    handle = page.book_trip.submit(7)

    settle(quorate_cluster)

    assert (handle.status(), handle.task()["warnings"]) == ("failed", [])
    assert page.calls[3:] == ["release flight", "release hotel", "log_out"]


def test_the_agent_streams_each_answer_once(quorate_cluster, page):
    quorate_cluster.serve(page)

    for message in "ab":
        handle = BlockingClient().handle(page.on_message("ann", message))
        page.on_message("bob", "c")
        settle(quorate_cluster)
    quorate_cluster.advance(timedelta(days=1.5))

    assert "".join(handle.output()) == "re: are: b"


def test_the_agent_keeps_its_last_messages_when_it_restarts(quorate_cluster, page):
    handle = page.chat.submit("ann")
    for number in range(51):
        handle.signal("message", str(number))

    quorate_cluster.serve(page)
    quorate_cluster.advance(timedelta(days=1.5))

    assert handle.result(timeout=30)[::2] == [str(number) for number in range(40, 51)]


def test_the_replies_to_one_ticket_reach_one_task(quorate_cluster, page):
    quorate_cluster.serve(page, replay=True)

    (task_id,) = {page.on_reply(7, text) for text in "ab"}
    for _ in range(2):
        page.on_mail(7, "mail-1", "c")
    quorate_cluster.advance(timedelta(minutes=6))

    assert BlockingClient().handle(task_id).result(timeout=30) == ["a", "b", "c"]


def test_a_flood_of_replies_is_divided_among_tasks(quorate_cluster, page):
    for number in range(101):
        page.on_reply(7, str(number))

    quorate_cluster.serve(page)
    quorate_cluster.advance(timedelta(minutes=6))

    tasks = quorate_cluster.submitted(page.collect_replies)
    assert [len(each.result) for each in tasks] == [100, 1]


def test_a_failed_count_and_its_total_can_be_retried_days_later(quorate_cluster, page):
    broken = task("pages.count", max_attempts=1)(lambda page: {"a b": 2}[page])
    quorate_cluster.serve(broken, page.total, slots=1)  # The first count ends before the failure.
    total = page.submit_book(["a b", "c"])
    quorate_cluster.advance(timedelta(days=3))
    quorate_cluster.stop_workers()

    (failed,) = BlockingClient().tasks(type="pages.count", status="failed")
    BlockingClient().resume(failed["id"])
    quorate_cluster.serve(page)
    settle(quorate_cluster)

    assert total.result(timeout=30) == 3


def test_a_charge_has_ten_attempts_and_an_alert_is_no_compensation(quorate_cluster, page):
    quorate_cluster.serve(page)
    collecting, labelling = page.collect.submit(DECLINED), page.label.submit(7, {})

    settle(quorate_cluster)

    assert (collecting.status(), collecting.steps()[0]["failed_attempts"]) == ("failed", 9)
    assert (page.calls, labelling.steps()[0].get("compensates")) == (["alert"], None)


@pytest.mark.parametrize(
    ("name", "arguments", "signals", "result", "calls"),
    [
        ("dispatch", [7], [], "ship", "ship"),
        ("bill", [7], [], None, ""),
        ("send_all", [[7]], [], ["ship"], "reserve ship"),
        ("draw_winner", [["ann"]], [], "ann", ""),
        ("quote_synchronously", [[100, 50]], [], 130, ""),
        ("follow_up", ["ann"], [], None, "remind"),
    ],
)
def test_the_example_of_a_rule_completes(
    quorate_cluster, page, *, name, arguments, signals, result, calls
):
    handle = getattr(page, name).using(retention=timedelta(days=9)).submit(*arguments)
    for signal in signals:
        handle.signal(*signal)

    quorate_cluster.serve(page, replay=True)
    quorate_cluster.advance(timedelta(days=8))

    assert handle.result(timeout=30) == result
    assert (page.calls, handle.task()["warnings"]) == (calls.split(), [])


@pytest.mark.parametrize(
    ("name", "argument", "result", "calls"),
    [
        ("pack", ["tea"], ["tea", "gift"], ""),
        ("deliver", 7, None, "has ship"),
        ("debit", 7, None, ""),
        ("hold_for_a_day", 7, None, "release"),
        ("ship_and_pay_out", 7, None, "ship"),
        ("inform", 7, None, "tracking"),
        ("sell", 7, None, ""),
    ],
)
async def test_an_example_of_the_reference_runs(page, *, name, argument, result, calls):
    assert await getattr(page, name)(page.Context(), argument) == result
    assert page.calls == calls.split()


def test_a_cancel_stops_the_fallback(quorate_cluster, page):
    quorate_cluster.serve(page)
    handle = page.renew.submit(DECLINED)
    settle(quorate_cluster)
    assert handle.task()["blocked_on"] == ["grace#1"]

    answer = handle.cancel()
    settle(quorate_cluster)

    assert (handle.status(), handle.task()["warnings"]) == ("cancelled", [])
    assert "spared" not in answer


def test_the_test_of_the_first_page_passes(quorate_cluster, page):
    page.test_a_quote_survives_replays(quorate_cluster)


@pytest.mark.parametrize("path", ["docs/workflows/signals.md", "docs/workflows/children.md"])
def test_a_result_is_printed_as_the_page_shows(quorate_cluster, page, capsys, path):
    quorate_cluster.serve(page)

    execute(block(path, ".result())"), page)

    assert capsys.readouterr().out == code(path, "text")[0]


def test_a_compensated_order_begins_again_only_from_a_step(quorate_cluster, page, capsys):
    quorate_cluster.serve(page)
    submitting, _, printing = block(FAILURES, "print(").partition("\n")
    execute(submitting, page)
    quorate_cluster.advance(timedelta(hours=4))
    execute(printing, page)
    assert [capsys.readouterr().out] == code(FAILURES, "text")

    page.handle.resume()
    settle(quorate_cluster)
    assert (page.handle.status(), page.calls) == ("failed", ["reserve", "release"])
    execute(block(FAILURES, "from_step"), page)
    settle(quorate_cluster)

    assert page.calls == ["reserve", "release", "reserve"]


def test_only_a_resume_with_new_keys_changes_the_key(quorate_cluster, page, command_line):
    quorate_cluster.serve(page)
    page.handle = page.bill.submit(DECLINED)
    settle(quorate_cluster)

    for option, keys in (("--dry-run", 1), ("--from charge", 2)):
        for line in block(FAILURES, option, "sh").replace("ID", page.handle.id).splitlines():
            command_line.run(*shlex.split(line, comments=True)[1:], QUORATE_URL=quorate_cluster.url)
            settle(quorate_cluster)
        assert len(page.keys) == keys


def test_the_advice_to_start_over_leads_to_another_key(quorate_cluster, page, command_line):
    quorate_cluster.serve(page)
    handle = page.offer.submit(7)
    settle(quorate_cluster)
    quorate_cluster.advance(timedelta(days=1.5))

    def resume(*words):
        ran = command_line.run("resume", handle.id, *words, QUORATE_URL=quorate_cluster.url)
        return ran.stdout + ran.stderr

    assert "or an earlier one that made any undone step's key" in resume("--dry-run")
    assert "OR FROM YOUR OWN DATA" in resume("--from", "charge", "--new-keys", "--dry-run")
    resume("--from", "payment", "--new-keys")
    settle(quorate_cluster)

    assert len(page.keys) == 2


def test_the_checkout_and_the_approval_answer_their_callers(page, quorate_cluster):
    quorate_cluster.serve(page.check_out, page.decide)
    client = BlockingClient()

    task_id, link = page.on_buy(7)
    statuses = page.statuses_of(client, task_id)
    assert (link, next(statuses)) == ("payment_page", "waiting for your payment")
    client.signal(task_id, "paid")
    assert list(statuses) in (["packing", "shipped"], ["shipped"])

    task_id = page.decide.submit(500).id
    assert page.on_approve(client, task_id, 100).startswith("refused")
    assert page.on_approve(client, task_id, 500) == "approved"
