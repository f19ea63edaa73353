"""Each button that resumes or retries keeps the step keys, unless the user chooses new keys."""

import os
import re

import pytest
from playwright.sync_api import expect

from tests.browser.visits import take_picture
from tests.node.commands import test_resume
from tests.waiting import until
from tests.worker.steps.test_kept_keys import Shop

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(
        not os.environ.get("QUORATE_TEST_BROWSER"), reason="QUORATE_TEST_BROWSER is not set"
    ),
]


def confirm(tab):
    tab.locator("dialog [value=yes]").click()
    expect(tab.locator("#notices")).to_contain_text(re.compile("put back|resumed"), timeout=60_000)


@pytest.mark.parametrize(
    ("page", "button", "count"),
    [
        ("failures", "Retry all", 2),
        ("tasks/{}", "Resume", 2),
        pytest.param("tasks/{}", "Retry…", 2, marks=pytest.mark.integration),
        ("tasks/{}", "Resume the child c0#1", 1),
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


def test_compensated_workflows_start_over_from_a_chosen_step_and_at_a_pace(visit, quorate_cluster):
    shop = test_resume.Shop(quorate_cluster)
    handles = shop.fail(["refund", "release"], ["refund", "release"], [])
    opened = visit(quorate_cluster.url)
    tab = opened.open("failures")
    dialog = tab.get_by_role("dialog")

    tab.get_by_role("button", name="Retry all").click()
    expect(dialog).to_contain_text("2 have compensated, and are left out")
    take_picture(tab, "resume-many")
    dialog.get_by_role("button", name="Start these 2 over").click()
    dialog.get_by_role("radio", name="pay#1").check()
    take_picture(tab, "resume-step")
    dialog.get_by_role("button", name="Continue").click()
    for text in (
        "Run again: pay#1, ship#1",
        "Stay: reserve#1",
        "Compensations: refund#1, release#1",
    ):
        expect(dialog).to_contain_text(text)
    dialog.get_by_label("Spread them over").fill("1,000")
    dialog.get_by_role("button", name="Resume 2 tasks").click()  # It stays open.
    dialog.get_by_label("Spread them over").fill("2h")
    take_picture(tab, "resume-from")
    dialog.get_by_role("button", name="Resume 2 tasks").click()

    expect(tab.locator("#notices")).to_contain_text("1 task so far")
    assert (shop.statuses(handles), opened.errors) == (["blocked", "failed", "failed"], [])


@pytest.mark.parametrize(("page", "button"), [("failures", "Retry all"), ("tasks/{}", "Resume")])
def test_a_workflow_goes_forward_past_a_failed_compensation(visit, quorate_cluster, page, button):
    shop = test_resume.Shop(quorate_cluster)
    shop.broken = {"ship", "refund"}
    handles = shop.fail(["refund"])
    tab = visit(quorate_cluster.url).open(page.format(handles[0].id))

    tab.get_by_role("button", name=button).first.click()
    expect(tab.get_by_role("dialog")).to_contain_text("Cause: ship has failed")
    take_picture(tab, "resume-unfinished")
    tab.get_by_role("button", name="Go forward instead…").click()
    expect(tab.get_by_role("dialog")).to_contain_text("MAY HAVE HAD ITS EFFECT")
    take_picture(tab, "resume-forward")
    confirm(tab)

    until(lambda: shop.statuses(handles) == ["completed"])


@pytest.mark.integration
def test_a_workflow_that_starts_over_can_keep_its_signals(visit, quorate_cluster):
    shop = test_resume.Shop(quorate_cluster)
    handles = shop.fail(["refund"])
    tab = visit(quorate_cluster.url).open(f"tasks/{handles[0].id}")

    tab.get_by_role("button", name="Resume").first.click()
    tab.get_by_role("radio", name="pay#1").check()
    tab.get_by_role("button", name="Continue").click()
    tab.get_by_role("button", name="Keep the signals…").click()
    expect(tab.get_by_role("dialog")).to_contain_text("Reused signals")
    confirm(tab)

    until(lambda: shop.statuses(handles) == ["completed"])
