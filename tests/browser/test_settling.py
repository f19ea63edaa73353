"""The buttons at a step settle it in a resume."""

import pytest
from playwright.sync_api import expect

from tests.browser.test_step_keys import confirm, offers
from tests.browser.visits import take_picture
from tests.worker.steps.shop import Shop
from tests.worker.steps.test_settling import flagging, mailing, stopped


@pytest.fixture
def shop(quorate_cluster, client):
    return Shop(quorate_cluster, client, None)


def press_at(tab, step, label):
    tab.locator(f'.toggle[name="step {step}"]').click()
    expect(tab.get_by_role("button", name=label)).to_be_visible()
    take_picture(tab, f"settle-{step.partition('#')[0]}")
    tab.get_by_role("button", name=label).click()


def test_a_failed_step_gets_its_exact_result_past_an_alert(visit, shop):
    handle = shop.begin(flagging(shop), broken="charge")
    tab = visit(shop.cluster.url).open(f"tasks/{handle.id}")

    press_at(tab, "charge#1", "Resume with its result…")
    tab.get_by_label("Result, in JSON").fill("9007199254740993")
    tab.get_by_role("button", name="Continue").click()
    expect(tab.get_by_role("dialog")).to_contain_text("This resume is not possible")
    assert offers(tab) == ["Go forward past flag#1…"]
    take_picture(tab, "settle-refused")
    tab.get_by_role("button", name="Go forward").click()
    expect(tab.get_by_role("dialog")).to_contain_text("Get their results: charge#1")
    take_picture(tab, "settle-preview")
    confirm(tab)

    assert handle.result() == 9007199254740993
    expect(tab.locator(".tag", has_text="given")).to_be_visible()


def test_a_resume_goes_past_an_alert(visit, shop):
    handle = shop.begin(flagging(shop), broken="charge")
    tab = visit(shop.cluster.url).open(f"tasks/{handle.id}")

    press_at(tab, "flag#1", "Resume past it…")
    expect(tab.get_by_role("dialog")).to_contain_text("Go past: flag#1")
    confirm(tab)

    assert (handle.result(), shop.effects) == ("charge", "charge flag ship")


def test_new_inputs_are_accepted(visit, shop):
    customer = {"email": "old@example.com"}
    handle = shop.begin(mailing(shop, customer))
    customer["email"] = "new@example.com"
    handle.cancel()
    stopped(handle)
    shop.client.pause_queue("default")  # Otherwise a delivery could be under way at the click.
    tab = visit(shop.cluster.url).open(f"tasks/{handle.id}")

    press_at(tab, "receipt#1", "Resume with its new inputs…")
    confirm(tab)
    shop.client.resume_queue("default")

    assert (handle.ended()["status"], shop.effects) == ("cancelled", "charge receipt void")
