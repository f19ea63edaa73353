"""Workflows in the dashboard, in a real browser."""

import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import expect

from tests.browser.scenes import compensated_saga, order_with_all_steps
from tests.browser.visits import take_picture
from tests.runs_by_hand import child, limited_agent, run_next


@pytest.fixture
def order(client, quorate_cluster):
    return order_with_all_steps(quorate_cluster, client)


def step(tab, name):
    return tab.locator(".steps .toggle", has_text=name).first


@pytest.mark.parametrize(("scheme", "width"), [("dark", 360), ("light", 1280)])
def test_open_steps_fit_and_stay_text(visit, quorate_cluster, order, scheme, width):
    size = {"width": width, "height": 900}
    opened = visit(quorate_cluster.url, viewport=size, color_scheme=scheme)
    tab = opened.open(f"tasks/{order}")

    for name in ("<img", "label", "label#2"):
        step(tab, name).click()

    expect(step(tab, "print#1")).to_be_visible()
    take_picture(tab, f"steps-{width}-{scheme}")
    assert tab.evaluate("document.documentElement.scrollWidth") <= width
    assert tab.locator(".steps").bounding_box()["width"] < width
    assert tab.locator("#main img, #main script").count() == 0
    assert [(each["id"], each["nodes"]) for each in Axe().run(tab).response["violations"]] == []
    assert opened.errors == []


def test_the_keyboard_signals_cancels_and_opens_a_step(visit, quorate_cluster, client, order):
    opened = visit(quorate_cluster.url)
    tab = opened.open(f"tasks/{order}")
    expect(tab.locator(".why")).to_have_text("It waits for the signal ok?/.")

    def press(*keys):
        for key in keys:
            tab.keyboard.press(key)

    tab.get_by_role("button", name="Send ok?/", exact=True).press("Enter")
    press("Tab", "y", "Enter", "Backspace")  # The dialog stays open, because y is not JSON.
    tab.keyboard.insert_text("9007199254740993")
    press("Enter")
    expect(step(tab, "signal:ok?/#1")).to_be_visible()
    assert client.steps(order)[-1]["result"] == 9007199254740993

    tab.get_by_role("button", name="Cancel by force").press("Enter")
    expect(tab.get_by_role("dialog")).to_contain_text("This reaches 1 workflow")
    press("Tab", "Enter")
    expect(tab.get_by_role("heading", level=1)).to_contain_text("cancelled")

    tab.get_by_role("button", name="Resume", exact=True).press("Enter")
    expect(tab.get_by_role("dialog")).to_contain_text("was cancelled")
    press("Escape", "j", "j", "Enter")
    expect(step(tab, "reserve#1")).to_have_attribute("aria-expanded", "true")
    assert [each for each in opened.errors if "409" not in each] == []  # The refused preview.


def test_a_failed_child_leads_to_its_parent_and_is_no_dead_letter(visit, quorate_cluster, order):
    opened = visit(quorate_cluster.url)
    tab = opened.open("queues")
    expect(tab.locator("a[href$='status=blocked']")).to_have_text("2")
    expect(tab.locator("#main a[href*=failures]")).to_have_count(0)

    opened.open(f"tasks/{order}").get_by_role("link", name="List the children").click()
    expect(tab.locator(".tasks tbody tr")).to_have_count(3)
    tab.get_by_role("row", name="out of paper").get_by_role("link", name="label").click()

    expect(tab.get_by_role("link", name="Its parent")).to_have_attribute("href", f"#/tasks/{order}")
    expect(tab.get_by_role("button", name="Resume")).to_have_count(1)


def test_a_thousand_children_are_folded_and_failures_are_shown(visit, quorate_cluster, client):
    client.submit("album")
    steps = [child(f"resize#{n}", "broken" if n == 700 else "resize") for n in range(1, 1_002)]
    album = run_next(client, "album", *steps, until=["resize#1"])
    tab = visit(quorate_cluster.url).open(f"tasks/{album}")

    run_next(client, "broken", error="not a picture")

    expect(tab.locator(".steps tbody")).to_contain_text("1 failed, 1,000 open")
    tab.locator(".graph").get_by_role("button", name="1 of 1,001 failed").click()
    expect(step(tab, "resize#700")).to_be_visible()
    take_picture(tab, "steps-of-a-thousand")
    tab.get_by_role("button", name="Show more").click()
    expect(tab.locator(".steps .toggle")).to_have_count(101)


def test_a_task_that_has_compensated_shows_its_compensations(visit, client, quorate_cluster):
    handle = compensated_saga(quorate_cluster, client)
    opened = visit(quorate_cluster.url)
    tab = opened.open(f"tasks/{handle.id}")

    expect(tab.locator(".callout.warn")).to_contain_text("other inputs")
    expect(tab.get_by_role("row").filter(has_text="release#1")).to_contain_text("compensation")
    take_picture(tab, "compensated")
    tab.get_by_role("button", name="Resume").click()
    expect(tab.get_by_role("dialog")).to_contain_text("Compensations: release#1")
    assert opened.errors == []


def test_a_wait_for_a_limit_is_no_failure(visit, quorate_cluster, client):
    opened = visit(quorate_cluster.url)

    tab = opened.open(f"tasks/{limited_agent(client)}")

    expect(tab.locator("#main")).to_contain_text("waits for the limit model of 'ask#2'")
    step(tab, "ask").click()
    expect(tab.locator(".steps")).to_contain_text("waits for the limit model")
    take_picture(tab, "step-limit")
    assert tab.locator("#main .bad").count() == 0
    assert opened.errors == []
