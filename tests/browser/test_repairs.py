"""No button repeats a payment, a cancel holds, and a preview says only what applies."""

import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import expect

from tests.browser.scenes import CHARGE, Bank
from tests.browser.test_step_keys import confirm, offers
from tests.browser.visits import take_picture
from tests.runs_by_hand import child, refunding_order, run_next
from tests.waiting import until

DAY = 86_400


@pytest.fixture
def bank(quorate_cluster):
    return Bank(quorate_cluster)


def press(tab, name):
    tab.locator("#main").get_by_role("button", name=name, exact=True).click()


def agree(tab, outcome):
    tab.locator("dialog [value=yes]").click()
    expect(tab.locator("#notices")).to_contain_text(outcome)


@pytest.mark.parametrize("page", ["schedules", "schedules/bill"])
def test_run_beside_a_failed_schedule_resumes_that_run(visit, quorate_cluster, client, bank, page):
    client.call("put_schedule", {"name": "bill", "every": 300 * DAY, "task": {"type": "month"}})
    run = client.run_schedule("bill")["id"]
    bank.settle()
    bank.broken = set()
    tab = visit(quorate_cluster.url).open(page)
    expect(tab.locator("#main")).to_contain_text("Run resumes it")

    press(tab, "Run bill")
    expect(tab.get_by_role("dialog")).to_contain_text("The last run has failed")
    take_picture(tab, f"schedule-failed-{len(page)}")
    confirm(tab)

    assert bank.settle() == {"reserve": 1, "charge": 1}
    assert {each["id"]: each["status"] for each in client.tasks(type="month")} == {run: "completed"}


def test_a_failed_workflow_and_its_child_cannot_be_copied(visit, quorate_cluster, client, bank):
    client.submit("month")
    bank.settle()
    opened = visit(quorate_cluster.url)

    for type_ in ("month", "order"):
        tab = opened.open(f"tasks/{next(client.tasks(type=type_))['id']}")

        title = tab.locator("#main > *").filter(has=tab.get_by_role("heading", name=type_))
        expect(title.get_by_role("button")).to_have_text(["Cancel", "Resume"])


@pytest.mark.parametrize(
    ("page", "button"),
    [("tasks/{}", "Cancel"), ("failures", "Cancel all"), ("tasks?status=failed", "Cancel")],
)
def test_a_dead_letter_is_cancelled(visit, quorate_cluster, client, bank, page, button):
    order = client.submit("order")
    bank.settle()
    tab = visit(quorate_cluster.url).open(page.format(order.id))

    press(tab, button)
    agree(tab, "cancelled")

    until(lambda: order.status() == "cancelled")
    assert bank.settle() == {"reserve": 1, "charge": 1, "refund": 1}


@pytest.mark.parametrize("is_selected", [False, True])
def test_a_cancel_of_many_says_that_a_refund_is_owed_and_only_a_resume_is_offered(
    visit, quorate_cluster, client, bank, is_selected
):
    order = bank.owe_a_refund(client)
    opened = visit(quorate_cluster.url)
    tab = opened.open("tasks?status=failed" if is_selected else "failures")
    if is_selected:
        tab.locator(".tasks tbody").get_by_role("checkbox").check()

    press(tab, "Cancel 1" if is_selected else "Cancel all")
    agree(tab, "1 workflow stays failed")

    tab = opened.open("failures")
    press(tab, "Resume all")
    assert offers(tab) == []
    agree(tab, "resumed")
    assert (bank.settle()["refund"], order.status()) == (1, "cancelled")


def test_a_resume_finishes_a_cancel_and_only_starting_over_overrides_it(
    visit, quorate_cluster, client, bank
):
    order = bank.owe_a_refund(client)
    opened = visit(quorate_cluster.url, viewport={"width": 360, "height": 900})
    tab = opened.open(f"tasks/{order.id}")
    dialog = tab.get_by_role("dialog")

    expect(tab.locator("#main")).to_contain_text("finishes its cancellation")
    take_picture(tab, "cancel-owed-page")
    press(tab, "Resume")
    expect(dialog).to_contain_text("only finishes its cancellation")
    take_picture(tab, "cancel-owed")
    confirm(tab)
    expect(tab.get_by_role("heading", level=1)).to_contain_text("cancelled")
    assert bank.settle() == {"reserve": 1, "charge": 1, "refund": 1}

    press(tab, "Resume")
    assert offers(tab) == ["Start over with new keys…"]
    expect(dialog.locator("form button")).to_have_text(["Close"])
    take_picture(tab, "cancelled")
    dialog.get_by_role("button", name="Start over").click()
    dialog.get_by_role("radio", name=CHARGE).check()
    take_picture(tab, "cancelled-step")
    dialog.get_by_role("button", name="Continue").click()
    expect(dialog).to_contain_text(f"With new keys: {CHARGE}")
    take_picture(tab, "cancelled-back")
    assert dialog.evaluate("(box) => box.scrollWidth - box.clientWidth") == 0
    assert (dialog.locator("img, script").count(), Axe().run(tab).violations_count) == (0, 0)
    dialog.get_by_role("button", name="Start over the task").click()

    expect(tab.get_by_role("heading", level=1)).to_contain_text("completed")
    assert bank.settle() == {"reserve": 1, "charge": 2, "refund": 1}


def test_a_workflow_that_was_cancelled_by_force_goes_forward(visit, quorate_cluster, client, bank):
    order = client.submit("order")
    bank.settle()
    order.cancel(force=True)
    bank.broken = set()
    tab = visit(quorate_cluster.url).open(f"tasks/{order.id}")

    press(tab, "Resume")
    tab.get_by_role("button", name="Go forward").click()
    expect(tab.get_by_role("dialog")).to_contain_text("THIS WORKFLOW WAS CANCELLED")
    confirm(tab)

    assert (bank.settle(), order.status()) == ({"reserve": 1, "charge": 1}, "completed")


def test_a_child_runs_alone_if_its_parent_has_completed_without_it(visit, quorate_cluster, client):
    client.submit("order")
    run_next(client, "order", child("mail#1", "mail"), until=["mail#1"])
    mail = run_next(client, "mail", error="no address")
    run_next(client, "order")
    tab = visit(quorate_cluster.url).open(f"tasks/{mail}")

    press(tab, "Resume")
    assert offers(tab) == ["Run it alone…"]
    take_picture(tab, "resume-alone")
    tab.get_by_role("button", name="Run it alone").click()
    confirm(tab)

    assert client.task(mail)["status"] == "pending"


@pytest.mark.parametrize(
    ("page", "button"), [("", "Repair…"), ("failures", "Resume all"), ("tasks/{}", "Resume")]
)
def test_the_dependants_of_a_failure_come_back(visit, quorate_cluster, client, page, button):
    exports = [client.submit("export") for _ in range(1 if "{}" in page else 6)]
    mails = [client.submit("mail", depends_on=[exports[0]]) for _ in range(3)]
    for _ in exports:
        run_next(client, "export", error="the disk is full")
    tab = visit(quorate_cluster.url).open(page.format(exports[0].id))

    press(tab, button)
    expect(tab.get_by_role("dialog")).to_contain_text("3 cancelled dependants come back")
    take_picture(tab, f"dependants-{len(page)}")
    tab.locator("dialog [value=yes]").click()

    until(lambda: {each.status() for each in mails} == {"blocked"})


@pytest.mark.parametrize("is_selected", [False, True])
def test_an_unfinished_workflow_is_not_deleted(visit, quorate_cluster, client, is_selected):
    order = refunding_order(client)
    tab = visit(quorate_cluster.url).open("tasks?type=order")
    if is_selected:
        tab.locator(".tasks tbody").get_by_role("checkbox").check()

    press(tab, "Delete 1" if is_selected else "Delete")

    expect(tab.locator("#notices")).to_contain_text("workflow is skipped: cancel it first")
    assert client.task(order)["status"] == "blocked"


def test_an_overtaken_task_and_a_start_without_the_checkpoint_need_a_choice(
    visit, quorate_cluster, client
):
    old = client.submit("move", key="customer").id
    (lease,) = client.lease(client.register(types=["move"])["worker_id"])
    client.progress(old, lease["lease_token"], {"checkpoint": 5})
    client.fail(old, lease["lease_token"], "no answer", retry=False)
    client.submit("move", key="customer")
    tab = visit(quorate_cluster.url).open(f"tasks/{old}")

    press(tab, "Resume")
    expect(tab.get_by_role("dialog")).to_contain_text("A plain resume is not possible")
    tab.get_by_role("button", name="Run it anyway…").click()
    expect(tab.get_by_role("dialog")).to_contain_text("may write old data over new")
    tab.get_by_role("button", name="Run it from the start…").click()
    expect(tab.get_by_role("dialog")).to_contain_text("Its checkpoint is discarded")
    confirm(tab)

    assert client.task(old)["checkpoint"] is None


def test_a_preview_says_only_what_applies(visit, quorate_cluster, client):
    client.submit("mail")
    mail = run_next(client, "mail", error="no answer")
    tab = visit(quorate_cluster.url).open(f"tasks/{mail}")

    press(tab, "Resume")
    expect(tab.locator("dialog > p")).to_have_text("1 task would be resumed.")
    tab.keyboard.press("Escape")
    quorate_cluster.advance(3 * DAY + 60)
    press(tab, "Resume")

    expect(tab.get_by_role("dialog")).to_contain_text("3 days ago, so A PROVIDER MAY HAVE")
