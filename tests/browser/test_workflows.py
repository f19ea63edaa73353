"""Where workflows wait, in a real browser."""

import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import expect

from quorate import BlockingClient, task
from tests.browser.scenes import waiting_workflows
from tests.browser.test_login import guarded, log_in
from tests.browser.visits import take_picture
from tests.runs_by_hand import refunding_order, run_next
from tests.worker.steps.test_mending import Billing

__all__ = ["guarded"]


@pytest.fixture
def reviews(client, quorate_cluster):
    return waiting_workflows(quorate_cluster, client)


@pytest.mark.parametrize(("scheme", "width"), [("light", 360), ("dark", 1280)])
@pytest.mark.usefixtures("reviews")
def test_waits_and_children_fit_and_stay_text(visit, quorate_cluster, scheme, width):
    size = {"width": width, "height": 900}
    opened = visit(quorate_cluster.url, viewport=size, color_scheme=scheme)

    for page, shown in ("", "Blocked"), ("workflows", "the signal <img"), ("tasks", "All 60"):
        tab = opened.open(page)
        if page == "tasks":
            tab.get_by_role("button", name="60 children").click()

        expect(tab.locator("#main")).to_contain_text(shown)
        take_picture(tab, f"waits-{page}-{width}-{scheme}")
        assert tab.evaluate("document.documentElement.scrollWidth") <= width
        assert tab.locator("#main img, #main script").count() == 0
        assert [(each["id"], each["nodes"]) for each in Axe().run(tab).response["violations"]] == []
    assert opened.errors == []


def test_the_overview_leads_to_an_approval_that_a_button_sends(visit, quorate_cluster, reviews):
    tab = visit(quorate_cluster.url).open("")

    tab.get_by_role("link", name="Blocked 8").click()
    deadline = tab.get_by_role("row", name="the signal approval").locator("time")
    expect(deadline).to_have_attribute("datetime", reviews[0].task()["blocked_until"])
    tab.get_by_role("link", name="the signal approval").click()
    expect(tab.locator(".reason").first).to_contain_text("waits for the signal approval until ")
    tab.get_by_role("button", name=f"Send approval to …{reviews[0].id[-6:]}").click()
    tab.get_by_label("Data, as JSON").fill("true")
    tab.get_by_role("dialog").get_by_role("button", name="Send").click()

    assert reviews[0].result(timeout=30) is True


@pytest.mark.usefixtures("reviews")
def test_the_workflows_of_a_type_are_woken(visit, quorate_cluster, client):
    tab = visit(quorate_cluster.url).open("workflows")

    tab.get_by_role("button", name="Wake orders.fulfil").click()
    tab.get_by_role("button", name="Wake 1 task").click()

    expect(tab.get_by_role("link", name="orders.fulfil")).to_have_count(0)
    assert next(client.tasks(type="orders.fulfil"))["status"] == "pending"


@pytest.mark.usefixtures("reviews")
def test_children_are_folded_unless_the_user_asks_for_them(visit, quorate_cluster):
    tab = visit(quorate_cluster.url).open("tasks")
    children = tab.get_by_role("link", name="resize")
    expect(tab.locator(".tasks tbody tr")).to_have_count(8)

    tab.get_by_role("button", name="60 children").click()
    expect(children).to_have_count(10)
    tab.get_by_role("link", name="List children too").click()
    expect(children).to_have_count(46)


def test_a_reader_gets_neither_buttons_nor_advice_about_them(visit, guarded):
    tokens = guarded.tokens
    with BlockingClient(guarded.url, token=tokens["admin"]) as client:
        failed, blocked = client.submit("failed").id, client.submit("blocked").id
        steps = {"name": "a#1", "error": "no"}, {"name": "b#1", "result": 1}
        run_next(client, "failed", *steps, error="step 'a#1' failed")
        run_next(client, "blocked", until=["signal:go#1"])
    opened = visit(guarded.url)
    log_in(opened.open("workflows"), tokens["read"])

    for page, shown in (
        ("workflows", "the signal go"),
        (f"tasks/{blocked}", "waits for the signal go"),
        (f"tasks/{failed}", "It failed at the step"),
    ):
        main = opened.open(page).locator("#main")
        expect(main).to_contain_text(shown)
        for word in ("Resume", "Cancel", "Send", "Wake"):
            expect(main).not_to_contain_text(word)


def test_a_dialog_says_what_an_action_reaches(visit, quorate_cluster, client):
    orders = [refunding_order(client) for _ in range(3)]
    opened = visit(quorate_cluster.url, viewport={"width": 360, "height": 800})

    tab = opened.open(f"tasks/{orders[0]}")
    tab.get_by_role("button", name="Cancel", exact=True).click()
    expect(tab.get_by_role("dialog")).to_contain_text("and its 2 children; 1 is compensating")
    take_picture(tab, "reach-cancel")
    tab.keyboard.press("Escape")
    for order in orders:
        client.cancel(order, force=True)
    tab = opened.open("tasks?type=order")
    tab.get_by_role("button", name="Delete", exact=True).click()
    expect(tab.get_by_role("dialog")).to_contain_text("3 workflows and their 9 children")
    take_picture(tab, "reach-delete")
    tab.get_by_role("button", name="Delete 12 tasks").click()

    expect(tab.locator("#notices")).to_contain_text("deleted")
    take_picture(tab, "reach-deleted")
    assert (list(client.tasks()), opened.errors) == ([], [])


def test_a_failed_child_is_found_and_resumed_while_its_sibling_waits(
    visit, client, quorate_cluster
):
    billing = Billing(quorate_cluster, client)
    billing.begin("ann", "bob", "slow")
    client.pause_queue("default")
    opened = visit(quorate_cluster.url, viewport={"width": 1280, "height": 900})
    tab = opened.open("")
    expect(tab.locator(".problems")).to_contain_text("2 children of workflows have")
    tab.get_by_role("link", name="no address").click()
    expect(tab.get_by_role("table", name="Failed children")).to_contain_text("no address")
    take_picture(tab, "failed-children")
    opened.open(f"tasks/{billing.id}")

    tab.get_by_role("button", name="Resume the child ann#1").click()
    tab.get_by_role("dialog").get_by_role("button", name="Resume").click()

    rows = tab.get_by_role("table", name="Children").get_by_role("row")
    expect(rows).to_contain_text(["no address", "paused", "waits for the signal go"])
    assert Axe().run(tab).violations_count == 0
    take_picture(tab, "children")
    client.cancel(billing.id, force=True)
    tab.get_by_role("button", name="Resume the child bob#1").click()
    expect(tab.get_by_role("dialog")).to_contain_text("was cancelled")
    take_picture(tab, "resume-refused")
    expect(tab.get_by_role("dialog").get_by_role("button")).to_have_text(["Close"])


def test_ended_workflows_are_listed(visit, quorate_cluster):
    @task("flow")
    async def flow(context):
        await context.step("one", int)

    plain = task("plain")(lambda: None)
    quorate_cluster.serve(flow, plain)
    handles = [flow.submit(), plain.submit()]
    quorate_cluster.run_until_idle()
    tab = visit(quorate_cluster.url).open("workflows")

    tab.get_by_role("link", name="completed").click()

    expect(tab.locator(f"a[href='#/tasks/{handles[0].id}']")).to_be_visible()
    expect(tab.locator(f"a[href='#/tasks/{handles[1].id}']")).to_have_count(0)
    take_picture(tab, "ended-workflows")
