"""Each button that retries keeps the step keys, unless the user chooses new keys."""

import os

import pytest
from playwright.sync_api import expect

from tests.browser.visits import take_picture
from tests.lone_node import node
from tests.runs_by_hand import run_next
from tests.worker.steps.test_kept_keys import Shop

pytestmark = pytest.mark.skipif(
    not os.environ.get("QUORATE_TEST_BROWSER"), reason="QUORATE_TEST_BROWSER is not set"
)


def confirm(tab):
    tab.get_by_role("dialog").get_by_role("button", name="Retry").click()
    expect(tab.locator("#notices")).to_contain_text("put back", timeout=60_000)


@pytest.mark.parametrize(
    ("page", "button", "count"),
    [
        ("failures", "Retry all", 2),
        ("tasks/{}", "Retry", 2),
        ("tasks/{}", "Retry the child c0#1", 1),
        pytest.param("failures", "Retry bill:", 1_000, marks=pytest.mark.integration),
    ],
)
def test_a_button_charges_nobody_twice(visit, quorate_cluster, page, button, count):
    shop = Shop(quorate_cluster)
    tab = visit(quorate_cluster.url).open(page.format(shop.fail(count)))

    tab.get_by_role("button", name=button).first.click()
    tab.get_by_role("dialog").wait_for()
    take_picture(tab, f"step-keys-{count}")
    confirm(tab)

    assert shop.charges() == {1: count}


@pytest.mark.parametrize(("choice", "times"), [("old step keys", 1), ("New step keys", 2)])
def test_selected_tasks_get_the_keys_that_were_chosen(visit, quorate_cluster, choice, times):
    shop = Shop(quorate_cluster)
    shop.fail()
    tab = visit(quorate_cluster.url).open("tasks?type=month")
    tab.locator(".tasks tbody").get_by_role("checkbox").check()

    tab.get_by_role("button", name="Retry 1").click()
    tab.get_by_role("radio", name=choice).check()
    confirm(tab)

    assert shop.charges() == {times: 2}


def test_before_the_upgrade_the_refusal_names_the_way_by_id(visit, tmp_path):
    with node(tmp_path / "data", newest_version=7) as (url, client):
        client.submit("bill")
        run_next(client, "bill", error="no")
        tab = visit(url).open("failures")

        tab.get_by_role("button", name="Retry all").click()
        tab.get_by_role("dialog").get_by_role("button", name="Retry").click()

        expect(tab.locator("#notices")).to_contain_text("quorate retry ID --keep-keys")
